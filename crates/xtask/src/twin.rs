//! Sends random operations to two deployments, and concurrent ones to one (`tests/twin`). The seeds are fixed.

use std::ffi::OsStr;
use std::path::absolute;
use std::process::Command;

use anyhow::Result;

use crate::moving::in_own_network;
use crate::step::{Steps, run, succeeds};
use crate::tally::Tally;

pub(crate) const STEPS: usize = 7;

pub(crate) fn check(steps: &mut Steps, tally: &mut Tally) -> Result<()> {
    steps.announce("the known differences from Consul are narrow and documented");
    let unit_tests = ["-B", "-m", "unittest", "discover", "-s", "tests/twin/unit", "-t", "tests/twin"];
    tally.run(Command::new("python3").args(unit_tests))?;

    let curule = absolute("target/debug/curule")?.into_os_string();
    let consul = std::env::var_os("CONSUL_ORACLE").filter(|path| !path.is_empty());
    let mut script = |name: &str, file: &str, programs: Option<&[&OsStr]>, flags: &str| -> Result<()> {
        steps.announce(name);
        match programs {
            None => tally.skip(name, "CONSUL_ORACLE is not set"),
            Some(_) if !succeeds(in_own_network().arg("true")) => {
                tally.skip(name, "network namespaces are not available")
            }
            Some(programs) => {
                run(in_own_network().args(["python3", "-B", file]).args(programs).args(flags.split(' ')))?;
                tally.pass(name);
            }
        }
        Ok(())
    };
    script("the twin's checks find planted faults", "tests/twin/planted", Some(&[&curule]), "--buffer")?;
    let name = "a client agent answers like its server";
    script(name, "tests/twin/twin.py", Some(&[&curule, &curule]), "--paths --runs 4 --shrink 0")?;
    script(
        "concurrent readers see nothing stale or forbidden",
        "tests/twin/race.py",
        Some(&[&curule]),
        "--seconds 10",
    )?;
    let both = consul.as_deref().map(|consul| [consul, &curule]);
    let flags = "--expect deliberate,version,better,harmless --runs 8";
    let both = both.as_ref().map(|both| &both[..]);
    script("Curule answers like Consul 1.16.3", "tests/twin/twin.py", both, flags)?;
    script("the mesh's chains are those of Consul 1.16.3", "tests/twin/pairs.py", both, "--cases 300")?;
    let moving = consul.as_deref().map(|consul| [consul, consul, OsStr::new("--migrate"), &curule]);
    let flags = "--expect deliberate,version,better,harmless,promises --runs 5 --shrink 0";
    script("a live migration changes no answer", "tests/twin/twin.py", moving.as_ref().map(|all| &all[..]), flags)
}
