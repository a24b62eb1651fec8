//! Lets a restarted client agent find the gossip pool although its `retry_join` names only servers that are down.
//!
//! Invariants: it joins only the pool that the same `retry_join` has led to before.

#![expect(clippy::disallowed_methods, reason = "runs in the lane of the data directory")]

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::select_ok;
use gossip::serf::consul;
use gossip::serf::member::MemberStatus;
use net::blocking::DATA_DIRECTORY;
use rand::seq::SliceRandom as _;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::time::sleep;

use crate::Agent;
use crate::node::persist::write_private;

const FILE: &str = "peers.json";
const PEERS_MAX: usize = 16;
/// This many are tried at once, since some may be down.
const JOINS_MAX: usize = 3;
/// `retry_join` gets this much time first.
const HEAD_START: Duration = Duration::from_millis(500);
const INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default, Serialize, Deserialize)]
struct Saved {
    /// A hash, because the addresses may have the credentials of a cloud.
    retry_join: [u8; 32],
    peers: Vec<SocketAddr>,
}

impl Agent {
    pub(super) async fn keep_peers(&self, retry_join: &[String]) {
        let Some(path) = self.outage_file(FILE).filter(|_| !retry_join.is_empty()) else { return };
        let (read_path, retry_join) = (path.clone(), <[u8; 32]>::from(Sha256::digest(retry_join.join("\n"))));
        let file = DATA_DIRECTORY.run(move || std::fs::read(read_path)).await.unwrap_or_default();
        let saved = serde_json::from_slice::<Saved>(&file).ok().filter(|saved| saved.retry_join == retry_join);
        let mut saved = saved.unwrap_or(Saved { retry_join, peers: Vec::new() });
        sleep(HEAD_START).await;
        self.join_any(saved.peers.clone()).await;
        loop {
            let mut alive = self.other_clients();
            let left = saved.peers.iter().filter(|peer| alive.contains(peer)).count();
            // An agent that has lost its peers keeps the old ones.
            if left < alive.len() && left <= PEERS_MAX / 2 {
                saved.peers = alive.partial_shuffle(&mut rand::rng(), PEERS_MAX).0.to_vec();
                let (path, file) = (path.clone(), serde_json::to_vec(&saved).expect("addresses are serializable"));
                if let Err(error) = DATA_DIRECTORY.run(move || write_private(&path, &file)).await {
                    tracing::debug!(target: "agent.offline", %error, "failed to save the addresses of other agents");
                }
            }
            sleep(INTERVAL).await;
        }
    }

    /// Returns when this agent is no longer alone.
    async fn join_any(&self, mut peers: Vec<SocketAddr>) {
        while !peers.is_empty() && self.lan_view().is_some_and(|members| members.len() < 2) {
            let chosen = peers.partial_shuffle(&mut rand::rng(), JOINS_MAX).0.to_vec();
            let join = |peer: &SocketAddr| {
                let address = [peer.to_string()];
                Box::pin(async move { self.join(&address, false).await })
            };
            if select_ok(chosen.iter().map(join)).await.is_ok() {
                return tracing::info!(target: "agent.offline", "joined through an agent from before the restart");
            }
            sleep(INTERVAL).await;
        }
    }

    fn other_clients(&self) -> Vec<SocketAddr> {
        let (members, own) = (self.lan_view().unwrap_or_default(), &self.settings().node_name);
        let alive = members.iter().filter(|member| member.status == MemberStatus::Alive && member.name != *own);
        alive.filter(|member| consul::any_server(member).is_none()).map(|member| member.address).collect()
    }
}
