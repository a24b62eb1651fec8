//! Where requests go while Consul is in charge.
//!
//! Invariants: a call that needs the leader goes only to a server that has said itself that it leads. Any other could
//! take the bridge for its leader, and send the call back.

use std::net::SocketAddr;

use futures_util::future::BoxFuture;
use net::grpc::{Channel, Relay};
use tokio::sync::watch;
use tonic::Status;

use super::handle::Caller;
use super::router::{KnownServer, Leader};
use crate::rpc::SUBSCRIBE;
use crate::{Error, LocalServer, Servers};

pub(super) struct Targets {
    /// Consul's live servers.
    pub consul: Servers,
    /// Only this server. Its agent's requests are relayed like those of other agents.
    itself: Servers,
    /// The Consul server that has recently said that it leads.
    leader: watch::Sender<Option<SocketAddr>>,
}

impl Targets {
    pub(super) fn new(own: &server::Config) -> Self {
        let itself = Servers::default();
        let known = own.address.parse().map(|address| KnownServer::new(own.node_name.clone(), address, true));
        itself.follow(known.into_iter().collect());

        Targets { consul: Servers::default(), itself, leader: watch::Sender::default() }
    }
}

/// All calls for one Consul server share a connection, because Consul limits the connections of each address.
impl Relay for LocalServer {
    fn next_server(&self, path: &str) -> Option<BoxFuture<'static, Result<Channel, Status>>> {
        let server = self.relays().then(|| self.clone())?;
        // A subscription may stay at its server after a take-over, since that server is fed.
        let is_for_any = path == SUBSCRIBE.name;
        Some(Box::pin(async move {
            let consul = &server.parts.relay.consul;
            let address = if is_for_any { consul.pick() } else { server.await_relay_leader().await };
            let address = address.ok_or(Error::NoLeader)?;
            let channel = server.parts.client.pool.channel(address).await.inspect_err(|_| consul.failed(address));
            channel.map_err(|error| Status::unavailable(error.to_string()))
        }))
    }
}

impl LocalServer {
    pub(crate) fn set_consul_servers(&self, alive: Vec<KnownServer>) {
        self.parts.relay.consul.follow(alive);
    }

    pub(crate) fn set_consul_leader(&self, leader: Option<SocketAddr>) {
        self.parts.relay.leader.send_if_modified(|known| std::mem::replace(known, leader) != leader);
    }

    /// The servers for a relayed request. `None` if it goes to Consul's leader: see [`LocalServer::relay_leader`].
    pub(crate) fn relay_servers(&self, caller: Caller, needs_leader: bool) -> Option<&Servers> {
        match caller {
            Caller::Peer if needs_leader => None,
            Caller::Peer => Some(&self.parts.relay.consul),
            Caller::Agent | Caller::Task => Some(&self.parts.relay.itself),
        }
    }

    pub(crate) fn relay_leader(&self) -> Leader {
        let is_switching = self.stage().is_some_and(|stage| stage.bridge_leads);
        self.parts.relay.leader.borrow().filter(|_| !is_switching).map_or(Leader::Unknown, Leader::Other)
    }

    /// Waits as long as any request does for an election.
    pub(crate) async fn await_relay_leader(&self) -> Option<SocketAddr> {
        let mut changes = self.relay_leader_changes();
        let known = async {
            loop {
                if let Leader::Other(address) = self.relay_leader() {
                    return Some(address);
                }
                changes.changed().await.ok()?;
            }
        };
        tokio::time::timeout(self.parts.client.hold, known).await.ok()?
    }

    pub(crate) fn relay_leader_changes(&self) -> watch::Receiver<Option<SocketAddr>> {
        self.parts.relay.leader.subscribe()
    }

    pub(crate) fn consul_leader(&self) -> Option<SocketAddr> {
        *self.parts.relay.leader.borrow()
    }
}
