//! `agent -dev -free-ports`: picks ports that no other program uses, and prints them once the agent is ready.
//!
//! Invariants: an agent takes a whole block of ports, and holds the first one until it exits. So agents that start at
//! the same moment never pick the same ports.

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::time::Duration;

use agent::Agent;
use config::runtime::{Listen, Runtime};
use net::blocking::Lane;
use serde_json::{Value, json};
use state::catalog::SERF_HEALTH;

const FLAGS: [&str; 7] = ["http", "dns", "grpc", "grpc-tls", "server", "serf-lan", "serf-wan"];
const BLOCK_SIZE: u16 = FLAGS.len() as u16 + 1;
/// They are below the ports that systems give to outgoing connections, and below those of sidecars.
const BLOCKS: Range<u16> = 10_000 / BLOCK_SIZE..20_000 / BLOCK_SIZE;
const ATTEMPTS_MAX: usize = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(crate) struct Block {
    first: u16,
    _lock: TcpListener,
}

impl Block {
    pub(crate) fn find() -> Result<Block, String> {
        let mut candidates = (0..ATTEMPTS_MAX).map(|_| rand::random_range(BLOCKS) * BLOCK_SIZE);
        candidates.find_map(|first| Block::take(first).ok()).ok_or_else(|| "-free-ports has found no free ports".into())
    }

    fn take(first: u16) -> io::Result<Block> {
        let lock = TcpListener::bind((Ipv4Addr::LOCALHOST, first))?;

        for port in first + 1..first + BLOCK_SIZE {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
            UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
        }
        Ok(Block { first, _lock: lock })
    }

    /// A port that the user's own flags name comes later, and so wins.
    pub(crate) fn with_ports(&self, arguments: &[String]) -> Vec<String> {
        let ports = FLAGS.iter().zip(self.first + 1..).map(|(name, port)| format!("-{name}-port={port}"));
        ports.chain(arguments.iter().cloned()).collect()
    }
}

/// Waits until the node has its check in the catalog, because a session needs that.
pub(crate) async fn announce(agent: Agent, runtime: Runtime) {
    let is_registered = || {
        agent.cluster().server().is_none_or(|server| server.state().check_on(&runtime.node_name, SERF_HEALTH).is_some())
    };
    while !is_registered() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    let line = addresses(&runtime);
    #[expect(clippy::disallowed_methods, reason = "runs in a lane")]
    if let Err(error) = Lane::new(1).run(move || writeln!(io::stdout(), "{line}")).await {
        tracing::warn!(target: "agent", %error, "failed to print the addresses");
    }
}

fn addresses(runtime: &Runtime) -> Value {
    let http = reachable(&runtime.addresses.http);
    let dns = reachable(&runtime.addresses.dns);
    let grpc = reachable(&runtime.addresses.grpc);
    let gossip = reachable(&[Listen::Socket(runtime.addresses.serf_lan_bind)]);

    json!({
        "host": http.map(|address| address.ip()),
        "port": http.map(|address| address.port()),
        "dns_host": dns.map(|address| address.ip()),
        "dns_port": dns.map(|address| address.port()),
        "grpc_host": grpc.map(|address| address.ip()),
        "grpc_port": crate::grpc::ports(runtime).plaintext,
        "serf_lan_host": gossip.map(|address| address.ip()),
        "serf_lan_port": runtime.ports.serf_lan,
        "url": http.map(|address| format!("http://{address}")),
    })
}

/// An address at which this host reaches one of these listeners.
pub(crate) fn reachable(listeners: &[Listen]) -> Option<SocketAddr> {
    listeners.iter().find_map(|listen| match listen {
        Listen::Socket(address) if address.ip().is_unspecified() => Some((Ipv4Addr::LOCALHOST, address.port()).into()),
        Listen::Socket(address) => Some(*address),
        Listen::Unix(_) => None,
    })
}
