//! Unix sockets, and the socket options that differ between systems.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
pub(crate) mod system;

pub use self::system::{
    Destination, UnixDatagram, UnixListener, UnixStream, allow_rebinding, connect_unix, connect_unix_datagram,
    control_buffer, limit_unacknowledged, listen_unix, path_of, receive, report_destinations, send_from, share_port,
};
