//! Where requests go while Consul is in charge.
//!
//! Invariants: a call that needs the leader goes only to a server that has said itself that it leads. Any other could
//! take the bridge for its leader, and send the call back.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::{Authorizer, Secret};
use bridge::{Phase, Position};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use net::grpc::{Channel, Relay};
use state::Level;
use tokio::sync::watch;
use tonic::Status;

use crate::route::handle::Caller;
use crate::route::router::Leader;
use crate::rpc::{self, Fields};
use crate::{Error, LocalServer, MethodSpec, Servers};

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often Consul's servers are asked for their leader, while one is known and while none is.
const PROBE_INTERVALS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_millis(100));

/// All calls for one Consul server share a connection, because Consul limits the connections of each address.
impl Relay for LocalServer {
    fn next_server(&self, path: &str) -> Option<BoxFuture<'static, Result<Channel, Status>>> {
        let server = self.relays().then(|| self.clone())?;
        // A subscription may stay at its server after a take-over, since that server is fed.
        let is_for_any = path == crate::serve::grpc::SUBSCRIBE.name;
        Some(Box::pin(async move {
            let consul = &server.migration().consul;
            let address = if is_for_any { consul.pick() } else { server.await_relay_leader().await };
            let address = address.ok_or(Error::NoLeader)?;
            let channel = server.parts.client.pool.channel(address).await.inspect_err(|_| consul.failed(address));
            channel.map_err(|error| Status::unavailable(error.to_string()))
        }))
    }
}

impl LocalServer {
    /// The route of a method that Curule lacks. It may be a write.
    pub(crate) const UNKNOWN_METHOD: MethodSpec = MethodSpec::write("(unknown)", Level::FIRST).without_token();

    /// The servers for a relayed request. `None` if it goes to Consul's leader: see [`LocalServer::relay_leader`].
    pub(crate) fn relay_servers(&self, caller: Caller, needs_leader: bool) -> Option<&Servers> {
        match caller {
            Caller::Peer if needs_leader => None,
            Caller::Peer => Some(&self.migration().consul),
            Caller::Agent | Caller::Task => Some(&self.migration().itself),
        }
    }

    pub(crate) fn relay_leader(&self) -> Leader {
        let is_switching = self.stage().is_some_and(|stage| stage.bridge_leads);
        self.migration().leader.borrow().filter(|_| !is_switching).map_or(Leader::Unknown, Leader::Other)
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
        self.migration().leader.subscribe()
    }

    pub(super) fn consul_leader(&self) -> Option<SocketAddr> {
        *self.migration().leader.borrow()
    }

    /// Resolves a token as a client agent of Consul does. Boxed, because its calls resolve tokens too.
    pub(crate) fn resolve_at_consul<'a>(
        &'a self,
        token: &'a Secret,
    ) -> BoxFuture<'a, Result<Arc<dyn Authorizer>, Error>> {
        Box::pin(async move { self.migration().tokens.authorizer(&self.cluster_for(Caller::Task), token).await })
    }

    /// The last contact and the end of the log, as Consul's autopilot may see them. `None` without a migration.
    ///
    /// Compat: autopilot promotes every healthy server. The term zero keeps this one unhealthy until a take-over. While
    /// it leads, Consul's servers compare their terms with it, and name only the healthy ones to peers and proxies.
    pub(crate) fn raft_stats_for_consul(&self) -> Option<(Duration, Position)> {
        let stage = self.stage()?;
        let last = self.journal().map(|journal| journal.last()).unwrap_or_default();
        let silence = self.migration().report.lock().silence();
        Some(match (stage.phase.filter(|_| stage.is_bridge), silence) {
            (Some(Phase::TakingOver), Some(silence)) => (silence, last),
            (Some(Phase::Leading), _) => (Duration::ZERO, last),
            _ => (silence.unwrap_or_default(), Position { term: 0, ..last }),
        })
    }

    /// The address of the leader that this server knows; empty if it knows none.
    pub(super) async fn leader_known_to(&self, server: SocketAddr) -> Option<String> {
        wire::msgpack::from_slice(&self.parts.client.probe(server, &rpc::LEADER, PROBE_TIMEOUT).await?).ok()
    }

    /// The end of a Consul server's log.
    pub(super) async fn last_entry_of(&self, server: SocketAddr) -> Option<Position> {
        let stats = Fields::decode(&self.parts.client.probe(server, &rpc::RAFT_STATS, PROBE_TIMEOUT).await?).ok()?;
        Some(Position { term: stats.get("LastTerm").ok()?, index: stats.get("LastIndex").ok()? })
    }

    pub(super) async fn track_consul_leader(&self) {
        let mut views = self.position();
        loop {
            let stage = views.borrow_and_update().stage;
            let is_wanted = stage.is_some_and(|stage| stage.relays() && !stage.bridge_leads);
            let leader = if is_wanted { self.find_consul_leader().await } else { None };
            self.migration().leader.send_if_modified(|known| std::mem::replace(known, leader) != leader);
            let pause = if is_wanted && leader.is_none() { PROBE_INTERVALS.1 } else { PROBE_INTERVALS.0 };
            if let Ok(Err(_)) = tokio::time::timeout(pause, views.changed()).await {
                return std::future::pending().await;
            }
        }
    }

    async fn find_consul_leader(&self) -> Option<SocketAddr> {
        let leads = |server: SocketAddr| async move {
            (self.leader_known_to(server).await? == server.to_string()).then_some(server)
        };
        let pool = self.pool();
        let mut answers: FuturesUnordered<_> = pool.consul.iter().map(|server| leads(server.address)).collect();
        while let Some(answer) = answers.next().await {
            if answer.is_some() {
                return answer;
            }
        }
        None
    }
}
