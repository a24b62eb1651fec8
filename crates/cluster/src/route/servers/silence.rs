//! Moves an urgent call away from a server that gossips, but is silent on its RPC port.
//!
//! Invariants: a call leaves its server only if that answers no ping while another one does.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::Servers;
use crate::route::router::KnownServer;
use crate::rpc::{self, RpcClient};

/// How long a call may take before the servers are pinged. The pause doubles with each further round.
const PATIENCE: Duration = Duration::from_millis(400);
const PING_TIMEOUT: Duration = Duration::from_millis(600);
/// On a slow link, a large call delays the pings of its own connection. It must not move for ever.
const MOVE_INTERVAL_MIN: Duration = Duration::from_secs(30);

/// What the calls of one agent share.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// No round of pings begins earlier.
    next: Option<Instant>,
    /// The servers that the last round has given up, and when.
    left: Option<(Vec<SocketAddr>, Instant)>,
}

impl Servers {
    /// Returns when a call that begins now should leave this server.
    pub(crate) async fn until_silent(&self, client: &RpcClient, address: SocketAddr) {
        let began = Instant::now();
        let mut pause = PATIENCE;
        loop {
            sleep(pause).await;
            pause = (2 * pause).min(MOVE_INTERVAL_MIN);

            let mut rounds = self.0.silence.lock().await;
            if rounds.next.is_none_or(|next| next <= Instant::now()) {
                self.ping_all(client, address, &mut rounds).await;
            }
            if rounds.left.as_ref().is_some_and(|(servers, at)| *at > began && servers.contains(&address)) {
                return;
            }
        }
    }

    async fn ping_all(&self, client: &RpcClient, doubted: SocketAddr, rounds: &mut Rounds) {
        let is_silent = async |server| client.probe(server, &rpc::PING, PING_TIMEOUT).await.is_none();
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
        *rounds = Rounds { next: Some(Instant::now() + MOVE_INTERVAL_MIN), left: Some((left, Instant::now())) };
    }
}
