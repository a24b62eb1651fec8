//! A UDP socket and a TCP listener bound to the same address.
//!
//! Invariants: an IPv4 peer is addressed by its IPv4 address, even if the socket uses IPv6.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, UdpSocket};
use tokio::time::timeout;

use crate::gateways::Gateways;
use crate::listen;

/// Streams are short; this only ends those whose other side vanished.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// The receive buffer that we ask the kernel for. It may give less.
const RECEIVE_BUFFER: usize = 2 * 1024 * 1024;
/// With port 0, the number of attempts to find a port that is free for both TCP and UDP.
const ANY_PORT_TRIES: usize = 16;
/// How long to wait for space in the kernel's send buffer. Gossip tolerates a lost packet, but a blocked one delays
/// others.
const SEND_WAIT: Duration = Duration::from_millis(100);

/// Both sockets of a member.
#[derive(Debug)]
pub struct Sockets {
    pub(super) udp: UdpSocket,
    pub(super) tcp: TcpListener,
    address: SocketAddr,
    pub(super) gateways: Option<Arc<Gateways>>,
}

/// Listens on both; with port 0, on any port that is free for both.
pub async fn bind(address: SocketAddr) -> io::Result<Sockets> {
    let mut tries = if address.port() == 0 { ANY_PORT_TRIES } else { 1 };
    loop {
        tries -= 1;
        let tcp = listen::tcp(address, KEEP_ALIVE)?;
        let bound = tcp.local_addr()?;
        let udp = listen::udp(SocketAddr::new(address.ip(), bound.port()), |socket| {
            // If this fails, the kernel's default size is good enough.
            let _ = socket.set_recv_buffer_size(RECEIVE_BUFFER);
            Ok(())
        });
        match udp {
            Ok(udp) => return Ok(Sockets { udp: UdpSocket::from_std(udp)?, tcp, address: bound, gateways: None }),
            Err(error) if tries > 0 && error.kind() == io::ErrorKind::AddrInUse => {}
            Err(error) => return Err(error),
        }
    }
}

impl Sockets {
    /// Reaches the members of other datacenters through mesh gateways.
    #[must_use]
    pub fn through(self, gateways: Option<Arc<Gateways>>) -> Sockets {
        Sockets { gateways, ..self }
    }

    /// The bound address, with the actual port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub(super) async fn send(&self, to: SocketAddr, packet: &[u8]) -> io::Result<()> {
        let to = match (self.address.ip(), to.ip()) {
            (IpAddr::V6(_), IpAddr::V4(ip)) => SocketAddr::from((ip.to_ipv6_mapped(), to.port())),
            _ => to,
        };
        match self.udp.try_send_to(packet, to) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                timeout(SEND_WAIT, self.udp.send_to(packet, to)).await??;
            }
            sent => {
                sent?;
            }
        }
        Ok(())
    }
}
