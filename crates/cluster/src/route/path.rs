//! The servers that a call chooses from: this server and its leader, those of a client agent, or another datacenter.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::call::Request;
use super::handle::Role;
use super::router::{Loss, Router, View};
use super::servers::{Datacenter, Vetting};
use crate::rpc::RpcClient;
use crate::{Error, LocalServer, Route, Servers};

/// A server has just answered the call, so it does not need long.
const LOSS_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) enum Path<'a> {
    Server(&'a LocalServer),
    Client(&'a Servers),
    Datacenter(Arc<Datacenter>),
}

impl Route {
    /// The servers for this request, and the token that they get.
    pub(super) fn path(&self, request: Request<'_>) -> Result<(Path<'_>, Arc<dyn Authorizer>), Error> {
        let may = Arc::clone(request.may);
        if let Some(server) = self.relay_for(request.spec) {
            // Any Consul server passes a request on to the datacenter that owns it.
            let is_local = self.server().is_some() && server.owner_of(request.spec).is_none();
            let servers = server.relay_servers(self.caller, is_local && request.spec.needs_leader(request.mode));
            return Ok((servers.map_or(Path::Server(server), Path::Client), may));
        }
        let (server, datacenter, may) = match &self.role {
            Role::Client { servers, .. } => return Ok((Path::Client(servers), may)),
            Role::Server(server) => match server.owner_of(request.spec) {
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

    /// The client for an attempt at this server, and what that attempt must wait for.
    pub(super) fn client(&self, route: &Route, address: SocketAddr) -> (RpcClient, Option<Vetting>) {
        let mut client = route.client.clone();
        let vetting = match self {
            Path::Datacenter(datacenter) => return (datacenter.client.clone(), None),
            Path::Client(servers) => servers.vetter().guard(&mut client, address, || servers.expected()),
            Path::Server(server) if server.relays() => None,
            Path::Server(server) => server.parts.vetter.guard(&mut client, address, || server.expected()),
        };
        (client, vetting)
    }

    /// Whether a call that has found no leader waits longer. If a server's port is closed, that has no use.
    pub(super) async fn may_hold_longer(&self, client: &RpcClient, router: &mut Router, began: Instant) -> bool {
        let (servers, pings, client) = match self {
            Path::Server(server) if matches!(server.view(), View::Server { has_left: false, .. }) => {
                (Vec::from_iter(server.expected().servers), &server.parts.pings, server.client())
            }
            Path::Client(servers) => (servers.addresses(|_| true), servers.pings(), client),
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

        let probes = servers.into_iter().map(|other| pings.refuses_connections(client, other));
        !join_all(probes).await.contains(&true)
    }

    /// A server goes on as soon as it learns of a leader.
    pub(super) async fn wait(&self, pause: Duration) {
        let Path::Server(server) = self else { return sleep(pause).await };
        let hearsay = &server.parts.hearsay;
        if server.leader().is_none() && server.stage().is_none() {
            hearsay.ask(server.client(), &server.config().address, || server.expected());
        }

        let before = server.view();
        let has_changed = || server.view() != before;
        tokio::select! {
            () = until(server.position(), has_changed) => {}
            () = until(hearsay.changes(), has_changed) => {}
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
pub(super) async fn until<T>(mut changes: watch::Receiver<T>, condition: impl Fn() -> bool) {
    while !condition() && changes.changed().await.is_ok() {}
}
