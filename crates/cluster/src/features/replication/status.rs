//! Replication status: the last data seen in the primary datacenter, and whether the local data matches it.
//!
//! Invariants: a table is reported as in sync only if the local and source digests are equal, the last attempt
//! succeeded, and the next answer is not overdue.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use server::wall_clock;
use state::acl::replication::Table;
use state::{Index, State};
use tokio::time::Instant;
use wire::duration::GoDuration;
use wire::time::GoTime;

use super::listing::Listing;
use crate::Error;
use crate::features::freshness::{Freshness, Verdict};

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
    /// The age of the primary's last answer to this leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_contact: Option<GoDuration>,
    pub last_error: String,
}

/// The progress of each table. Kept by the leader.
#[derive(Debug, Default)]
pub(crate) struct Replicated {
    inner: Mutex<Inner>,
}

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
    freshness: Freshness,
    /// Why the last round has not copied everything.
    problem: Option<String>,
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
        let freshness = Freshness::new(Instant::now());
        let fresh = Progress { source_index: 0, source_digest: String::new(), freshness, problem: None };
        let tables = tables.iter().map(|table| (*table, fresh.clone())).collect();
        *self.inner.lock() = Inner { is_running: true, primary: primary.to_owned(), tables, ..Inner::default() };
    }

    pub(crate) fn stop(&self) {
        self.inner.lock().is_running = false;
    }

    /// Records a listing before it is copied. `doubt` says why it may be incomplete.
    pub(super) fn listed(&self, table: Table, there: &Listing, doubt: Option<&str>, wait: Duration, now: Instant) {
        let digest = there.rows.digest();
        if let Some(progress) = self.inner.lock().tables.get_mut(&table) {
            progress.source_digest = digest;
            progress.freshness.answered(now, wait);
            if let Some(doubt) = doubt {
                progress.freshness.failed(doubt.to_owned());
            }
        }
    }

    /// Records that the listing was copied, except for the `problem`. Returns that if the last round did not have it.
    pub(super) fn copied(
        &self,
        table: Table,
        index: Index,
        is_equal: bool,
        problem: Option<String>,
        now: Instant,
    ) -> Option<String> {
        let mut inner = self.inner.lock();
        match &problem {
            Some(problem) => inner.last_error = Some(error_of(table, problem)),
            None => inner.last_success = Some(wall_clock()),
        }
        let progress = inner.tables.get_mut(&table)?;
        if problem.is_none() {
            progress.source_index = index.0;
        }
        progress.freshness.copied(now, is_equal, problem.clone());
        let before = std::mem::replace(&mut progress.problem, problem.clone());
        problem.filter(|problem| before.as_ref() != Some(problem))
    }

    pub(super) fn failed(&self, table: Table, error: &Error) {
        let mut inner = self.inner.lock();
        inner.last_error = Some(error_of(table, &error.to_string()));
        if let Some(progress) = inner.tables.get_mut(&table) {
            progress.freshness.failed(error.to_string());
        }
    }

    /// Whether the last round has succeeded, and the next one is not overdue.
    pub(super) fn is_healthy(&self, table: Table, now: Instant) -> bool {
        self.inner.lock().tables.get(&table).is_some_and(|progress| progress.freshness.verdict(now, true).in_sync)
    }

    /// Unlike `summary`, it hashes no table, so it may be called often.
    pub(crate) fn facts(&self) -> Vec<doctor::facts::Replication> {
        let inner = self.inner.lock();
        let facts = inner.tables.iter().filter(|_| inner.is_running).map(|(table, progress)| {
            let Verdict { lag, error, .. } = progress.freshness.verdict(Instant::now(), true);
            let (name, source, lag_seconds) = (table.name().to_owned(), inner.primary.clone(), lag.to_std().as_secs());
            doctor::facts::Replication { name, source, is_mirror: false, lag_seconds, error }
        });
        facts.collect()
    }

    /// Compares the local state with the last listings from the primary.
    pub(crate) fn summary(&self, state: &State, now: Instant) -> Summary {
        let inner = self.inner.lock();
        let (mut tables, mut last_error) = (Vec::new(), inner.last_error.clone());
        for (table, progress) in &inner.tables {
            let digest = table.rows(state).digest();
            let Verdict { in_sync, lag, last_contact, error } =
                progress.freshness.verdict(now, digest == progress.source_digest);
            if progress.freshness.is_overdue(now) {
                last_error = Some(error_of(*table, &error));
            }
            let status = TableStatus {
                name: table.name().to_owned(),
                in_sync,
                source_index: progress.source_index,
                source_digest: progress.source_digest.clone(),
                digest,
                lag,
                last_contact,
                last_error: error,
            };
            tables.push((*table, status));
        }
        Summary {
            is_running: inner.is_running,
            primary: inner.primary.clone(),
            tables,
            last_success: inner.last_success,
            last_error,
        }
    }
}

fn error_of(table: Table, text: &str) -> (GoTime, String) {
    (wall_clock(), format!("{}: {text}", table.name()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use state::acl::{AclCommand, Policy, PolicyBatchSet};
    use state::{Command, Index, State};
    use tokio::time::Instant;

    use super::{Listing, Replicated, Table};
    use crate::Error;
    use crate::features::freshness::WAIT;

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
        status.listed(Table::Policies, &Listing { rows: state.policy_rows(), ..Listing::default() }, None, WAIT, now);
        status.copied(Table::Policies, Index(1), true, None, now);
        assert!(!told(&state, 20).0, "the next answer is overdue");
        assert_eq!(told(&state, 1), (true, "0s".into(), String::new()));
        // The local table changes outside of replication, for example by a restore.
        let policy = Policy { id: "a".into(), name: "a".into(), ..Policy::default() };
        let batch = PolicyBatchSet { policies: vec![policy] };
        state.apply(Index(1), Command::Acl(AclCommand::PolicySet(batch)));
        assert_eq!(told(&state, 6), (false, "6s".into(), String::new()));
        status.failed(Table::Policies, &Error::NoPath);
        assert_eq!(told(&State::default(), 9), (false, "9s".into(), "No path to datacenter".into()));
    }
}
