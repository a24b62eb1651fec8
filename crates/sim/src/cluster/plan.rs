//! The parameters of a run: the numbers of servers and clients, the fault rates, and the planted bug.

use replica::Timing;

use crate::cluster::disk::SilentFault;

/// 1 Gbit/s and 2 Mbit/s.
const FAST_BYTES_PER_MS: u64 = 125_000;
const SLOW_BYTES_PER_MS: u64 = 250;

/// A deliberately planted bug, used to check that the invariants detect it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Planted {
    #[default]
    Nothing,
    // ---- disks ----
    /// Appends are reported as durable before they are.
    Unsynced,
    /// A flipped bit in an entry of the log is not noticed.
    BitRot,
    /// Snapshots contain an older state than they claim.
    SnapshotsLie,
    /// A server that has lost its disk takes part at once, like a founder.
    VotesAfterLoss,
    // ---- clocks and leases ----
    /// The leader's clock runs five times too slowly.
    WildClocks,
    /// The clock stands still while the machine sleeps.
    ClockSleeps,
    /// A restarted server votes immediately, ignoring any lease that it supported before.
    VotesAtOnce,
    // ---- answers ----
    /// Former leaders serve `default` reads without checking the lease.
    ReadsWithoutLease,
    /// `consistent` reads are served without confirming leadership.
    ConfirmsUnasked,
    /// `default` reads are answered by followers.
    ReadsFromFollowers,
    /// Writes are acknowledged before they are stored.
    AcknowledgesEarly,
    /// Writes are answered before the state that has them is published.
    AnswersBeforeState,
    /// `stale` responses always claim recent contact with the leader.
    ContactMadeUp,
    /// Some changes wake no watcher.
    WakesNobody,
    // ---- sessions and locks ----
    /// Renewals are confirmed and forgotten.
    RenewalsForgotten,
    /// Locks are granted despite the lock-delay.
    DelaysIgnored,
    /// Lock requests omit the index at which they were made.
    LocksOvertake,
    /// Snapshots omit lock-delays.
    DelaysNotInSnapshots,
    // ---- versions ----
    /// Old servers offer the newest feature level.
    LevelsOverstated,
    // ---- bootstrap ----
    /// A promise does not survive a crash.
    PromisesForgotten,
    /// A server makes a promise to every founder that asks.
    PromisesTwice,
    /// A server that does not answer counts as promised.
    SilenceIsConsent,
    /// A release that comes late ends a newer promise.
    ReleasesAnything,
    /// A promise is never released, even if the founder gave up.
    PromisesForEver,
    // ---- the leader's tasks ----
    /// A server that fails loses its vote at once.
    FailedLoseVotes,
    /// A server that returns to the cluster waits for its vote like a new one.
    ReturnedWait,
    /// A reinstalled server is not recognized, so its old entry remains a voter.
    ReinstalledAreStrangers,
    /// The leader does not hear of new addresses.
    MovesGoUnnoticed,
    /// Gossip reports live servers as left.
    LivingAreForcedOut,
    // ---- histories ----
    /// Messages say nothing about their sender's history.
    HistoriesUntold,
    /// The order to discard a history reaches the servers that should keep theirs.
    OrdersGoAstray,
}

/// The kind of run that exposes a planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunKind {
    /// While clients use a cluster ([`crate::cluster::world`]).
    InLife,
    /// While a cluster bootstraps ([`crate::cluster::founding`]).
    AtFounding,
    /// While servers fail and return ([`crate::cluster::upkeep`]).
    InUpkeep,
    /// While an operator makes mistakes ([`crate::cluster::mistakes`]).
    InMistakes,
}

