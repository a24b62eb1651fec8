//! Connections between the servers of different datacenters, through mesh gateways.
//!
//! A gateway forwards by the server name in the TLS handshake, `<node>.server.<datacenter>.<domain>`. So these
//! connections begin with TLS, and its application protocol replaces the first byte. They carry RPC and WAN gossip.
//!
//! Invariants: both ends show a certificate. Nothing falls back to a direct connection.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use rand::seq::SliceRandom as _;
use tokio::io::AsyncReadExt as _;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::dial;
use crate::rpc::{BoxedStream, Dialer, FirstByte};

/// The first byte of a TLS connection.
pub(crate) const CLIENT_HELLO: u8 = 0x16;
/// For one gateway, including the handshake with the server behind it.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);
/// A connection tries at most this many gateways of each list.
const ATTEMPTS_MAX: usize = 3;
/// A connection is closed if a gateway does not acknowledge its data within this time.
const UNACKNOWLEDGED: Duration = Duration::from_secs(20);
/// The sender closes a connection for packets well before this.
const PACKETS_IDLE: Duration = Duration::from_secs(120);
/// Packets and exchanges that wait for the gossip driver. Further ones are dropped.
const ARRIVALS_MAX: usize = 256;

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Rpc(FirstByte),
    /// Gossip packets, each after its length in four bytes.
    Packets,
    /// One exchange of gossip.
    Exchange,
}

/// Raft is missing, because it never leaves its datacenter.
pub(crate) const PROTOCOLS: [(Protocol, &[u8]); 6] = [
    (Protocol::Rpc(FirstByte::Calls), b"consul/rpc-single"),
    (Protocol::Rpc(FirstByte::Session), b"consul/rpc-multi"),
    (Protocol::Rpc(FirstByte::Snapshot), b"consul/rpc-snapshot"),
    (Protocol::Rpc(FirstByte::Grpc), b"consul/rpc-grpc"),
    (Protocol::Packets, b"consul/wan-gossip/packet"),
    (Protocol::Exchange, b"consul/wan-gossip/stream"),
];

/// Gossip from another datacenter, with the address of the gateway.
pub(crate) enum Arrival {
    Packet(Vec<u8>, SocketAddr),
    Exchange(BoxedStream, SocketAddr),
}

/// No gateway has led to the server.
#[derive(Debug, thiserror::Error)]
#[error("cannot reach {server} through mesh gateways: {reason}")]
pub(crate) struct NoRoute {
    server: String,
    reason: String,
}

/// What is known about the way to other datacenters. Gateways are given as `host:port`.
#[derive(Debug, Default)]
pub struct Routes {
    /// The gateways of this datacenter.
    pub local: Vec<String>,
    /// Those that the primary datacenter has reported.
    pub primary: Vec<String>,
    /// `primary_gateways`.
    pub configured: Vec<String>,
    /// The node names of servers, by datacenter and RPC address.
    pub servers: BTreeMap<(String, SocketAddr), String>,
}

/// This server's end of the connections.
#[derive(Debug)]
pub struct Gateways {
    datacenter: String,
    primary: String,
    domain: String,
    dialer: Dialer,
    /// Held only to copy addresses in or out.
    routes: Mutex<Routes>,
    arrivals: mpsc::Sender<Arrival>,
    /// Until the gossip driver takes it.
    arrived: Mutex<Option<mpsc::Receiver<Arrival>>>,
}

impl Gateways {
    #[must_use]
    pub fn new(datacenter: &str, primary: &str, domain: &str, dialer: Dialer) -> Self {
        let (arrivals, arrived) = mpsc::channel(ARRIVALS_MAX);
        Gateways {
            datacenter: datacenter.to_owned(),
            primary: primary.to_owned(),
            domain: domain.trim_matches('.').to_owned(),
            dialer,
            routes: Mutex::default(),
            arrivals,
            arrived: Mutex::new(Some(arrived)),
        }
    }

    pub fn update(&self, change: impl FnOnce(&mut Routes)) {
        change(&mut self.routes.lock());
    }

