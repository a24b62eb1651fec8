//! A server's part in a live migration: storing the bridge's steps, and telling the others what has changed.
//!
//! Not here: what the steps mean (`replica::migration`), and the bridge itself (`cluster::features::migration`).

use std::sync::atomic::Ordering;

use replica::migration::{Stage, Step};
use state::Outcome;
use tokio::sync::watch;

use crate::{Error, Server, now};

impl Server {
    /// `None` unless a migration is awaited or under way.
    #[must_use]
    pub fn stage(&self) -> Option<Stage> {
        self.shared.position.borrow().stage
    }

    /// Whether requests go to Consul's servers.
    #[must_use]
    pub fn relays(&self) -> bool {
        self.shared.relays.load(Ordering::Acquire)
    }

    /// Changes whenever a state with a migration is published.
    #[must_use]
    pub fn journal_changes(&self) -> watch::Receiver<()> {
        self.shared.journal_changes.subscribe()
    }

    /// Fails unless this server leads Curule's servers. If it succeeds, the published state was current at some moment
    /// during this call.
    pub async fn confirm_journal(&self) -> Result<(), Error> {
        let leads = self.shared.position.borrow().leads_raft();
        if leads && self.shared.lease.holds(now()) { Ok(()) } else { self.confirm_raft().await }
    }

    pub async fn store_step(&self, step: &Step) -> Result<(), Error> {
        match self.append(step.encode()).await? {
            Outcome::Failed(error) => Err(Error::Refused(error)),
            _ => Ok(()),
        }
    }

    /// Stores a snapshot of Consul's leader on all servers.
    pub async fn store_consul_archive(&self, archive: &[u8]) -> Result<(), Error> {
        self.restore_through_the_log(archive).await
    }
}
