//! Listening sockets.
//!
//! Invariants: a wildcard address listens on IPv4 and IPv6, whichever of the two it is written in, as Go's sockets do;
//! on a machine without IPv6, `0.0.0.0` listens on IPv4 alone. Accepted connections send small writes at once and
//! are probed while they are silent.
//!
//! IPv4 clients of a dual-stack socket appear as `::ffff:a.b.c.d`. [`canonical`] converts that to the IPv4 address.

use std::io;
use std::net::{Ipv6Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use platform::sockets::{self, UnixListener};
use socket2::{Domain, Protocol, Socket, TcpKeepalive, Type};
use tokio::net::TcpListener;

/// The kernel's queue of connections that are not accepted yet.
const BACKLOG: i32 = 1024;
/// Assumed when the system does not tell how many files may be open.
const OPEN_FILES_MIN: u64 = 1024;

/// Listens for TCP connections. The kernel sends a keep-alive probe on a silent one every `keep_alive`.
pub fn tcp(address: SocketAddr, keep_alive: Duration) -> io::Result<TcpListener> {
    let socket = bind(address, Type::STREAM, Protocol::TCP, |socket| {
        sockets::allow_rebinding(socket)?;
        set_tcp_options(socket, keep_alive)
    })?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// Like [`tcp`], with a socket that listens already.
pub fn inherited_tcp(listener: std::net::TcpListener, keep_alive: Duration) -> io::Result<TcpListener> {
    let socket = Socket::from(listener);
    set_tcp_options(&socket, keep_alive)?;
    socket.set_nonblocking(true)?;
    TcpListener::from_std(socket.into())
}

/// Accepted connections inherit these options, which saves three system calls each.
fn set_tcp_options(socket: &Socket, keep_alive: Duration) -> io::Result<()> {
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(keep_alive).with_interval(keep_alive))
}

/// Listens on a Unix socket, and replaces one that a crash left behind. It has its `mode` before a client can connect.
#[expect(clippy::disallowed_methods, reason = "runs at start-up")]
pub fn unix(path: &Path, mode: Option<u32>) -> io::Result<UnixListener> {
    platform::Feature::UnixSockets.require()?;
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => sockets::listen_unix(path, mode),
    }
}

/// Binds a UDP socket, which does not block. `prepare` sets its options before it is bound.
pub fn udp(address: SocketAddr, prepare: impl Fn(&Socket) -> io::Result<()>) -> io::Result<UdpSocket> {
    Ok(bind(address, Type::DGRAM, Protocol::UDP, prepare)?.into())
}

fn bind(
    address: SocketAddr,
    kind: Type,
    protocol: Protocol,
    prepare: impl Fn(&Socket) -> io::Result<()>,
) -> io::Result<Socket> {
    let open = |address: SocketAddr| -> io::Result<Socket> {
        let socket = Socket::new(Domain::for_address(address), kind, Some(protocol))?;
        if address.ip() == Ipv6Addr::UNSPECIFIED {
            socket.set_only_v6(false)?;
        }
        prepare(&socket)?;
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        Ok(socket)
    };
    if address.is_ipv4() && address.ip().is_unspecified() {
        match open(SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port()))) {
            // There is no IPv6 here.
            Err(error) if !matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied) => {}
            opened => return opened,
        }
    }
    open(address)
}

/// Converts an IPv4-mapped IPv6 address to plain IPv4.
#[must_use]
pub fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        // Keep the whole address, which may have a zone.
        ip if ip == address.ip() => address,
        ip => SocketAddr::new(ip, address.port()),
    }
}

/// How many connections one kind of listener may hold: the limit of open files, divided by `divisor`.
#[must_use]
pub fn share_of_open_files(divisor: u64) -> usize {
    let limit = platform::programs::open_files_limit().unwrap_or(OPEN_FILES_MIN);
    usize::try_from(limit / divisor).unwrap_or(usize::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, TcpStream, UdpSocket};
    use std::time::Duration;

    use socket2::SockRef;

    use super::{canonical, tcp, udp};

    const KEEP_ALIVE: Duration = Duration::from_secs(30);

    /// The loopback addresses of this machine.
    fn loopbacks() -> Vec<SocketAddr> {
        let has = |address: &SocketAddr| UdpSocket::bind(address).is_ok();
        ["127.0.0.1:0", "127.0.0.2:0", "[::1]:0"].iter().map(|text| text.parse().unwrap()).filter(has).collect()
    }

    #[tokio::test]
    async fn a_wildcard_listens_on_both_protocols() {
        for wildcard in ["0.0.0.0:0", "[::]:0"] {
            let Ok(listener) = tcp(wildcard.parse().unwrap(), KEEP_ALIVE) else {
                assert_eq!((wildcard, loopbacks().len()), ("[::]:0", 2), "only IPv6 may be missing");
                continue;
            };
            let packets = udp(wildcard.parse().unwrap(), |_| Ok(())).unwrap();
            packets.set_nonblocking(false).unwrap();
            for loopback in loopbacks() {
                let at = |port| SocketAddr::new(loopback.ip(), port);
                let client = TcpStream::connect(at(listener.local_addr().unwrap().port())).unwrap();
                let (_, from) = listener.accept().await.unwrap();
                assert_eq!(canonical(from), client.local_addr().unwrap());
                let client = UdpSocket::bind(at(0)).unwrap();
                client.send_to(b"a", at(packets.local_addr().unwrap().port())).unwrap();
                let (_, from) = packets.recv_from(&mut [0]).unwrap();
                assert_eq!(canonical(from), client.local_addr().unwrap());
            }
        }
    }

    #[tokio::test]
    async fn accepted_connections_are_probed_and_do_not_delay() {
        for address in ["127.0.0.1:0", "0.0.0.0:0"] {
            let listener = tcp(address.parse().unwrap(), KEEP_ALIVE).unwrap();
            let _client = TcpStream::connect(("127.0.0.1", listener.local_addr().unwrap().port())).unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            let socket = SockRef::from(&stream);
            assert!(socket.keepalive().unwrap() && socket.tcp_nodelay().unwrap(), "{address}");
            assert_eq!(socket.tcp_keepalive_time().unwrap(), KEEP_ALIVE);
            assert_eq!(socket.tcp_keepalive_interval().unwrap(), KEEP_ALIVE);
        }
    }

    #[tokio::test]
    async fn a_port_that_is_taken_is_an_error() {
        let first = tcp("0.0.0.0:0".parse().unwrap(), KEEP_ALIVE).unwrap();
        let taken = SocketAddr::from(([0, 0, 0, 0], first.local_addr().unwrap().port()));
        assert_eq!(tcp(taken, KEEP_ALIVE).unwrap_err().kind(), std::io::ErrorKind::AddrInUse);
    }
}
