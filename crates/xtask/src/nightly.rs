//! The checks that try new seeds, or need a build of their own. The name of such a job is the command that repeats it.

use anyhow::Result;

use crate::queue::{Job, Load};
use crate::step::cargo;
use crate::{cargo_install, properties, release};

pub(crate) fn new_seeds() -> Result<Vec<Job>> {
    let seed = properties::new_seed()?;
    let simulation =
        |(name, seeds)| job(&format!("run --release -p sim -- {name} --seeds {seeds} --first {seed}"), 120);

    let mut jobs = vec![
        job("xtask fuzz", 2400),
        job(&format!("xtask properties 2000 {seed}"), 1200),
        job(&format!("xtask sim 100 {seed}"), 900),
        job(&format!("xtask storm --seeds={seed}-{} --parallel=2", seed + 3), 400),
        job(&format!("xtask storm --managed --seeds={seed}-{} --parallel=2", seed + 1), 200),
    ];
    jobs.extend([("mistakes", 300), ("migration", 2000), ("local", 2000), ("answers", 2000)].map(simulation));
    Ok(jobs)
}

pub(crate) fn other_builds() -> Result<Vec<Job>> {
    let upgrade = job(&format!("xtask upgrade {}", release::previous_release()?), 1200);
    Ok(vec![upgrade, cargo_install::job()])
}

fn job(arguments: &str, seconds: u32) -> Job {
    Job::commands(&format!("cargo {arguments}"), [cargo(arguments)]).costing(Load::Exclusive, seconds)
}
