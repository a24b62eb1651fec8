//! The servers that a call chooses from: this server and its leader, those of a client agent, or another datacenter.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use net::rpc::Pool;
use server::ClusterView;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::call::Request;
use super::handle::Role;
use super::router::{Loss, Router, View};
use super::servers::{Datacenter, Detector, Verdict, Vetting, Waiting};
use crate::rpc::{PING, RpcClient};
use crate::{Error, LocalServer, Route, Servers};

/// A server has just answered the call, so it does not need long.
const LOSS_TIMEOUT: Duration = Duration::from_millis(500);
const REFUSAL_WAIT: Duration = Duration::from_millis(100);

pub(super) enum Path<'a> {
    Server(&'a LocalServer),
    Client(&'a Servers),
    Datacenter(Arc<Datacenter>),
}

/// All that can change the verdict about an attempt.
pub(super) struct Changes {
    detector: watch::Receiver<Detector>,
    leader: Option<LeaderChanges>,
}

/// Those of Raft's leader, and of Consul's during a migration.
type LeaderChanges = (watch::Receiver<Arc<ClusterView>>, watch::Receiver<Option<SocketAddr>>);

impl Changes {
    pub(super) async fn next(&mut self) {
        // The path keeps the detector's sender alive.
        let Some((own, relayed)) = &mut self.leader else { return drop(self.detector.changed().await) };
        tokio::select! {
            _ = self.detector.changed() => {}
            Ok(()) = own.changed() => {}
            Ok(()) = relayed.changed() => {}
        }
    }
}

impl Route {
    /// The servers for this request, and the token that they get. A write with an identity is `named_for` a datacenter.
    pub(super) fn path(
        &self,
        request: Request<'_>,
        named_for: Option<&str>,
    ) -> Result<(Path<'_>, Arc<dyn Authorizer>), Error> {
        let may = Arc::clone(request.may);
        if let Some(server) = self.relay_for(request.spec) {
            if named_for.is_some() {
                return Err(Error::OutdatedIdentity);
            }

            // Any Consul server passes a request on to the datacenter that owns it.
            let is_local = self.server().is_some() && server.owner_of(request.spec).is_none();
            let servers = server.relay_servers(self.caller, is_local && request.spec.needs_leader(request.mode));
            return Ok((servers.map_or(Path::Server(server), Path::Client), may));
        }
        let (server, datacenter, may) = match &self.role {
            Role::Client { servers, .. } => return Ok((Path::Client(servers), may)),
            Role::Server(server) => match server.executor_of(request.spec, named_for)? {
                None => return Ok((Path::Server(server), may)),
                Some(primary) => (server, primary, server.forwarded(may.secret())),
            },
            Role::OtherDatacenter(server) => (server, self.datacenter(), may),
        };
        Ok((Path::Datacenter(server.datacenters().get(datacenter).ok_or(Error::NoPath)?), may))
    }
}

impl Path<'_> {
    pub(super) fn view<T>(&self, look: impl FnOnce(View<'_>) -> T) -> T {
        match self {
            Path::Server(server) => look(server.view()),
            Path::Client(servers) => servers.with(|servers| look(View::Client(servers))),
            Path::Datacenter(datacenter) => datacenter.servers.with(|servers| look(View::Datacenter(servers))),
        }
    }

    pub(super) fn servers(&self) -> &Servers {
        match self {
            Path::Server(server) => &server.parts.peers,
            Path::Client(servers) => servers,
            Path::Datacenter(datacenter) => &datacenter.servers,
        }
    }

    pub(super) fn pool<'a>(&'a self, route: &'a Route) -> &'a Pool {
        if let Path::Datacenter(datacenter) = self { &datacenter.client.pool } else { &route.client.pool }
    }

    pub(super) fn changes(&self) -> Changes {
        let leader = match self {
            Path::Server(server) => Some((server.position(), server.relay_leader_changes())),
            Path::Client(_) | Path::Datacenter(_) => None,
        };
        Changes { detector: self.servers().changes(), leader }
    }

    pub(super) fn verdict(&self, waiting: &Waiting, router: &Router) -> Verdict {
        // The view of a server takes the detector's lock too.
        let own_view = if let Path::Server(server) = self { Some(server.view()) } else { None };
        let detector = self.servers().detector();
        let of_list = if matches!(self, Path::Client(_)) { View::Client } else { View::Datacenter };

        waiting.verdict(router, own_view.unwrap_or(of_list(detector.servers())), &detector, self.servers().now())
    }

    /// The client for an attempt at this server, and what that attempt must wait for.
    pub(super) fn client(&self, route: &Route, address: SocketAddr) -> (RpcClient, Option<Vetting>) {
        let mut client = route.client.clone();
        let vetting = match self {
            Path::Datacenter(datacenter) => return (datacenter.client.clone(), None),
            Path::Client(servers) => servers.vetter().guard(&mut client, address, || servers.expected()),
            Path::Server(server) if server.relays() => None,
            Path::Server(server) => server.parts.peers.vetter().guard(&mut client, address, || server.expected()),
        };
        (client, vetting)
    }

    /// Whether a call that has found no leader waits longer. If a server's port is closed, that has no use.
    pub(super) async fn may_hold_longer(&self, client: &RpcClient, router: &mut Router, began: Instant) -> bool {
        let (servers, client) = match self {
            Path::Server(server) if matches!(server.view(), View::Server { has_left: false, .. }) => {
                (Vec::from_iter(server.expected().servers), server.client())
            }
            Path::Client(servers) => (servers.addresses(|_| true), client),
            Path::Server(_) | Path::Datacenter(_) => return false,
        };
        if servers.len() < 2 || !router.may_extend() {
            return false;
        }

        let loss = match self {
            Path::Server(server) => Some(Loss { ago: server.last_contact(), was_leader: server.led_last() }),
            _ => loss_at_any(client, &servers, router.plan().hold / 2).await,
        };
        if !loss.is_some_and(|loss| router.extend(loss, began.elapsed())) {
            return false;
        }

        let ping = |other| timeout(REFUSAL_WAIT, client.probe(other, &PING, LOSS_TIMEOUT));
        !join_all(servers.into_iter().map(ping)).await.contains(&Ok(None))
    }

    /// A server goes on as soon as it learns of a leader.
    pub(super) async fn wait(&self, pause: Duration) {
        let Path::Server(server) = self else { return sleep(pause).await };
        let peers = &server.parts.peers;
        if server.leader().is_none() && server.list_peers() {
            peers.tell(Detector::seek_leader);
        }

        let before = server.view();
        let has_changed = || server.view() != before;
        tokio::select! {
            () = until(server.position(), has_changed) => {}
            () = until(peers.changes(), has_changed) => {}
            () = sleep(pause) => {}
        }
    }
}

/// The first answer of a server that has lacked a leader for `at_least`. One that has a leader may be in another cluster.
async fn loss_at_any(client: &RpcClient, servers: &[SocketAddr], at_least: Duration) -> Option<Loss> {
    let asked: FuturesUnordered<_> =
        servers.iter().map(|server| client.last_contact_of(*server, LOSS_TIMEOUT)).collect();
    let ago = asked.filter_map(|ago| std::future::ready(ago.filter(|ago| *ago >= at_least))).next().await?;
    Some(Loss { ago, was_leader: false })
}

/// Returns when a condition is true. It is checked again after each of the `changes`.
async fn until<T>(mut changes: watch::Receiver<T>, condition: impl Fn() -> bool) {
    while !condition() && changes.changed().await.is_ok() {}
}