impl Planted {
    /// All bugs that must be detected.
    pub const ALL: [Planted; 31] = [
        Planted::Unsynced,
        Planted::BitRot,
        Planted::SnapshotsLie,
        Planted::VotesAfterLoss,
        Planted::WildClocks,
        Planted::ClockSleeps,
        Planted::VotesAtOnce,
        Planted::ReadsWithoutLease,
        Planted::ConfirmsUnasked,
        Planted::ReadsFromFollowers,
        Planted::AcknowledgesEarly,
        Planted::AnswersBeforeState,
        Planted::ContactMadeUp,
        Planted::WakesNobody,
        Planted::RenewalsForgotten,
        Planted::DelaysIgnored,
        Planted::LocksOvertake,
        Planted::DelaysNotInSnapshots,
        Planted::LevelsOverstated,
        Planted::PromisesForgotten,
        Planted::PromisesTwice,
        Planted::SilenceIsConsent,
        Planted::ReleasesAnything,
        Planted::PromisesForEver,
        Planted::FailedLoseVotes,
        Planted::ReturnedWait,
        Planted::ReinstalledAreStrangers,
        Planted::MovesGoUnnoticed,
        Planted::LivingAreForcedOut,
        Planted::HistoriesUntold,
        Planted::OrdersGoAstray,
    ];

    #[must_use]
    pub fn shows(self) -> RunKind {
        match self {
            _ if self >= Planted::HistoriesUntold => RunKind::InMistakes,
            _ if self < Planted::PromisesForgotten => RunKind::InLife,
            _ if self < Planted::FailedLoseVotes => RunKind::AtFounding,
            _ => RunKind::InUpkeep,
        }
    }

    pub(crate) fn lie(self) -> SilentFault {
        match self {
            Planted::Unsynced => SilentFault::Unsynced,
            Planted::BitRot => SilentFault::BitRot,
            Planted::PromisesForgotten => SilentFault::PromisesForgotten,
            _ => SilentFault::None,
        }
    }
}

/// Cluster-wide fault rates, per second.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Rates {
    pub crashes: f64,
    /// Crashes during an append, which is then either complete or absent.
    pub torn_appends: f64,
    /// All servers crash at once.
    pub power_cuts: f64,
    pub partitions: f64,
    /// A follower restarts just as its leader is partitioned, while another server is campaigning. If the restarted
    /// server voted immediately, there would be two leases.
    pub lease_traps: f64,
    pub pauses: f64,
    pub slow_disks: f64,
    /// An append takes seconds.
    pub stalled_disks: f64,
    pub full_disks: f64,
    /// A disk returns errors for a while.
    pub failing_disks: f64,
    /// A disk is replaced or damaged.
    pub lost_disks: f64,
    /// An image of a disk is taken, or put back.
    pub old_disks: f64,
    pub snapshots: f64,
    pub hand_overs: f64,
    /// Servers are removed, added or promoted.
    pub changes: f64,
    /// An archive is restored.
    pub restores: f64,
    /// A server restarts with another version. If this is set, all servers begin with the oldest.
    pub version_changes: f64,
}

impl Rates {
    /// Nothing goes wrong.
    const CALM: Rates = Rates {
        crashes: 0.0,
        torn_appends: 0.0,
        power_cuts: 0.0,
        partitions: 0.0,
        lease_traps: 0.0,
        pauses: 0.0,
        slow_disks: 0.0,
        stalled_disks: 0.0,
        full_disks: 0.0,
        failing_disks: 0.0,
        lost_disks: 0.0,
        old_disks: 0.0,
        snapshots: 0.2,
        hand_overs: 0.0,
        changes: 0.0,
        restores: 0.0,
        version_changes: 0.0,
    };

    /// A mix of all faults, mild enough that there is usually a leader.
    const USUAL: Rates = Rates {
        crashes: 0.12,
        torn_appends: 0.1,
        power_cuts: 0.03,
        partitions: 0.15,
        lease_traps: 0.03,
        pauses: 0.1,
        slow_disks: 0.1,
        stalled_disks: 0.02,
        full_disks: 0.04,
        failing_disks: 0.04,
        lost_disks: 0.0,
        old_disks: 0.0,
        snapshots: 0.5,
        hand_overs: 0.1,
        changes: 0.25,
        restores: 0.04,
        version_changes: 0.0,
    };
}

