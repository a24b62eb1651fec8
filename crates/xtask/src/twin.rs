//! Sends random operations to two deployments, and concurrent ones to one (`tests/twin`). The seeds are fixed.

use std::ffi::OsStr;

use anyhow::Result;

use crate::moving::ORACLE;
use crate::namespaces::{self, in_own_network};
use crate::python;
use crate::queue::{Job, Load};
use crate::step::agent_binary;

pub(crate) fn alone() -> Result<Vec<Job>> {
    let binary = agent_binary()?;
    let curule = binary.as_os_str();

    Ok(vec![
        python::unit_tests("twin: the known differences from Consul are narrow and documented", "tests/twin"),
        script("its checks find planted faults", "planted", &[curule], "--buffer"),
        script("a client agent answers like its server", "twin.py", &[curule, curule], "--paths --runs 4 --shrink 0"),
        script("concurrent readers see nothing stale or forbidden", "race.py", &[curule], "--seconds 10"),
    ])
}

pub(crate) fn beside_consul() -> Result<Vec<Job>> {
    let binary = agent_binary()?;
    let oracle = ORACLE.path();
    let consul = oracle.as_deref().unwrap_or_default();

    let both = [consul, binary.as_os_str()];
    let moving = [consul, consul, OsStr::new("--migrate"), binary.as_os_str()];
    let expect = "--expect deliberate,version,better,harmless";
    let jobs = [
        script("Curule answers like Consul 1.16.3", "twin.py", &both, &format!("{expect} --runs 8")),
        script("the mesh's chains are those of Consul 1.16.3", "pairs.py", &both, "--cases 300"),
        script(
            "a live migration changes no answer",
            "twin.py",
            &moving,
            &format!("{expect},promises --runs 5 --shrink 0"),
        ),
    ];
    Ok(jobs.map(|job| job.needing(&oracle)).into())
}

fn script(name: &str, file: &str, programs: &[&OsStr], flags: &str) -> Job {
    let mut command = in_own_network();
    command.args(["python3", "-B", &format!("tests/twin/{file}")]).args(programs).args(flags.split(' '));

    Job::commands(&format!("twin: {name}"), [command]).costing(Load::Medium, 90).needing(&namespaces::available())
}
