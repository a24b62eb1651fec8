//! The TCP sockets that listen in this network namespace, of all processes. It needs no privileges.

#[cfg_attr(target_os = "linux", path = "linux.rs")]
#[cfg_attr(not(target_os = "linux"), path = "others.rs")]
mod system;

pub use self::system::Listeners;