/// One run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Plan {
    pub seed: u64,
    pub servers: usize,
    pub clients: usize,
    /// The duration of the fault phase. A quiet phase follows, in which the cluster must recover.
    pub seconds: u64,
    pub rates: Rates,
    /// The maximum downtime of a server, in milliseconds.
    pub down_ms: u64,
    /// The bandwidth of each link, in each direction.
    pub bytes_per_ms: u64,
    pub timing: Timing,
    pub planted: Planted,
    /// Whether clients also use the history and TTLs of keys.
    pub keeps_keys: bool,
}

impl Plan {
    #[must_use]
    pub fn of_seed(seed: u64) -> Self {
        let servers = if seed.is_multiple_of(4) { 5 } else { 3 };
        // Whether an old server may be added is decided from gossip, which these runs do not have.
        let upgrading = Rates { version_changes: 0.7, changes: 0.0, hand_overs: 0.3, ..Rates::USUAL };
        // Three voters must remain where disks are lost.
        let changes = if seed.is_multiple_of(8) { Rates::USUAL.changes } else { 0.0 };
        let old_disks = if changes > 0.0 { 0.0 } else { 0.6 };
        let losing = Rates { lost_disks: 0.3, old_disks, changes, ..Rates::USUAL };
        let (rates, down_ms) = match seed % 5 {
            0 => (upgrading, 500),
            1 | 3 => (losing, 1000),
            _ => (Rates::USUAL, 3000),
        };
        Plan {
            seed,
            servers,
            clients: 8,
            seconds: 40,
            rates,
            down_ms,
            bytes_per_ms: if seed % 7 == 4 { SLOW_BYTES_PER_MS } else { FAST_BYTES_PER_MS },
            timing: Timing::of_multiplier(if seed % 6 == 5 { 2 } else { 1 }).adaptive(),
            planted: Planted::Nothing,
            keeps_keys: seed.is_multiple_of(2),
        }
    }

    /// Three servers on fast links, without faults.
    pub(crate) fn calm(seed: u64) -> Self {
        Plan::of_planted(Planted::Nothing, seed)
    }

    /// A plan with a planted bug and the faults that expose it.
    #[must_use]
    pub fn of_planted(planted: Planted, seed: u64) -> Self {
        let calm = Rates::CALM;
        let rates = match planted {
            Planted::Unsynced => Rates { power_cuts: 0.2, ..calm },
            Planted::BitRot => Rates { crashes: 0.3, ..calm },
            Planted::SnapshotsLie => Rates { crashes: 0.3, snapshots: 2.0, ..calm },
            Planted::VotesAfterLoss => Rates { lost_disks: 1.0, partitions: 1.0, ..calm },
            Planted::VotesAtOnce => Rates { lease_traps: 0.5, ..calm },
            Planted::ClockSleeps | Planted::ReadsWithoutLease | Planted::ConfirmsUnasked => {
                Rates { pauses: 0.5, ..calm }
            }
            Planted::WildClocks | Planted::ContactMadeUp => Rates { partitions: 0.3, ..calm },
            Planted::AnswersBeforeState | Planted::LocksOvertake => Rates { slow_disks: 0.5, ..calm },
            Planted::DelaysNotInSnapshots => Rates { snapshots: 2.0, crashes: 0.3, ..calm },
            Planted::LevelsOverstated => Rates { version_changes: 0.3, ..calm },
            _ => calm,
        };
        // More clients make a stale read more likely to be observed.
        let clients = if rates.pauses > 0.0 { 20 } else { 8 };
        Plan {
            planted,
            rates,
            servers: 3,
            clients,
            seconds: 15,
            down_ms: 3000,
            bytes_per_ms: FAST_BYTES_PER_MS,
            timing: Timing::of_multiplier(1),
            keeps_keys: false,
            ..Plan::of_seed(seed)
        }
    }
}
