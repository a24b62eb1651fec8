//! What is wrong with this server right now.
//!
//! Every trouble has a gauge and a log line, and stays listed until its cause is gone.
//!
//! Invariants: a trouble is logged at most once in [`LOG_INTERVAL`], however often it comes and goes.
//!
//! Not here: remedies, and troubles of the cluster as a whole (`doctor`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A kind of trouble that a server can see by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TroubleKind {
    /// Writes to the log take long.
    DiskSlow,
    /// A write to the log has not returned.
    DiskHung,
    /// The disk returns errors. The server opens its log again until that works.
    DiskFailing,
    /// The server is using its reserve of disk space.
    DiskLow,
    /// The reserve is used up too.
    DiskFull,
    /// A stored file has a wrong checksum, and has not been replaced yet.
    FileDamaged,
    /// The server has lost data. It waits for a leader that has a majority without it.
    AwaitingRepair,
    /// The server copies the data from the leader, and does not vote yet.
    Repairing,
    /// Raft's messages do not reach a peer.
    PeerUnreachable,
    /// A peer needs a snapshot, and the last attempt to send one failed.
    SnapshotNotSent,
    /// The state is close to its quota.
    QuotaNear,
    /// The state has reached its quota.
    QuotaReached,
    /// A peer has another history. The two stay apart.
    HistoriesDiffer,
    /// A directory has writes of clients that the cluster lacks.
    EntriesDiscarded,
}

impl TroubleKind {
    pub const ALL: [TroubleKind; 14] = [
        TroubleKind::DiskSlow,
        TroubleKind::DiskHung,
        TroubleKind::DiskFailing,
        TroubleKind::DiskLow,
        TroubleKind::DiskFull,
        TroubleKind::FileDamaged,
        TroubleKind::AwaitingRepair,
        TroubleKind::Repairing,
        TroubleKind::PeerUnreachable,
        TroubleKind::SnapshotNotSent,
        TroubleKind::QuotaNear,
        TroubleKind::QuotaReached,
        TroubleKind::HistoriesDiffer,
        TroubleKind::EntriesDiscarded,
    ];

    /// The label of the gauge, and the log line.
    fn texts(self) -> (&'static str, &'static str) {
        match self {
            TroubleKind::DiskSlow => ("disk_slow", "the disk is slow"),
            TroubleKind::DiskHung => ("disk_hung", "the disk does not answer"),
            TroubleKind::DiskFailing => ("disk_failing", "the disk is failing: this server stores nothing"),
            TroubleKind::DiskLow => ("disk_low", "the disk is almost full: this server is using its reserve"),
            TroubleKind::DiskFull => ("disk_full", "no disk space for the raft log: this server stores nothing"),
            TroubleKind::FileDamaged => ("file_damaged", "a stored file is damaged: replacing it"),
            TroubleKind::AwaitingRepair => (
                "awaiting_repair",
                "this server may have lost data: it waits for a leader that has a majority without it",
            ),
            TroubleKind::Repairing => ("repairing", "copying the data from the leader: this server does not vote yet"),
            TroubleKind::PeerUnreachable => ("peer_unreachable", "a server cannot be reached"),
            TroubleKind::SnapshotNotSent => ("snapshot_not_sent", "a snapshot could not be sent"),
            TroubleKind::QuotaNear => ("quota_near", "the state is close to its quota"),
            TroubleKind::QuotaReached => ("quota_reached", "the state has reached its quota: refusing new data"),
            TroubleKind::HistoriesDiffer => ("histories_differ", "a server has another history: the two stay apart"),
            TroubleKind::EntriesDiscarded => ("entries_discarded", "a server has writes that the cluster may lack"),
        }
    }
}

/// One thing that is wrong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Trouble {
    pub kind: TroubleKind,
    /// The RPC address of the other server; empty if the trouble concerns none.
    pub peer: String,
    pub cause: String,
}

#[derive(Debug, Default)]
struct Record {
    /// `None` once the trouble is over.
    cause: Option<String>,
    logged_at: Option<Instant>,
    /// Whether the last log line says that the trouble exists.
    is_announced: bool,
}

/// The current troubles. The lock is held for no longer than it takes to queue a log line.
#[derive(Debug, Clone, Default)]
pub(crate) struct Troubles(Arc<Mutex<BTreeMap<(TroubleKind, String), Record>>>);

impl Troubles {
    /// Starts, continues or ends a trouble of this server.
    pub(crate) fn set(&self, kind: TroubleKind, cause: Option<String>) {
        self.set_for(kind, "", cause);
    }

    /// Starts, continues or ends a trouble with the server at this address.
    pub(crate) fn set_for(&self, kind: TroubleKind, peer: &str, cause: Option<String>) {
        let ((name, line), mut all) = (kind.texts(), self.0.lock());
        let is_recent = |record: &Record| record.logged_at.is_some_and(|at| at.elapsed() < LOG_INTERVAL);
        let key = (kind, peer.to_owned());
        let peer = Some(peer).filter(|peer| !peer.is_empty());
        let Some(cause) = cause else {
            let Some(record) = all.get_mut(&key) else { return };
            record.cause = None;
            if std::mem::take(&mut record.is_announced) {
                tracing::info!(target: "agent.server", peer, trouble = name, "the trouble is over");
            }
            all.retain(|_, record| record.cause.is_some() || is_recent(record));
            return;
        };
        let record = all.entry(key).or_default();
        if !is_recent(record) {
            (record.logged_at, record.is_announced) = (Some(Instant::now()), true);
            tracing::warn!(target: "agent.server", peer, trouble = name, cause, "{line}");
        }
        record.cause = Some(cause);
    }

    /// Sets the troubles of one kind by the other server's address, and ends those with all other servers.
    pub(crate) fn set_all(&self, kind: TroubleKind, causes: BTreeMap<String, String>) {
        for over in self.list().iter().filter(|known| known.kind == kind && !causes.contains_key(&known.peer)) {
            self.set_for(kind, &over.peer, None);
        }
        for (peer, cause) in causes {
            self.set_for(kind, &peer, Some(cause));
        }
    }

    pub(crate) fn list(&self) -> Vec<Trouble> {
        let all = self.0.lock();
        let current = all.iter().filter_map(|((kind, peer), record)| {
            Some(Trouble { kind: *kind, peer: peer.clone(), cause: record.cause.clone()? })
        });
        current.collect()
    }

    pub(crate) fn report(&self) {
        let current = self.list();
        for kind in TroubleKind::ALL {
            let count = current.iter().filter(|trouble| trouble.kind == kind).count();
            metrics::gauge!("curule.server.trouble", "kind" => kind.texts().0).set(count as f64);
        }
    }
}

impl crate::Server {
    /// What is wrong with this server. It answers even while the disk hangs.
    #[must_use]
    pub fn troubles(&self) -> Vec<Trouble> {
        self.shared.troubles.list()
    }
}

#[cfg(test)]
mod tests {
    use super::{Trouble, TroubleKind, Troubles};

    #[test]
    fn trouble_is_listed_with_its_latest_cause_until_it_ends() {
        let (troubles, kind) = (Troubles::default(), TroubleKind::PeerUnreachable);
        troubles.set_for(kind, "a", Some("timeout".into()));
        troubles.set_for(kind, "b", Some("timeout".into()));
        troubles.set_for(kind, "a", Some("refused".into()));
        troubles.set_for(kind, "b", None);
        troubles.set(TroubleKind::DiskFull, None);
        assert_eq!(troubles.list(), [Trouble { kind, peer: "a".into(), cause: "refused".into() }]);
    }
}
