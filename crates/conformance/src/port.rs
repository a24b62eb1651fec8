//! Ports for agents under test.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

use socket2::{Domain, Socket, Type};

/// Below the system's range for outgoing connections, which could take a port before the agent binds it.
const FIRST: u16 = 20_000;
const COUNT: u16 = 12_000;

/// A loopback port that is free for TCP and UDP. A process gets each port only once, so parallel tests do not collide.
///
/// # Panics
/// When all are taken.
pub fn free_port() -> u16 {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    // Parallel test processes start at different ports.
    let start = std::process::id().wrapping_mul(97);
    let is_free = |port: &u16| try_port((Ipv4Addr::LOCALHOST, *port).into()).is_ok();
    let next = || {
        let at = start.wrapping_add(GIVEN.fetch_add(1, Ordering::Relaxed)) % u32::from(COUNT);
        FIRST + u16::try_from(at).expect("it is below COUNT")
    };
    (0..COUNT).map(|_| next()).find(is_free).expect("loopback has free ports")
}

/// It does not listen. A child that another thread starts holds a copy of the socket until its `exec`. A test would
/// take that listener for its agent, and then get a reset.
fn try_port(address: SocketAddr) -> io::Result<()> {
    let tcp = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    tcp.set_reuse_address(true)?;
    tcp.bind(&address.into())?;

    UdpSocket::bind(address).map(drop)
}
