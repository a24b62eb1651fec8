//! Sends an ICMP echo request, and waits for its reply.
//!
//! This needs a group in `net.ipv4.ping_group_range`, or the right to open raw sockets.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;

/// A packet may be lost.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);

/// A socket for one address.
pub struct Ping {
    socket: UdpSocket,
    is_ipv4: bool,
}

impl Ping {
    pub fn open(address: IpAddr) -> io::Result<Self> {
        let address = SocketAddr::new(address.to_canonical(), 0);
        let protocol = Some(if address.is_ipv4() { Protocol::ICMPV4 } else { Protocol::ICMPV6 });
        let open = |kind| Socket::new(Domain::for_address(address), kind, protocol);
        let socket = open(Type::DGRAM).or_else(|_| open(Type::RAW))?;
        socket.set_nonblocking(true)?;
        socket.connect(&address.into())?;
        Ok(Ping { socket: UdpSocket::from_std(socket.into())?, is_ipv4: address.is_ipv4() })
    }

    /// Repeats the request until the host answers. `mark` tells its reply from others.
    pub async fn until_reply(&self, mark: [u8; 8]) -> io::Result<()> {
        let (request, reply) = if self.is_ipv4 { (8, 0) } else { (128, 129) };
        let (packet, mut received) = (echo(request, mark), [0; 128]);
        let mut resends = tokio::time::interval(RESEND_INTERVAL);
        loop {
            tokio::select! {
                _ = resends.tick() => drop(self.socket.send(&packet).await?),
                // A raw socket also gets the IP header, so the message is the end of the packet.
                length = self.socket.recv(&mut received) => {
                    if received[..length?].last_chunk::<16>().is_some_and(|end| end[0] == reply && end[8..] == mark) {
                        return Ok(());
                    }
                }
            }
        }
    }
}

/// RFC 792. For IPv6, the system replaces the checksum.
fn echo(kind: u8, mark: [u8; 8]) -> [u8; 16] {
    let mut packet = [0; 16];
    packet[0] = kind;
    packet[8..].copy_from_slice(&mark);
    let sum = packet.as_chunks().0.iter().fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    });
    packet[2..4].copy_from_slice(&(!sum).to_be_bytes());
    packet
}
