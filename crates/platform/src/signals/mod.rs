//! The requests to stop or to reload that a process gets from outside.
//!
//! On Windows, they come from the console and from the service manager. Call these functions on a runtime.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
pub(crate) mod system;

use std::fmt;

pub use self::system::{Signals, ended_by, interrupted_by};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    Hangup,
    Interrupt,
    Terminate,
    /// `SIGUSR2`: stop without leaving the cluster, because another agent takes over.
    Replace,
}

/// A signal that asks another program to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopSignal {
    Terminate,
    Interrupt,
    Quit,
    Hangup,
    User1,
    User2,
    WindowChange,
}

impl StopSignal {
    /// Takes a name such as `QUIT` or `SIGQUIT`, in any letter case.
    #[must_use]
    pub fn named(name: &str) -> Option<StopSignal> {
        let name = name.to_ascii_uppercase();
        match name.strip_prefix("SIG").unwrap_or(&name) {
            "TERM" => Some(StopSignal::Terminate),
            "INT" => Some(StopSignal::Interrupt),
            "QUIT" => Some(StopSignal::Quit),
            "HUP" => Some(StopSignal::Hangup),
            "USR1" => Some(StopSignal::User1),
            "USR2" => Some(StopSignal::User2),
            "WINCH" => Some(StopSignal::WindowChange),
            _ => None,
        }
    }
}

impl fmt::Display for Signal {
    /// As Go names them.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Signal::Hangup => "hangup",
            Signal::Interrupt => "interrupt",
            Signal::Terminate => "terminated",
            Signal::Replace => "user defined signal 2",
        })
    }
}
