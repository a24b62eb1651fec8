//! Sockets on Windows. `unix.rs` describes the functions.
//!
//! tokio has no Unix sockets here. The functions that would open one fail, and their types are those of TCP and UDP, so
//! that callers compile unchanged.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use socket2::Socket;
use tokio::net::TcpStream;

use crate::Feature;

pub type UnixDatagram = tokio::net::UdpSocket;
pub type UnixListener = tokio::net::TcpListener;
pub type UnixStream = TcpStream;

pub fn listen_unix(_: &Path, _: Option<u32>) -> io::Result<UnixListener> {
    Err(Feature::UnixSockets.refusal())
}

#[must_use]
pub fn path_of(_: &UnixListener) -> Option<PathBuf> {
    None
}

pub async fn connect_unix(_: &Path) -> io::Result<UnixStream> {
    Err(Feature::UnixSockets.refusal())
}

pub fn connect_unix_datagram(_: &Path) -> io::Result<UnixDatagram> {
    Err(Feature::UnixSockets.refusal())
}

/// Compat: Go takes the loopback of IPv4 for `[::]` too.
#[must_use]
pub fn dialable(address: SocketAddr) -> SocketAddr {
    if address.ip().to_canonical().is_unspecified() { (Ipv4Addr::LOCALHOST, address.port()).into() } else { address }
}

/// Windows allows that anyway. Its `SO_REUSEADDR` would let two agents listen on one port.
pub fn allow_rebinding(_: &Socket) -> io::Result<()> {
    Ok(())
}

pub fn share_port(_: &Socket) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn limit_unacknowledged(_: &TcpStream, _: Duration) -> io::Result<()> {
    Ok(())
}

/// Reading it needs unsafe code, so the system chooses the source of each reply.
#[derive(Debug, Clone, Copy)]
pub enum Destination {}

pub fn report_destinations(_: &UdpSocket) -> io::Result<()> {
    Ok(())
}

#[must_use]
pub fn control_buffer() -> Vec<u8> {
    Vec::new()
}

pub fn receive(
    socket: &UdpSocket,
    packet: &mut [u8],
    _: &mut [u8],
) -> io::Result<(usize, SocketAddr, Option<Destination>)> {
    socket.recv_from(packet).map(|(length, sender)| (length, sender, None))
}

pub fn send_from(_: &UdpSocket, _: &[u8], source: &Destination, _: SocketAddr) -> io::Result<()> {
    match *source {}
}
