//! Moves clusters of real Consul to Curule and back (`tests/moving`), in their own network namespace.

use std::ffi::OsString;

use anyhow::{Context as _, Result};

use crate::queue::{Job, Load};
use crate::{namespaces, python};

/// A version of Consul, and the variable that holds the path of its binary.
#[derive(Clone, Copy)]
pub(crate) struct Consul {
    version: &'static str,
    pub variable: &'static str,
}

pub(crate) const ORACLE: Consul = Consul { version: "1.16.3", variable: "CONSUL_ORACLE" };
pub(crate) const OLD_CONSUL: Consul = Consul { version: "1.7.3", variable: "CONSUL_1_7" };

impl Consul {
    pub(crate) fn path(self) -> Result<OsString> {
        let path = std::env::var_os(self.variable).filter(|path| !path.is_empty());
        path.with_context(|| format!("{} is not set", self.variable))
    }
}

pub(crate) fn from_both(filter: &str) -> Result<Vec<Job>> {
    Ok(from(ORACLE, filter)?.into_iter().chain(from(OLD_CONSUL, filter)?).collect())
}

/// The tests whose name contains `filter`.
pub(crate) fn from(consul: Consul, filter: &str) -> Result<Vec<Job>> {
    let path = consul.path();
    let mut tests = python::isolated_tests(&python::python_consul()?, "tests/moving")?;
    tests.args(["-k", filter]).envs(path.iter().map(|path| ("CONSUL_BINARY", path)));

    let job = Job::tests(&format!("moving from Consul {} and back", consul.version), tests);
    Ok(vec![job.costing(Load::Medium, 240).needing(&namespaces::available()).needing(&path)])
}
