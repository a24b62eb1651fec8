//! systemd and launchd.

use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use super::Query;

/// systemd reads its socket at once. If something else owns the socket, it must not block the agent.
const SEND_WAIT: Duration = Duration::from_secs(1);

/// `None` if the caller is to run `systemctl`. macOS refuses these checks when they are registered.
pub const QUERY: Option<Query> = None;

/// Runs the agent, as a service if the system has started it as one. Returns its exit code.
pub fn run(agent: fn() -> u8) -> u8 {
    agent()
}

/// Sends a message of `sd_notify(3)`. `socket` is a path, or a name in the abstract namespace after an `@`.
pub fn notify(socket: &OsStr, message: &str) -> io::Result<()> {
    let address = match socket.as_encoded_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(SEND_WAIT))?;
    sender.send_to_addr(message.as_bytes(), &address).map(drop)
}
