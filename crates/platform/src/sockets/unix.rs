//! Sockets on Linux and macOS.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::libc::{in_addr, in_pktinfo, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use socket2::Socket;
use tokio::net::{TcpStream, UnixSocket};
pub use tokio::net::{UnixDatagram, UnixListener, UnixStream};

/// The kernel lowers this to its own limit.
const BACKLOG: u32 = 4096;

/// The socket has its `mode` before it accepts a connection.
pub fn listen_unix(path: &Path, mode: Option<u32>) -> io::Result<UnixListener> {
    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    mode.map_or(Ok(()), |mode| crate::files::set_mode(path, mode))?;
    socket.listen(BACKLOG)
}

#[must_use]
pub fn path_of(listener: &UnixListener) -> Option<PathBuf> {
    listener.local_addr().ok()?.as_pathname().map(Path::to_owned)
}

pub async fn connect_unix(path: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(path).await
}

pub fn connect_unix_datagram(path: &Path) -> io::Result<UnixDatagram> {
    let socket = UnixDatagram::unbound()?;
    socket.connect(path).map(|()| socket)
}

/// The address to connect to. An unspecified one means this machine, which Windows does not understand.
#[must_use]
pub fn dialable(address: SocketAddr) -> SocketAddr {
    address
}

/// Lets a listener bind a port that still has the closed connections of an earlier process.
pub fn allow_rebinding(socket: &Socket) -> io::Result<()> {
    socket.set_reuse_address(true)
}

/// Lets our other sockets bind the same address. Only Linux spreads the clients over them.
pub fn share_port(socket: &Socket) -> io::Result<()> {
    socket.set_reuse_port(true)
}

/// Breaks a connection whose data stays unacknowledged for this long. Other systems than Linux keep their own limit.
#[cfg_attr(target_os = "macos", expect(unused_variables))]
pub fn limit_unacknowledged(stream: &TcpStream, limit: Duration) -> io::Result<()> {
    cfg_select! {
        target_os = "linux" => socket2::SockRef::from(stream).set_tcp_user_timeout(Some(limit)),
        _ => Ok(()),
    }
}

/// The address that a packet was sent to, in the form that the kernel needs for the reply.
#[derive(Debug, Clone, Copy)]
pub struct Destination(PacketInfo);

#[derive(Debug, Clone, Copy)]
enum PacketInfo {
    V4(in_pktinfo),
    V6(in6_pktinfo),
}

/// Makes [`receive`] return the destination of each packet.
pub fn report_destinations(socket: &UdpSocket) -> io::Result<()> {
    Ok(match socket.local_addr()? {
        SocketAddr::V4(_) => setsockopt(socket, sockopt::Ipv4PacketInfo, &true),
        SocketAddr::V6(_) => setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true),
    }?)
}

/// A buffer for the metadata of one packet.
#[must_use]
pub fn control_buffer() -> Vec<u8> {
    nix::cmsg_space!(in6_pktinfo, in_pktinfo)
}

/// Returns the length of a packet, its sender and its destination.
pub fn receive(
    socket: &UdpSocket,
    packet: &mut [u8],
    control: &mut [u8],
) -> io::Result<(usize, SocketAddr, Option<Destination>)> {
    let mut packet = [IoSliceMut::new(packet)];
    let received = recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut packet, Some(control), MsgFlags::empty())?;
    let sender = received.address.as_ref().and_then(socket_address);
    let sender = sender.ok_or_else(|| io::Error::other("packet has no source address"))?;
    // The reply may take any interface that leads to the client. Only a link-local address needs its own.
    let destination = received.cmsgs()?.find_map(|message| match message {
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            // macOS reports the destination only in `ipi_addr`.
            let ipi_spec_dst = if cfg!(target_os = "linux") { info.ipi_spec_dst } else { info.ipi_addr };
            Some(PacketInfo::V4(in_pktinfo { ipi_ifindex: 0, ipi_spec_dst, ..info }))
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => {
            let address = Ipv6Addr::from(info.ipi6_addr.s6_addr);
            let ipi6_ifindex = if address.is_unicast_link_local() { info.ipi6_ifindex } else { 0 };
            Some(address.to_ipv4_mapped().map_or(PacketInfo::V6(in6_pktinfo { ipi6_ifindex, ..info }), of_mapped))
        }
        _ => None,
    });
    Ok((received.bytes, sender, destination.map(Destination)))
}

/// For an IPv4 client of an IPv6 socket, macOS ignores the option of IPv6. Linux takes both.
fn of_mapped(address: Ipv4Addr) -> PacketInfo {
    let address = in_addr { s_addr: address.to_bits().to_be() };
    PacketInfo::V4(in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: address, ipi_addr: address })
}

/// Sends a packet whose source is the destination of an earlier one.
pub fn send_from(socket: &UdpSocket, packet: &[u8], source: &Destination, to: SocketAddr) -> io::Result<()> {
    let control = match &source.0 {
        PacketInfo::V4(info) => ControlMessage::Ipv4PacketInfo(info),
        PacketInfo::V6(info) => ControlMessage::Ipv6PacketInfo(info),
    };
    let to = SockaddrStorage::from(to);
    sendmsg(socket.as_raw_fd(), &[IoSlice::new(packet)], &[control], MsgFlags::empty(), Some(&to))?;
    Ok(())
}

pub(crate) fn socket_address(address: &SockaddrStorage) -> Option<SocketAddr> {
    if let Some(v4) = address.as_sockaddr_in() {
        return Some(SocketAddrV4::from(*v4).into());
    }
    address.as_sockaddr_in6().map(|v6| SocketAddrV6::from(*v6).into())
}
