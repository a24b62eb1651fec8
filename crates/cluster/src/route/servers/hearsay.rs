//! Finds the leader for a server that gets no heartbeats, but can still call the others. A firewall in front of its
//! RPC port has that effect.
//!
//! Invariants: calls go only to a server that has just said itself that it leads, is on our side, and lists us as a peer.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::Instant;

use super::strays::{Expected, PeersQuestion, peers_of};
use crate::rpc::RpcClient;

/// While calls wait for a leader, the other servers are asked this often.
const INTERVAL: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(1);
const VALID_FOR: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Hearsay {
    asked_at: parking_lot::Mutex<Option<Instant>>,
    /// The leader, and when it has said so.
    found: watch::Sender<Option<(SocketAddr, Instant)>>,
}

impl Hearsay {
    pub(crate) fn leader(&self) -> Option<SocketAddr> {
        self.found.borrow().filter(|(_, at)| at.elapsed() < VALID_FOR).map(|(leader, _)| leader)
    }

    pub(crate) fn changes(&self) -> watch::Receiver<impl Send + Sync + use<>> {
        self.found.subscribe()
    }

    /// Asks the other servers in the background, unless another call has just done so.
    pub(crate) fn ask(&self, client: &RpcClient, own_address: &str, expected: impl FnOnce() -> Expected) {
        let mut asked_at = self.asked_at.lock();
        if asked_at.is_some_and(|at| at.elapsed() < INTERVAL) {
            return;
        }
        *asked_at = Some(Instant::now());
        drop(asked_at);

        let Expected { servers, side: side @ Some(_) } = expected() else { return };
        let others = servers.into_iter().filter(|server| server.to_string() != own_address);
        let ask = |server| if_leading(client.clone(), server, own_address.to_owned(), PeersQuestion { side });
        let mut answers: FuturesUnordered<_> = others.map(ask).collect();

        let found = self.found.clone();
        tokio::spawn(async move {
            while let Some(answer) = answers.next().await {
                if let Some(leader) = answer {
                    found.send_replace(Some((leader, Instant::now())));
                }
            }
        });
    }
}

/// Returns the server if it is our leader.
async fn if_leading(client: RpcClient, server: SocketAddr, own: String, question: PeersQuestion) -> Option<SocketAddr> {
    client.leader_named_by(server, TIMEOUT).await.filter(|leader| leader.parse() == Ok(server))?;
    let peers = peers_of(&client, server, question, TIMEOUT).await.ok()?;

    peers.contains(&own).then_some(server)
}
