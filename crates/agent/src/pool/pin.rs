//! Saves the history and the servers that a client agent uses, and announces that history.
//!
//! Invariants: the choice of servers never waits for the disk.
//!
//! Not here: the rules (`cluster::route::servers`).

#![expect(clippy::disallowed_methods, reason = "runs in the lane of the data directory")]

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::route::servers::{Pin, Source};
use gossip::serf::identity::{Identity, Side};
use net::blocking::DATA_DIRECTORY;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::Agent;
use crate::node::persist::write_private;

const FILE: &str = "serf/cluster.json";
const SAVE_RETRY: Duration = Duration::from_secs(10);
/// All agents learn a new ID at once. They spread their announcements, so that the pool gets about 20 a second.
const SPREAD_PER_MEMBER: Duration = Duration::from_millis(50);

/// What a client agent follows now.
#[derive(Debug)]
pub(crate) struct Followed {
    pub saved: Saved,
    /// The size of the pool before this change. An agent that has just joined was alone, and announces the ID at once.
    pub members_before: usize,
}

impl Followed {
    /// Returns whether anything has changed. Without live servers, the last ones stay.
    pub(crate) fn update(&mut self, pin: Pin, servers: Vec<SocketAddr>, members_before: usize) -> bool {
        if announcement(pin) != announcement(self.saved.pin) {
            self.members_before = members_before;
        }
        let has_new_pin = std::mem::replace(&mut self.saved.pin, pin) != pin;

        let has_new_servers = !servers.is_empty() && servers != self.saved.servers;
        if has_new_servers {
            self.saved.servers = servers;
        }
        has_new_pin || has_new_servers
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Saved {
    #[serde(flatten)]
    pub pin: Pin,
    /// The gossip addresses of the servers that were alive last.
    #[serde(default)]
    pub servers: Vec<SocketAddr>,
}

impl Agent {
    /// A missing or damaged file counts as no memory.
    pub(crate) async fn load_pin(&self) -> Saved {
        let Some(path) = self.pin_file() else { return Saved::default() };
        let file = DATA_DIRECTORY.run(move || std::fs::read(path)).await;

        file.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(target: "agent", file = FILE, %error, "failed to read the ID of the cluster");
            }
            Saved::default()
        })
    }

    pub(crate) async fn keep_pin_saved(&self, mut followed: watch::Receiver<Followed>) {
        while followed.changed().await.is_ok() {
            let Some(path) = self.pin_file() else { continue };
            let file = serde_json::to_vec(&followed.borrow_and_update().saved).expect("addresses are serializable");

            if let Err(error) = DATA_DIRECTORY.run(move || write_private(&path, &file)).await {
                tracing::warn!(target: "agent", file = FILE, %error, "failed to save the ID of the cluster");
                sleep(SAVE_RETRY).await;
                followed.mark_changed();
            }
        }
    }

    pub(crate) async fn keep_pin_announced(&self, mut followed: watch::Receiver<Followed>) {
        let mut announced = announcement(self.saved_pin());
        while followed.wait_for(|followed| announcement(followed.saved.pin) != announced).await.is_ok() {
            let others = followed.borrow().members_before.saturating_sub(1);
            sleep(SPREAD_PER_MEMBER.mul_f64(others as f64 * rand::random::<f64>())).await;

            announced = announcement(followed.borrow().saved.pin);
            self.gossip_identity(announced).await;
        }
    }

    /// How this agent has come to the server with this gossip address.
    pub(crate) fn source_of(&self, server: SocketAddr) -> Source {
        match self.shared.pools.get() {
            Some(pools) if pools.last_servers.contains(&server) => Source::LastUsed,
            Some(pools) if pools.awaits_retry_join.load(Ordering::Relaxed) => Source::Gossip,
            _ => Source::Configuration,
        }
    }

    pub(super) fn note_retry_join(&self) {
        if let Some(pools) = self.shared.pools.get() {
            pools.awaits_retry_join.store(false, Ordering::Relaxed);
        }
        self.shared.servers_changed.notify_one();
    }

    fn pin_file(&self) -> Option<PathBuf> {
        Some(self.settings().data_dir.as_ref()?.join(FILE))
    }
}

/// An empty server gets no announcement: its cluster is not real yet.
pub(super) fn announcement(Pin { cluster, history, .. }: Pin) -> Identity {
    Identity { cluster, side: cluster.and(history).map_or(Side::Unknown, Side::Of) }
}
