//! Replication status: the last data seen in the primary datacenter, and whether the local data matches it.
//!
//! Invariants: a table is reported as in sync only if the local and source digests are equal and the last attempt
//! succeeded.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use server::wall_clock;
use state::State;
use state::acl::replication::Table;
use tokio::time::Instant;
use wire::duration::GoDuration;
use wire::time::GoTime;

use super::listing::Listing;
use crate::Error;

/// The status of one table in `/v1/acl/replication`. Curule extension.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TableStatus {
    pub name: String,
    pub in_sync: bool,
    /// The index in the primary datacenter up to which it was copied.
    pub source_index: u64,
    /// The source and local digests are equal if the tables are.
    pub source_digest: String,
    pub digest: String,
    /// The time since the table was last in sync; zero if it is in sync now.
    pub lag: GoDuration,
    pub last_error: String,
}

/// The progress of each table. Kept by the leader.
#[derive(Debug, Default)]
pub(crate) struct Replicated(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    is_running: bool,
    primary: String,
    tables: BTreeMap<Table, Progress>,
    last_success: Option<GoTime>,
    last_error: Option<(GoTime, String)>,
}

#[derive(Debug, Clone)]
struct Progress {
    source_index: u64,
    source_digest: String,
    /// When the tables were last the same.
    equal_at: Instant,
    error: Option<String>,
}

/// The combined status of all tables.
pub(crate) struct Summary {
    pub is_running: bool,
    pub primary: String,
    pub tables: Vec<(Table, TableStatus)>,
    pub last_success: Option<GoTime>,
    pub last_error: Option<(GoTime, String)>,
}

impl Replicated {
    pub(super) fn start(&self, primary: &str, tables: &[Table]) {
        let fresh = Progress { source_index: 0, source_digest: String::new(), equal_at: Instant::now(), error: None };
        let tables = tables.iter().map(|table| (*table, fresh.clone())).collect();
        *self.0.lock() = Inner { is_running: true, primary: primary.to_owned(), tables, ..Inner::default() };
    }

    pub(crate) fn stop(&self) {
        self.0.lock().is_running = false;
    }

    /// Records that a table was synced with this listing.
    pub(super) fn copied(&self, table: Table, there: &Listing, now: Instant) {
        let mut inner = self.0.lock();
        inner.last_success = Some(wall_clock());
        if let Some(progress) = inner.tables.get_mut(&table) {
            *progress = Progress {
                source_index: there.index.0,
                source_digest: there.rows.digest(),
                equal_at: now,
                error: None,
            };
        }
    }

    pub(super) fn failed(&self, table: Table, error: &Error) {
        let mut inner = self.0.lock();
        inner.last_error = Some((wall_clock(), format!("{}: {error}", table.name())));
        if let Some(progress) = inner.tables.get_mut(&table) {
            progress.error = Some(error.to_string());
        }
    }

    /// Compares the local state with the last listings from the primary.
    pub(crate) fn summary(&self, state: &State, now: Instant) -> Summary {
        let mut inner = self.0.lock();
        let mut tables = Vec::new();
        for (table, progress) in &mut inner.tables {
            let digest = table.rows(state).digest();
            let in_sync = progress.error.is_none() && digest == progress.source_digest;
            if in_sync {
                progress.equal_at = now;
            }
            let status = TableStatus {
                name: table.name().to_owned(),
                in_sync,
                source_index: progress.source_index,
                source_digest: progress.source_digest.clone(),
                digest,
                lag: GoDuration::from(now.duration_since(progress.equal_at)),
                last_error: progress.error.clone().unwrap_or_default(),
            };
            tables.push((*table, status));
        }
        Summary {
            is_running: inner.is_running,
            primary: inner.primary.clone(),
            tables,
            last_success: inner.last_success,
            last_error: inner.last_error.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use state::acl::{AclCommand, Policy, PolicyBatchSet};
    use state::{Command, Index, State};
    use tokio::time::Instant;

    use super::{Listing, Replicated, Table};
    use crate::Error;

    #[test]
    fn only_equal_tables_are_reported_in_sync() {
        let (status, now) = (Replicated::default(), Instant::now());
        status.start("dc1", &[Table::Policies]);
        let mut state = State::default();
        let told = |state: &State, after: u64| {
            let summary = status.summary(state, now + Duration::from_secs(after));
            let (_, table) = summary.tables.into_iter().next().unwrap();
            (table.in_sync, table.lag.to_string(), table.last_error)
        };
        assert!(!told(&state, 0).0, "nothing was copied yet");
        status.copied(Table::Policies, &Listing { rows: state.policy_rows(), ..Listing::default() }, now);
        assert_eq!(told(&state, 1), (true, "0s".into(), String::new()));
        // The local table changes outside of replication, for example by a restore.
        let policy = Policy { id: "a".into(), name: "a".into(), ..Policy::default() };
        let batch = PolicyBatchSet { policies: vec![policy] };
        state.apply(Index(1), Command::Acl(AclCommand::PolicySet(batch)));
        assert_eq!(told(&state, 6), (false, "5s".into(), String::new()));
        status.failed(Table::Policies, &Error::NoPath);
        assert_eq!(told(&State::default(), 9), (false, "8s".into(), "No path to datacenter".into()));
    }
}
