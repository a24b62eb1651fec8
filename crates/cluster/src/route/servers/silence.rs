//! Moves calls away from a server that gossips, but is silent on its RPC port. Urgent calls move sooner, and also if their
//! server cannot reach the leader.
//!
//! Invariants: a call leaves its server only if that fails a probe which another one passes.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::time::{Instant, sleep};

use super::Servers;
use crate::route::endpoint::Endpoint as _;
use crate::route::index::LeaderIndex;
use crate::route::router::KnownServer;
use crate::rpc::{self, RpcClient};

/// How long a call may take before the servers are pinged. The pause doubles with each further round.
const PATIENCE: Duration = Duration::from_millis(400);
const PING_TIMEOUT: Duration = Duration::from_millis(600);
/// After this time, the probe is a call that the server must pass on to the leader.
const FORWARDING_PATIENCE: Duration = Duration::from_secs(1);
/// On a slow link, a large call delays the pings of its own connection. It must not move for ever, so the rest after a
/// move doubles up to the maximum.
const REST_MIN: Duration = Duration::from_secs(2);
const REST_MAX: Duration = Duration::from_secs(30);

/// Any other call waits until no byte has come for this long, although `deposed.rs` has pinged the server meanwhile. So a
/// large answer on a slow link is no reason to move.
const STALL: Duration = Duration::from_secs(2);

/// What the calls of one agent share.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// No round of pings begins earlier.
    next: Option<Instant>,
    /// The servers that the last round has given up, and when.
    left: Option<(Vec<SocketAddr>, Instant)>,
    /// The pause after that move.
    rest: Duration,
}

impl Servers {
    /// Returns when a call that begins now should leave this server.
    #[inline(never)]
    pub(crate) fn until_silent<'a>(&'a self, client: &'a RpcClient, address: SocketAddr) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let began = Instant::now();
            let mut pause = PATIENCE;
            loop {
                sleep(pause).await;
                pause = (2 * pause).min(REST_MAX);

                let mut rounds = self.0.silence.lock().await;
                if rounds.next.is_none_or(|next| next <= Instant::now()) {
                    self.ping_all(client, address, began.elapsed(), &mut rounds).await;
                }
                if rounds.left.as_ref().is_some_and(|(servers, at)| *at > began && servers.contains(&address)) {
                    return;
                }
            }
        })
    }

    /// Marks the server of a waiting call as silent once it is. The router then decides whether the call may move.
    pub(super) async fn watch_for_stall(&self, client: &RpcClient, address: SocketAddr) -> Infallible {
        let is_stalled = || client.pool.silence(address).is_none_or(|silence| silence >= STALL);
        loop {
            sleep(STALL).await;
            let mut rounds = self.0.silence.lock().await;
            let mut others = self.addresses(KnownServer::is_healthy);
            let is_in_use = others.extract_if(.., |server| *server == address).count() > 0;
            if !is_in_use || !is_stalled() || rounds.next.is_some_and(|next| Instant::now() < next) {
                continue;
            }

            let pings = join_all(others.iter().map(|server| client.probe(*server, &rpc::PING, PING_TIMEOUT)));
            let has_alternative = Box::pin(pings).await.iter().any(Option::is_some);
            rounds.next = Some(Instant::now() + PATIENCE);

            if has_alternative && is_stalled() {
                tracing::info!(target: "agent", %address, "the server in use does not answer; trying another");
                self.failed(address);
                self.set_contact(address, false);
            }
        }
    }

    async fn ping_all(&self, client: &RpcClient, doubted: SocketAddr, waited: Duration, rounds: &mut Rounds) {
        // During an election, no server could pass a call on.
        let tests_forwarding = waited >= FORWARDING_PATIENCE && names_leader(client, doubted).await;
        let probe = if tests_forwarding { &LeaderIndex::SPEC } else { &rpc::PING };
        let is_silent = async |server| client.probe(server, probe, PING_TIMEOUT).await.is_none();
        let mut others = self.addresses(KnownServer::is_healthy);
        others.retain(|server| *server != doubted);

        // During an election every agent gets here. Asking its own server first saves connections to the others.
        let needs_other = !others.is_empty() && is_silent(doubted).await;
        rounds.next = Some(Instant::now() + PATIENCE);
        if !needs_other {
            return;
        }

        let silences = join_all(others.iter().map(|server| is_silent(*server))).await;
        rounds.next = Some(Instant::now() + PATIENCE);
        if !silences.contains(&false) {
            return;
        }

        tracing::info!(target: "agent", address = %doubted, "the server in use does not answer; trying another");
        let silent = others.into_iter().zip(silences).filter_map(|(server, is_silent)| is_silent.then_some(server));
        let left: Vec<_> = silent.chain([doubted]).collect();
        for server in &left {
            self.failed(*server);
            self.set_contact(*server, false);
        }

        let now = Instant::now();
        let has_moved_lately = rounds.left.as_ref().is_some_and(|(_, at)| now < *at + 3 * REST_MAX);
        let rest = if has_moved_lately { (2 * rounds.rest).min(REST_MAX) } else { REST_MIN };
        *rounds = Rounds { next: Some(now + rest), left: Some((left, now)), rest };
    }
}

async fn names_leader(client: &RpcClient, server: SocketAddr) -> bool {
    client.leader_named_by(server, PING_TIMEOUT).await.is_some_and(|leader| !leader.is_empty())
}
