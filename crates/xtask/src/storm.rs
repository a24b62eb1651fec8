//! Puts clusters of real agents under load and faults (`tests/storm`). CI runs a few fixed seeds.

use std::process::Command;

use anyhow::{Context as _, Result};

use crate::namespaces::{NEEDS_ROOT, probe};
use crate::python;
use crate::queue::{Job, Load};
use crate::step::{cargo, run};

const SCRIPT: [&str; 2] = ["-B", "tests/storm/storm.py"];
/// Together they have lost, damaged and old data, full and failing disks, restores, `peers.json` and five servers.
/// They also grow from one server, replace two, and correct a typo. `EACH_KIND` has the other operations,
/// and the faults of health checks.
const IN_CI: [&str; 3] = ["--seeds=19,21,121", "--seconds=90", "--parallel=3"];
const EACH_KIND: [&str; 2] = ["--each", "--parallel=5"];

pub(crate) fn fixed_seeds() -> Result<Vec<Job>> {
    Ok(vec![
        python::unit_tests("storm: its checks reject wrong histories", "tests/storm"),
        job("storm: clusters keep their guarantees under faults, and recover", &IN_CI, 180),
    ])
}

pub(crate) fn each_kind() -> Result<Vec<Job>> {
    Ok(vec![job("storm: doctor names each kind of fault", &EACH_KIND, 550)])
}

fn job(name: &str, options: &[&str], seconds: u32) -> Job {
    Job::commands(name, [storm(options)]).costing(Load::Exclusive, seconds).needing(&find_needs())
}

/// Passes the options on. Builds the binary only if the runs need it.
pub(crate) fn with_options(options: &[&str]) -> Result<()> {
    let has = |name: &str| options.iter().any(|option| option.split('=').next() == Some(name));
    if !has("--help") && !has("--plan") {
        find_needs().context("storm cannot run")?;
        if !has("--binary") {
            run(&mut cargo("build --quiet"))?;
        }
    }
    run(&mut storm(options))
}

fn storm(options: &[&str]) -> Command {
    let mut command = Command::new("python3");
    command.args(SCRIPT).args(options);
    command
}

/// An error says what this machine lacks.
fn find_needs() -> Result<()> {
    python::python_consul()?;
    probe("mount -t tmpfs disk tests/storm", NEEDS_ROOT)?;
    probe("nft add table ip probe", "`nft` is missing, or the kernel lacks nftables")?;
    probe("tc qdisc add dev lo root htb", "`tc` is missing, or the kernel lacks `htb`")?;
    probe("curl --http2 --version", "`curl` is missing, or lacks HTTP/2")?;
    probe("cc --version", "there is no C compiler")
}
