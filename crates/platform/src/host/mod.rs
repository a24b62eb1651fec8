//! Facts about this machine and its load, for `/v1/agent/host`, in the format of gopsutil.
//!
//! Invariants: unknown values are zero, as in Consul. If a whole part cannot be read, it is null, and `Errors`
//! has an entry for it.

pub mod authorities;
mod facts;
pub mod network;
#[cfg_attr(target_os = "linux", path = "linux/mod.rs")]
#[cfg_attr(not(target_os = "linux"), path = "others.rs")]
mod system;

use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::Serialize;

pub use self::facts::{Cpu, Disk, Memory, Platform, Process};
pub use self::system::Machine;

/// The path whose file system is described.
const DISK_PATH: &str = "/";

/// The response body. Collecting it reads a dozen small files, so do that where blocking is allowed.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Host {
    pub memory: Option<Memory>,
    #[serde(rename = "CPU")]
    pub cpu: Option<Vec<Cpu>>,
    pub host: Option<Platform>,
    pub disk: Option<Disk>,
    /// Nanoseconds since the epoch.
    pub collection_time: i64,
    /// Null if there were no errors.
    pub errors: Option<Vec<OpaqueError>>,
}

/// Compat: Go prints an error without exported fields as an empty object, so this is all that clients see.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct OpaqueError {}

impl Host {
    /// Describes this machine.
    #[must_use]
    pub fn collect() -> Host {
        Host::collect_from(&Machine::this(), SystemTime::now())
    }

    fn collect_from(machine: &Machine, now: SystemTime) -> Host {
        let mut errors = Vec::new();
        let mut note = |part: &str, error: io::Error| {
            tracing::debug!(part, %error, "failed to read host information");
            errors.push(OpaqueError {});
        };
        // Errors are listed in Consul's order, so the parts are read in that order.
        let host = machine.platform(now).map_err(|error| note("host", error)).ok();
        let memory = machine.memory().map_err(|error| note("memory", error)).ok();
        let disk = Disk::of(DISK_PATH).map_err(|error| note("disk", error)).ok();
        let cpu = machine.cpus().map_err(|error| note("cpu", error)).ok().flatten();
        let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let collection_time = i64::try_from(since.as_nanos()).unwrap_or(i64::MAX);
        Host { memory, cpu, host, disk, collection_time, errors: (!errors.is_empty()).then_some(errors) }
    }
}
