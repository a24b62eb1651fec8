//! Unix sockets, and the socket options that differ between systems.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
pub(crate) mod system;

pub use self::system::{
    Destination, UnixDatagram, UnixListener, UnixStream, allow_rebinding, connect_unix, connect_unix_datagram,
    control_buffer, dialable, limit_unacknowledged, listen_unix, path_of, receive, report_destinations, send_from,
    share_port,
};

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    use super::dialable;

    #[test]
    fn an_unspecified_address_leads_to_this_machine() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let own = listener.local_addr().unwrap();

        let stream = TcpStream::connect(dialable((Ipv4Addr::UNSPECIFIED, own.port()).into())).unwrap();
        assert_eq!(stream.peer_addr().unwrap(), own);
    }
}
