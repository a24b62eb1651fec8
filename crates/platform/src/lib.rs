//! Everything that differs between Linux, macOS and Windows.
//!
//! Each module has its interface in `mod.rs`, and one file for each system. `unix.rs` is for both Linux and macOS.
//!
//! Invariants: all systems have the same interface, so no other crate needs a `cfg`. A feature that a system lacks is
//! an error that names both. Most functions block; callers choose the thread.

#[cfg(not(any(target_os = "linux", target_os = "macos", windows)))]
compile_error!("Curule supports Linux, macOS and Windows");

pub mod clocks;
pub mod files;
pub mod host;
pub mod listeners;
#[cfg(target_os = "linux")]
mod netlink;
pub mod profile;
pub mod programs;
pub mod service;
pub mod signals;
pub mod sockets;

use std::io;

/// What only some systems have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// A server that stores its data. On Windows, its durability is not tested.
    Servers,
    UnixSockets,
    Syslog,
    Iptables,
    /// Checks of the kind `os_service`.
    ServiceChecks,
    /// `connect envoy` without `-bootstrap`.
    StartingEnvoy,
    CpuProfiles,
    /// The profiles of memory, threads and scheduling.
    KernelProfiles,
    /// Listing the sockets that listen.
    WatchingPorts,
}

const SYSTEM: &str = cfg_select! {
    target_os = "linux" => "Linux",
    target_os = "macos" => "macOS",
    _ => "Windows",
};

impl Feature {
    pub fn require(self) -> io::Result<()> {
        let is_supported = match self {
            Feature::Iptables | Feature::KernelProfiles | Feature::WatchingPorts => cfg!(target_os = "linux"),
            Feature::ServiceChecks => !cfg!(target_os = "macos"),
            Feature::Servers
            | Feature::UnixSockets
            | Feature::Syslog
            | Feature::StartingEnvoy
            | Feature::CpuProfiles => {
                cfg!(unix)
            }
        };
        if is_supported { Ok(()) } else { Err(self.refusal()) }
    }

    fn refusal(self) -> io::Error {
        let (subject, advice) = match self {
            Feature::Servers => ("servers are", "; run a client agent, or `agent -dev`"),
            Feature::UnixSockets => ("Unix sockets are", "; use a TCP address"),
            Feature::Syslog => ("syslog is", "; set log_file"),
            Feature::Iptables => ("redirecting traffic with iptables is", ""),
            Feature::ServiceChecks => ("os_service checks are", "; use a script check"),
            Feature::StartingEnvoy => ("starting Envoy is", "; print its configuration with -bootstrap"),
            Feature::CpuProfiles => ("CPU profiles are", ""),
            Feature::KernelProfiles => ("profiles of memory and threads are", ""),
            Feature::WatchingPorts => ("watching ports is", ""),
        };
        io::Error::new(io::ErrorKind::Unsupported, format!("{subject} not supported yet on {SYSTEM}{advice}"))
    }
}
