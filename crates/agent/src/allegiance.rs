//! Saves the cluster and the side that a client agent follows, and announces the cluster's ID.
//!
//! Invariants: the choice of servers never waits for the disk.
//!
//! Not here: the rules (`gossip::serf::identity`).

#![expect(clippy::disallowed_methods, reason = "runs in the lane of the data directory")]

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use gossip::serf::identity::Allegiance;
use net::blocking::DATA_DIRECTORY;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::Agent;
use crate::persist::write_private;

const FILE: &str = "serf/cluster.json";
const SAVE_RETRY: Duration = Duration::from_secs(10);
/// All agents learn a new ID at once. They spread their announcements, so that the pool gets about 20 a second.
const SPREAD_PER_MEMBER: Duration = Duration::from_millis(50);

/// What a client agent follows now.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Followed {
    pub allegiance: Allegiance,
    /// The size of the pool before this change. An agent that has just joined was alone, and announces the ID at once.
    pub members_before: usize,
}

impl Agent {
    /// A missing or damaged file counts as no memory.
    pub(crate) async fn load_allegiance(&self) -> Allegiance {
        let Some(path) = self.allegiance_file() else { return Allegiance::default() };
        let file = DATA_DIRECTORY.run(move || std::fs::read(path)).await;

        file.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(target: "agent", file = FILE, %error, "failed to read the ID of the cluster");
            }
            Allegiance::default()
        })
    }

    pub(crate) async fn keep_allegiance_saved(&self, mut followed: watch::Receiver<Followed>) {
        while followed.changed().await.is_ok() {
            let Some(path) = self.allegiance_file() else { continue };
            let file = serde_json::to_vec(&followed.borrow_and_update().allegiance).expect("numbers are serializable");

            if let Err(error) = DATA_DIRECTORY.run(move || write_private(&path, &file)).await {
                tracing::warn!(target: "agent", file = FILE, %error, "failed to save the ID of the cluster");
                sleep(SAVE_RETRY).await;
                followed.mark_changed();
            }
        }
    }

    pub(crate) async fn keep_cluster_announced(&self, mut followed: watch::Receiver<Followed>) {
        while followed.changed().await.is_ok() {
            let others = followed.borrow().members_before.saturating_sub(1);
            sleep(SPREAD_PER_MEMBER.mul_f64(others as f64 * rand::random::<f64>())).await;

            let cluster = followed.borrow_and_update().allegiance.cluster;
            self.gossip_cluster(cluster).await;
        }
    }

    fn allegiance_file(&self) -> Option<PathBuf> {
        Some(self.settings().data_dir.as_ref()?.join(FILE))
    }
}
