//! Keeps a running call at a server that gossip has given up, while there is nowhere better to go.
//!
//! That server may only be frozen, and so may the others. A call that stays is answered when they thaw.
//!
//! Invariants: the waiting calls share each probe.

use std::future::ready;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::Servers;
use crate::rpc::{self, RpcClient};

/// It includes a new connection to a busy server.
const PING_TIMEOUT: Duration = Duration::from_secs(10);
const LISTENING_TIMEOUT: Duration = Duration::from_secs(1);
/// A result is used for this long. It is also the pause after a round in vain.
const MEMORY: Duration = Duration::from_millis(300);
/// A frozen process accepts no connection, so each probe stays in the queue of its port.
const LISTENING_MEMORY: Duration = Duration::from_secs(3);

/// The last results. Each lock is held during its probe.
#[derive(Debug, Default)]
pub(super) struct Probes {
    other: Mutex<Option<Probed>>,
    port: Mutex<Option<Probed>>,
}

#[derive(Debug, Clone, Copy)]
struct Probed {
    /// The server of the calls that have asked.
    server: SocketAddr,
    at: Instant,
    result: bool,
}

async fn shared(
    last: &Mutex<Option<Probed>>,
    server: SocketAddr,
    memory: Duration,
    probe: impl Future<Output = bool>,
) -> bool {
    let mut last = last.lock().await;
    if let Some(known) = last.filter(|known| known.server == server && known.at.elapsed() < memory) {
        return known.result;
    }

    let result = probe.await;
    last.insert(Probed { server, at: Instant::now(), result }).result
}

impl Servers {
    /// Returns when a known server other than this one has answered a ping.
    pub(crate) async fn until_other_answers(&self, client: &RpcClient, server: SocketAddr) {
        loop {
            let mut changes = self.changes();
            let others = self.addresses(|other| other.address != server);
            let pings: FuturesUnordered<_> =
                others.iter().map(|other| client.probe(*other, &rpc::PING, PING_TIMEOUT)).collect();

            let round = async {
                let any = pings.any(|answer| ready(answer.is_some()));
                let has_answer = shared(&self.0.alternative.other, server, MEMORY, any).await;
                if !has_answer {
                    sleep(MEMORY).await;
                }
                has_answer
            };
            tokio::select! {
                has_answer = round, if !others.is_empty() => if has_answer { return },
                _ = changes.changed() => {}
            }
        }
    }

    /// Returns when the port of this server takes no connection, but not before `grace` has passed.
    pub(crate) async fn until_out_of_reach(&self, client: &RpcClient, server: SocketAddr, grace: Duration) {
        sleep(grace).await;

        let is_listening = || client.pool.is_listening(server, LISTENING_TIMEOUT);
        while shared(&self.0.alternative.port, server, LISTENING_MEMORY, is_listening()).await {
            sleep(LISTENING_MEMORY).await;
        }
    }
}
