//! Moves a client agent's watches away from a server that is cut off from its leader. Such a server holds their queries,
//! and sees no change.
//!
//! Invariants: the watches share one probe, which ends with the last of them. The probe restarts their queries only at a
//! server that names a leader.
//!
//! If servers without a leader ended their stale queries instead, they would answer all of them during an election.
//!
//! Only the watches for gRPC clients use it. An agent with idle proxies sends no probes.

use std::convert::Infallible;
use std::time::Duration;

use cluster::{Cluster, Servers};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The pause between two probes, and the time that a server has to answer one.
const INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Contact {
    /// The lock keeps two subscribers from starting a probe each.
    moves: Mutex<watch::Sender<()>>,
}

impl Contact {
    /// The receiver changes when a watch should send its query again. `None` at a server, which reads its own state.
    pub(crate) fn subscribe(&self, cluster: &Cluster) -> Option<watch::Receiver<()>> {
        let servers = cluster.servers()?.clone();
        let mut moves = self.moves.lock();

        // If there is another receiver after this step, the probe cannot have ended.
        let shared = moves.subscribe();
        if moves.receiver_count() > 1 {
            return Some(shared);
        }

        let (sender, first) = watch::channel(());
        moves.clone_from(&sender);
        let cluster = cluster.clone().admitted();
        tokio::spawn(async move {
            tokio::select! {
                never = probe(&cluster, &servers, &sender) => match never {},
                () = sender.closed() => {}
            }
        });
        Some(first)
    }
}

async fn probe(cluster: &Cluster, servers: &Servers, moves: &watch::Sender<()>) -> Infallible {
    let mut watched_at = servers.pick();
    loop {
        sleep(INTERVAL).await;
        // The agent probes all servers itself during an outage.
        if cluster.is_in_outage() {
            continue;
        }

        let asked = servers.pick();
        let Ok(Ok(leader)) = timeout(INTERVAL, cluster.leader_address()).await else { continue };
        if leader.is_empty() {
            // This moves all running reads, if there is a better server.
            servers.doubt_leader();
        } else if asked != watched_at {
            // A query that stayed at the former server would wait where no probe looks.
            moves.send_replace(());
            watched_at = asked;
        }
    }
}
