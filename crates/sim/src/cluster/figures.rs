//! Counts the events in runs, to show that the invariants were tested under real activity.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// A counted event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Counter {
    /// Client operations that got a response.
    Answered,
    /// The cases that each invariant has really judged.
    OperationsJudged,
    AcknowledgementsJudged,
    StaleReadsJudged,
    StatesJudged,
    LeasesJudged,
    /// Operations with an unknown outcome.
    Lost,
    Refused,
    /// Log entries that were committed.
    Committed,
    Elections,
    Crashes,
    TornAppends,
    PowerCuts,
    Partitions,
    OneWayPartitions,
    CutLinks,
    LeaseTraps,
    Pauses,
    /// Reboots that reset a machine's clock to a different value.
    ClocksBegunAnew,
    SlowDisks,
    StalledDisks,
    FullDisks,
    LostDisks,
    DamagedDisks,
    OldDisks,
    SnapshotsTaken,
    SnapshotsInstalled,
    Restores,
    Upgrades,
    Downgrades,
    /// Levels that were raised while faults were going on.
    LevelsRaised,
    HandOvers,
    Changes,
    SessionsExpired,
    KeysExpired,
    /// Expired keys whose TTL was longer than a tick.
    LongTtlsExpired,
    KeysRolledBack,
    /// Reads of the history that gave a result.
    PastRead,
    LocksGiven,
    LocksDelayed,
    Woken,
    Attempts,
    Founded,
    LateAnswers,
    Leaves,
    Moves,
    Reinstallations,
    /// Machines that were replaced by others.
    Replacements,
    /// Servers that were added.
    Growths,
    /// Starts with a wrong `peers.json`.
    WrongFiles,
    Recoveries,
    /// Servers that the operator has told to discard their history.
    Orders,
    /// Live members that gossip marked as failed.
    FalseAlarms,
    /// Periods in which a machine received no gossip.
    Deafness,
    TakeOvers,
    RollBacks,
    FailingDisks,
    /// Writes of an agent that the catalog has refused.
    WritesRefused,
    /// Records of an agent that another client has removed from the catalog.
    RecordsLost,
    ServicesReaped,
    /// Servers whose traffic was measured while they caught up over a slow link.
    TransfersJudged,
    BytesLacked,
    BytesSent,
    /// What a client agent has answered by itself.
    BusyAnswers,
    CachedAnswers,
    MemoryAnswers,
    EndpointsJudged,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Figures(BTreeMap<Counter, u64>);

impl Figures {
    pub fn count(&mut self, what: Counter) {
        self.count_many(what, 1);
    }

    pub fn count_many(&mut self, what: Counter, count: u64) {
        *self.0.entry(what).or_default() += count;
    }

    #[must_use]
    pub fn of(&self, what: Counter) -> u64 {
        self.0.get(&what).copied().unwrap_or_default()
    }

    fn add(&mut self, other: &Figures) {
        for (what, count) in &other.0 {
            *self.0.entry(*what).or_default() += count;
        }
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (what, count) in &self.0 {
            writeln!(f, "{count:>10} {what:?}")?;
        }
        Ok(())
    }
}

/// The result of one seed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Descriptions of the violated invariants.
    pub breaches: Vec<String>,
    pub figures: Figures,
    /// A hash of everything that happened, to compare runs by.
    pub trace: u64,
}

/// Runs seeds `first..first + count` on all cores. Returns the failing seeds with their first violations, and the event
/// counts.
pub fn run_seeds(first: u64, count: u64, run: impl Fn(u64) -> Outcome + Sync) -> (Vec<(u64, String)>, Figures) {
    let next = AtomicU64::new(first);
    let found = Mutex::new((Vec::new(), Figures::default()));
    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= first + count {
                        return;
                    }
                    let outcome = run(seed);
                    let mut found = found.lock().unwrap_or_else(PoisonError::into_inner);
                    found.1.add(&outcome.figures);
                    found.0.extend(outcome.breaches.into_iter().next().map(|breach| (seed, breach)));
                }
            });
        }
    });
    let (mut wrong, figures) = found.into_inner().unwrap_or_else(PoisonError::into_inner);
    wrong.sort();
    (wrong, figures)
}
