//! Moves clusters of real Consul to Curule and back (`tests/moving`), in their own network namespace.

use std::path::absolute;
use std::process::Command;

use anyhow::Result;

use crate::manual::NAMESPACES;
use crate::python;
use crate::step::{Steps, succeeds};
use crate::tally::Tally;

/// The variables that hold the path of a Consul binary, and its version.
const CONSULS: [(&str, &str); 2] = [("CONSUL_ORACLE", "1.16.3"), ("CONSUL_1_7", "1.7.3")];

pub(crate) const STEPS: usize = CONSULS.len();

/// Runs the tests whose name contains `filter`. A version that is not available is listed as skipped.
pub(crate) fn check(filter: &str, steps: &mut Steps, tally: &mut Tally) -> Result<()> {
    for (variable, version) in CONSULS {
        let name = format!("moving from Consul {version} and back");
        steps.announce(&name);
        let Some(consul) = std::env::var_os(variable).filter(|path| !path.is_empty()) else {
            tally.skip(&name, &format!("{variable} is not set"));
            continue;
        };
        if !succeeds(in_own_network().arg("true")) {
            tally.skip(&name, "network namespaces are not available");
            continue;
        }
        let [(client, packages), _] = python::CLIENTS;
        let mut tests = in_own_network();
        tests.arg(python::environment(client, packages, "consul, requests")?);
        tests.args(["-B", "-m", "unittest", "discover", "-v", "-s", "tests/moving", "-k", filter]);
        tests.env("CONSUL_BINARY", consul).env("CURULE_BINARY", absolute("target/debug/curule")?);
        tally.run(tests.env("no_proxy", "*").env_remove("CONSUL_HTTP_ADDR").env_remove("CONSUL_HTTP_TOKEN"))?;
    }
    Ok(())
}

/// A command that runs its arguments as root of new namespaces for the network, processes and mounts.
pub(crate) fn in_own_network() -> Command {
    let [unshare, flags @ ..] = NAMESPACES;
    let mut command = Command::new(unshare);
    command.args(flags).args(["--map-root-user", "sh", "-c", r#"ip link set lo up && exec "$@""#, "sh"]);
    command
}
