//! Compares a snapshot of a Consul server with Curule's state at the same index.
//!
//! That index is known only once the snapshot has arrived. So an earlier state is kept, with the entries after it.

use std::sync::Arc;
use std::time::Duration;

use acl::Secret;
use bridge::Entry;
use bytes::Bytes;
use replica::consul_log::Comparison;
use replica::migration;
use state::{Level, State};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::{ConsulServer, Migration, refused};
use crate::Error;

/// A Consul server may need this long to apply what Curule has applied.
const HEAD_START: Duration = Duration::from_millis(500);
const COLLECT_INTERVAL: Duration = Duration::from_millis(50);
const COLLECTED_BYTES_MAX: usize = 1 << 30;
const TIMEOUT: Duration = Duration::from_secs(600);
const ATTEMPTS: usize = 3;

/// The result of a comparison.
#[derive(Debug, Clone)]
pub(super) struct Compared {
    pub index: u64,
    pub at: Instant,
    pub comparison: Comparison,
    /// The kinds of records and the fields that Curule does not read.
    pub unsupported: Vec<String>,
    /// Blockers that are too costly to find for each status.
    pub obstacles: Vec<String>,
}

/// A state, and the committed entries after it.
struct Trail {
    start: Arc<State>,
    entries: Vec<Entry>,
    bytes: usize,
}

impl Trail {
    fn end(&self) -> u64 {
        self.entries.last().map_or(self.start.applied().0, |entry| entry.index)
    }

    fn extend(&mut self, migration: &Migration) -> Result<(), Error> {
        let (journal, end) = (migration.journal()?, self.end());
        if journal.term_at(end).is_none() || self.bytes > COLLECTED_BYTES_MAX {
            return Err(refused("the state has changed too fast"));
        }
        for entry in journal.entries_after(end).take_while(|entry| entry.index <= journal.commit().index) {
            self.bytes += entry.bytes();
            self.entries.push(entry.clone());
        }
        Ok(())
    }

    /// `None` if the trail begins with a later state.
    fn state_at(self, index: u64) -> Option<State> {
        let (start, journal) = (self.start.applied().0, &self.start.migration()?.journal);
        let mut skipped = journal.entries_after(index).take_while(|entry| entry.index <= start);
        if index < start && (journal.term_at(index).is_none() || skipped.any(|entry| entry.kind == Entry::COMMAND)) {
            return None;
        }
        let mut state = State::clone(&self.start);
        let wanted = self.entries.iter().take_while(|entry| entry.index <= index);
        wanted.for_each(|entry| migration::replay(&mut state, entry.clone()));
        Some(state)
    }
}

impl Migration {
    /// Keeps the result for the status. Also returns Consul's archive.
    pub(super) async fn compare_records(
        &self,
        server: &ConsulServer,
        token: &Secret,
    ) -> Result<(Compared, Bytes), Error> {
        let mut result = Err(Error::TimedOut);
        for _ in 0..ATTEMPTS {
            result = timeout(TIMEOUT, self.compare_once(server, token)).await.map_err(|_| Error::TimedOut)?;
            if result.is_ok() {
                break;
            }
        }
        let (mut compared, archive) =
            result.map_err(|error| refused(format!("failed to compare the records with {}: {error}", server.name)))?;
        if self.server.relays() {
            compared.obstacles = self.find_obstacles(server, token).await?;
        }
        let differing = compared.comparison.differing;
        if differing > 0 {
            tracing::error!(target: "agent.server.migration", server = server.name, differing, "records differ from Consul's");
        }
        let mut records = self.records.lock();
        // While Consul leads, only the comparison with its current leader counts.
        records.retain(|_, _| !self.server.relays());
        records.insert(server.name.clone(), compared.clone());
        Ok((compared, archive))
    }

    async fn compare_once(&self, server: &ConsulServer, token: &Secret) -> Result<(Compared, Bytes), Error> {
        let mut trail = Trail { start: self.server.state(), entries: Vec::new(), bytes: 0 };
        let mut fetching = std::pin::pin!(async {
            sleep(HEAD_START).await;
            let archive = self.remote(server.address, token).whole_archive().await?;
            let reading =
                spawn_blocking(move || migration::read_archive(&archive, Level::LATEST).map(|read| (read, archive)));
            reading.await.map_err(Error::other)?.map_err(refused)
        });
        let ((meta, replay), archive) = loop {
            trail.extend(self)?;
            if let Ok(fetched) = timeout(COLLECT_INTERVAL, &mut fetching).await {
                break fetched?;
            }
        };
        while trail.end() < meta.index {
            sleep(COLLECT_INTERVAL).await;
            trail.extend(self)?;
        }
        let unsupported = replay.passed_over().keys().cloned().collect();
        let version = server.version;
        let compare = move || Some(Comparison::of(&trail.state_at(meta.index)?, &replay.into_unconverted().0, version));
        let comparison = spawn_blocking(compare).await.map_err(Error::other)?;
        let comparison = comparison.ok_or_else(|| refused("the server lags behind"))?;
        Ok((
            Compared { index: meta.index, at: Instant::now(), comparison, unsupported, obstacles: Vec::new() },
            archive,
        ))
    }
}
