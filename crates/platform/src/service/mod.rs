//! The system's service manager: running under it, and asking it about other services.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
pub(crate) mod system;

use std::io;

pub use self::system::{QUERY, notify, run};

/// Where systemd listens for the agent's messages.
pub const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

/// Asks for the state of a service by its name. The states have systemd's names, such as `active` and `activating`.
pub type Query = fn(&str) -> io::Result<&'static str>;
