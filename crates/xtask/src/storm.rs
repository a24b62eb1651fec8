//! Puts clusters of real agents under load and faults (`tests/storm`). CI runs a few fixed seeds.

use std::process::Command;

use anyhow::{Result, bail};

use crate::moving::in_own_network;
use crate::python;
use crate::step::{Steps, cargo, output, run, succeeds};
use crate::tally::Tally;

pub(crate) const STEPS: usize = 3;

const SCRIPT: [&str; 2] = ["-B", "tests/storm/storm.py"];
/// Together they have lost, damaged and old data, full and failing disks, restores, `peers.json` and five servers.
/// They also grow from one server, replace two, and correct a typo. `EACH_KIND` has the other operations,
/// and the faults of health checks.
const IN_CI: [&str; 3] = ["--seeds=19,21,121", "--seconds=90", "--parallel=3"];
const EACH_KIND: [&str; 2] = ["--each", "--parallel=5"];

pub(crate) fn check(steps: &mut Steps, tally: &mut Tally) -> Result<()> {
    steps.announce("the checks of storm reject wrong histories");
    let unit_tests = ["-B", "-m", "unittest", "discover", "-s", "tests/storm/unit", "-t", "tests/storm"];
    tally.run(Command::new("python3").args(unit_tests))?;
    for (name, options) in [
        ("clusters keep their guarantees under faults, and recover", &IN_CI[..]),
        ("doctor names each kind of fault", &EACH_KIND[..]),
    ] {
        steps.announce(name);
        if let Some(reason) = obstacle() {
            tally.skip(name, reason);
        } else {
            // An error has the output, so the summary at the end names the violations.
            println!("{}", output(Command::new("python3").args(SCRIPT).args(options))?);
            tally.pass(name);
        }
    }
    Ok(())
}

/// Passes the options on. Builds the binary only if the runs need it.
pub(crate) fn with_options(options: &[&str]) -> Result<()> {
    let has = |name: &str| options.iter().any(|option| option.split('=').next() == Some(name));
    if !has("--help") && !has("--plan") {
        if let Some(reason) = obstacle() {
            bail!("storm cannot run: {reason}");
        }
        if !has("--binary") {
            run(&mut cargo("build --quiet"))?;
        }
    }
    run(Command::new("python3").args(SCRIPT).args(options))
}

/// What this machine lacks.
fn obstacle() -> Option<&'static str> {
    if python::python_consul().is_err() {
        return Some("python-consul cannot be installed");
    }

    let needs: [(&[&str], &str); 5] = [
        (&["mount", "-t", "tmpfs", "disk", "tests/storm"], "it needs root, or user namespaces"),
        (&["nft", "add table ip probe"], "`nft` is missing, or the kernel lacks nftables"),
        (&["tc", "qdisc", "add", "dev", "lo", "root", "htb"], "`tc` is missing, or the kernel lacks `htb`"),
        (&["curl", "--http2", "--version"], "`curl` is missing, or lacks HTTP/2"),
        (&["cc", "--version"], "there is no C compiler"),
    ];
    needs.into_iter().find(|(probe, _)| !succeeds(in_own_network().args(*probe))).map(|(_, reason)| reason)
}