    /// The node and the datacenter of a member of the WAN pool, unless it is in this datacenter.
    pub(crate) fn elsewhere<'a>(&self, member: &'a str) -> Option<(&'a str, &'a str)> {
        member.rsplit_once('.').filter(|(_, datacenter)| *datacenter != self.datacenter)
    }

    pub(crate) async fn dial(&self, datacenter: &str, address: SocketAddr, kind: FirstByte) -> io::Result<BoxedStream> {
        let node = self.routes.lock().servers.get(&(datacenter.to_owned(), address)).cloned();
        let node = node.ok_or_else(|| io::Error::other(format!("{address} is not a server of {datacenter}")))?;
        self.open(&node, datacenter, Protocol::Rpc(kind)).await
    }

    /// Connects to a server. The node `*` stands for any.
    pub(crate) async fn open(&self, node: &str, datacenter: &str, protocol: Protocol) -> io::Result<BoxedStream> {
        let any = format!("server.{datacenter}.{}", self.domain);
        let server = if node == "*" { any } else { format!("{node}.{any}") };
        let (_, protocol) =
            PROTOCOLS.into_iter().find(|(known, _)| *known == protocol).ok_or(io::ErrorKind::Unsupported)?;
        let mut reason = "no healthy gateway with -expose-servers is known".to_owned();
        for gateway in self.candidates(datacenter) {
            match timeout(ATTEMPT_TIMEOUT, self.open_through(&gateway, &server, protocol)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => reason = format!("{gateway}: {error}"),
                Err(_) => reason = format!("{gateway}: i/o timeout"),
            }
        }
        Err(io::Error::other(NoRoute { server, reason }))
    }

    /// Local gateways come first. They know other datacenters only through the primary, so that one has more ways.
    fn candidates(&self, datacenter: &str) -> Vec<String> {
        let routes = self.routes.lock();
        let lists = [&routes.local, &routes.primary, &routes.configured];
        let pick = |list: &Vec<String>| {
            let mut list = list.clone();
            list.shuffle(&mut rand::rng());
            list.into_iter().take(ATTEMPTS_MAX)
        };
        lists.into_iter().take(if datacenter == self.primary { lists.len() } else { 1 }).flat_map(pick).collect()
    }

    async fn open_through(&self, gateway: &str, server: &str, protocol: &[u8]) -> io::Result<BoxedStream> {
        let (host, port) = dial::split_host_port(gateway).map_err(|cause| io::Error::other(cause.to_string()))?;
        let found = dial::lookup(host, None).await.map_err(|cause| io::Error::other(cause.to_string()))?;
        let ip = found[rand::random_range(0..found.len())];
        let socket = self.dialer.connect(SocketAddr::new(ip, port.parse().map_err(io::Error::other)?)).await?;
        platform::sockets::limit_unacknowledged(&socket, UNACKNOWLEDGED)?;
        Ok(Box::new(self.dialer.tls.connect_through_gateway(socket, server, protocol).await?))
    }

    /// Performs the handshake on a connection whose first byte has been read.
    pub(crate) async fn accept(&self, stream: BoxedStream) -> io::Result<(BoxedStream, Protocol)> {
        let (reader, writer) = tokio::io::split(stream);
        let stream = tokio::io::join(io::Cursor::new([CLIENT_HELLO]).chain(reader), writer);
        let stream = self.dialer.tls.accept_from_gateway(stream).await?;
        let chosen = stream.get_ref().1.alpn_protocol();
        let protocol = PROTOCOLS.into_iter().find(|(_, name)| Some(*name) == chosen);
        Ok((Box::new(stream), protocol.ok_or_else(|| io::Error::other("the client has named no protocol"))?.0))
    }

    pub(crate) async fn receive_packets(&self, mut stream: BoxedStream, from: SocketAddr) {
        while let Ok(Ok(packet)) = timeout(PACKETS_IDLE, read_packet(&mut stream)).await {
            // Gossip tolerates a lost packet.
            let _ = self.arrivals.try_send(Arrival::Packet(packet, from));
        }
    }

    pub(crate) fn receive_exchange(&self, stream: BoxedStream, from: SocketAddr) {
        let _ = self.arrivals.try_send(Arrival::Exchange(stream, from));
    }

    pub(crate) fn take_arrivals(&self) -> Option<mpsc::Receiver<Arrival>> {
        self.arrived.lock().take()
    }
}

async fn read_packet(stream: &mut BoxedStream) -> io::Result<Vec<u8>> {
    // It must fit into a UDP packet too.
    let length = u16::try_from(stream.read_u32().await?).map_err(io::Error::other)?;
    let mut packet = vec![0; length.into()];
    stream.read_exact(&mut packet).await?;
    Ok(packet)
}
