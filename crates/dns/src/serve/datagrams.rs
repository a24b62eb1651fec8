//! A UDP socket that replies from the address that was queried.
//!
//! On a wildcard socket, the kernel would choose the source address by the route to the client, and clients drop replies
//! from an address that they did not query. So the kernel reports the destination of each packet, and is given it back as
//! the source of the reply.
//!
//! Invariants: this takes no additional system call.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

pub(super) use platform::sockets::control_buffer;
use platform::sockets::{self, Destination};

/// A burst of requests should not be lost while answers are being made.
const BUFFER_BYTES: usize = 4 << 20;
/// macOS refuses a datagram that is larger than this buffer, which has 9 KiB by default.
const SEND_BUFFER_BYTES_MIN: usize = 1 << 17;
/// How often a receiver without packets checks whether it should stop.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The socket. By default, receiving and sending block.
#[derive(Debug)]
pub struct Datagrams {
    socket: UdpSocket,
    is_wildcard: bool,
}

/// The sender of a packet, and the address that it was sent to.
#[derive(Debug, Clone, Copy)]
pub(super) struct Client {
    /// As reported by the socket: may be an IPv4-mapped IPv6 address.
    address: SocketAddr,
    /// `None` if the system chooses the source of the reply.
    asked: Option<Destination>,
}

impl Client {
    /// The client's address; an IPv4 address is shown as such.
    pub(super) fn address(&self) -> SocketAddr {
        net::listen::canonical(self.address)
    }
}

impl Datagrams {
    /// Binds a socket; with `is_shared`, our other sockets may bind the same address, and the kernel spreads clients
    /// over them.
    pub(super) fn bind(address: SocketAddr, is_shared: bool) -> io::Result<Self> {
        let socket = net::listen::udp(address, |socket| {
            // Without `is_shared`, no other process may bind this port, or it would get some of our packets.
            if is_shared {
                sockets::share_port(socket)?;
            }
            Ok(())
        })?;
        Datagrams::of(socket)
    }

    pub(super) fn of(socket: UdpSocket) -> io::Result<Self> {
        // The kernel may grant less.
        let options = socket2::SockRef::from(&socket);
        let _ = options.set_recv_buffer_size(BUFFER_BYTES);
        if options.send_buffer_size().is_ok_and(|size| size < SEND_BUFFER_BYTES_MIN) {
            let _ = options.set_send_buffer_size(SEND_BUFFER_BYTES_MIN);
        }

        socket.set_nonblocking(false)?;
        socket.set_read_timeout(Some(RECEIVE_TIMEOUT))?;
        let is_wildcard = socket.local_addr()?.ip().is_unspecified();
        if is_wildcard {
            sockets::report_destinations(&socket)?;
        }
        Ok(Datagrams { socket, is_wildcard })
    }

    /// Makes the socket non-blocking. The result tells when it has a packet.
    pub(super) fn without_blocking(&self) -> io::Result<tokio::net::UdpSocket> {
        self.socket.set_nonblocking(true)?;
        tokio::net::UdpSocket::from_std(self.socket.try_clone()?)
    }

    /// Waits for a packet, for [`RECEIVE_TIMEOUT`] at most. `control` is a buffer for the packet's metadata.
    pub(super) fn receive(&self, packet: &mut [u8], control: &mut [u8]) -> io::Result<(usize, Client)> {
        let (length, address, asked) = if self.is_wildcard {
            sockets::receive(&self.socket, packet, control)?
        } else {
            self.socket.recv_from(packet).map(|(length, address)| (length, address, None))?
        };
        Ok((length, Client { address, asked }))
    }

    /// Sends a reply from the address that the client queried.
    pub(super) fn reply(&self, reply: &[u8], client: &Client) -> io::Result<()> {
        match &client.asked {
            Some(asked) => sockets::send_from(&self.socket, reply, asked, client.address),
            None => self.socket.send_to(reply, client.address).map(drop),
        }
    }

    /// Sends an empty packet to this socket, so that [`Datagrams::receive`] returns.
    pub(super) fn wake(&self) {
        let Ok(mut address) = self.socket.local_addr() else { return };
        if address.ip().is_unspecified() {
            // Over IPv4 in both cases: the loopback may have no IPv6 address.
            let loopback = Ipv4Addr::LOCALHOST;
            address.set_ip(if address.is_ipv4() { loopback.into() } else { loopback.to_ipv6_mapped().into() });
        }
        // If it is lost, the receiver stops after its timeout.
        let _ = self.socket.send_to(&[], address);
    }

    #[cfg(test)]
    pub(super) fn port(&self) -> u16 {
        self.socket.local_addr().unwrap().port()
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, SocketAddr, UdpSocket};
    use std::time::Duration;

    use super::{Datagrams, control_buffer};

    /// Queries each address through a connected socket, which accepts packets from that address only, as resolvers do.
    fn check(bound: &str, asked: &[&str]) {
        let Ok(datagrams) = Datagrams::bind(bound.parse().unwrap(), false) else {
            assert!(bound.contains(':'), "only IPv6 may be missing");
            return;
        };
        for ip in asked {
            let ip: IpAddr = ip.parse().unwrap();
            let from = if ip.is_ipv4() { "127.0.0.1:0" } else { "[::1]:0" };
            let Ok(client) = UdpSocket::bind(from) else {
                assert!(ip.is_ipv6(), "only IPv6 may be missing");
                continue;
            };
            client.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
            client.connect(SocketAddr::new(ip, datagrams.port())).unwrap();
            client.send(b"request").unwrap();
            let (mut packet, mut control) = ([0; 16], control_buffer());
            let (length, from) = datagrams.receive(&mut packet, &mut control).unwrap();
            assert_eq!((&packet[..length], from.address()), (&b"request"[..], client.local_addr().unwrap()));
            datagrams.reply(b"reply", &from).unwrap();
            assert_eq!(client.recv(&mut packet).unwrap(), 5, "{bound} {ip}");
        }
    }

    #[test]
    fn replies_come_from_the_address_that_was_asked() {
        let all = ["127.0.0.1", "127.0.0.2", "127.9.9.9", "::1"];
        check("0.0.0.0:0", &all);
        check("[::]:0", &all);
        check("127.0.0.2:0", &["127.0.0.2"]);
        check("[::1]:0", &["::1"]);
    }
}
