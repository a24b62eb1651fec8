//! The checks that try new seeds, or need a build of their own. The name of such a job is the command that repeats it.

use anyhow::Result;

use crate::queue::{Job, Load};
use crate::step::{at_low_priority, cargo, shell};
use crate::{cargo_install, namespaces, properties, release};

/// Each with its number of seeds.
const SIMULATIONS: [(&str, u32); 5] =
    [("cluster", 100), ("mistakes", 300), ("migration", 2000), ("local", 2000), ("answers", 2000)];

pub(crate) fn new_seeds() -> Result<Vec<Job>> {
    let seed = properties::new_seed()?;
    let storm = |options: String| xtask(&format!("storm {options} --parallel=2")).costing(Load::Exclusive, 300);

    let mut jobs = vec![
        xtask("fuzz").costing(Load::Medium, 2400),
        xtask(&format!("properties 2000 {seed}")).costing(Load::Medium, 1200),
        storm(format!("--seeds={seed}-{}", seed + 3)),
        storm(format!("--managed --seeds={seed}-{}", seed + 1)),
    ];
    jobs.extend(SIMULATIONS.map(|(name, seeds)| {
        let line = format!("target/debug/sim {name} --seeds {seeds} --first {seed}");
        Job::commands(&line, [at_low_priority(&shell(&line))]).costing(Load::Background, 300)
    }));
    Ok(jobs)
}

pub(crate) fn soak() -> Result<Vec<Job>> {
    let words = format!("tests/soak/soak.py target/debug/curule --seed={}", properties::new_seed()?);
    let mut soak = namespaces::in_own_network();
    soak.args(["python3", "-B"]).args(words.split(' '));

    Ok(vec![Job::commands(&words, [soak]).costing(Load::Medium, 720).needing(&namespaces::available())])
}

pub(crate) fn other_builds() -> Result<Vec<Job>> {
    let upgrade = xtask(&format!("upgrade {}", release::previous_release()?)).costing(Load::Medium, 1200);
    Ok(vec![upgrade, cargo_install::job()])
}

fn xtask(arguments: &str) -> Job {
    Job::commands(&format!("cargo xtask {arguments}"), [cargo(&format!("xtask {arguments}"))])
}
