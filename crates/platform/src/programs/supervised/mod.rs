//! A program that this process runs as its only job, with all processes that the program starts.

#[cfg(unix)]
mod processes;
#[cfg(unix)]
mod stop_order;
#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

use std::process::ExitStatus;

pub use self::system::Supervised;

/// What has happened to the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    Ended(ExitStatus),
    /// The system has suspended it, because it has used the terminal from the background.
    WantsTerminal,
    Continued,
}
