//! The periodic work of the replica's thread for its store: measuring the state, dividing the disk's space, checking
//! the stored files, and reporting what is wrong.
//!
//! Invariants: work that grows with the data runs on another thread, and pauses in proportion to its cost.
//!
//! Not here: writing snapshots (`replica_thread.rs`), and how the space is divided (`disk`).

mod histories;

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use replica::{Error, RepairStep, Replica, Room, StoreError, Turn, codec};
use state::{State, Topic};

use crate::{Shared, TroubleKind};

pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// A limit is checked again when this part of the distance to it may have been used.
const SLACK_PART: u64 = 8;
/// The state is measured at most this often, and with at most this part of a core.
const MEASURING: (Duration, u32) = (Duration::from_secs(5), 200);
/// The same close to a limit.
const MEASURING_NEAR_LIMIT: (Duration, u32) = (Duration::ZERO, 10);
/// The same while the writes are small beside the state. An idle cluster writes too, such as coordinates.
const MEASURING_STEADY: (Duration, u32) = (Duration::from_secs(60), 200);
/// Writes are small if they have less than this part of the state's bytes.
const GROWTH_PART: u64 = 4;
/// The files are read again after this time, or later if that would exceed the rate.
const VERIFYING_PAUSE: Duration = Duration::from_secs(20);
const VERIFIED_BYTES_PER_SECOND: u64 = 512 << 10;
/// The warning begins at this percentage of the quota.
const QUOTA_WARNING: u64 = 80;

pub(crate) struct Upkeep {
    activity: disk::Activity,
    next: Instant,
    /// What the store reported last, and the bytes that were applied since.
    store: replica::Upkeep,
    unreported: u64,
    /// The bytes that were applied since the last measurement began; `u64::MAX` if the state was replaced.
    unmeasured: u64,
    measuring: Option<JoinHandle<Duration>>,
    /// When the last measurement ended, and how long it took.
    measured: Option<(Instant, Duration)>,
    /// The check that is running, and the files that it began with.
    verifying: Option<(JoinHandle<Result<u64, StoreError>>, Files)>,
    next_verification: Instant,
    /// The store has not been told yet that it must replace its files.
    is_damaged: bool,
}

/// The first index of the log and the index of the snapshot. They change whenever files are removed.
type Files = (u64, u64);

fn files_of(replica: &Replica) -> Files {
    let stats = replica.stats();
    (stats.first_log_index, stats.last_snapshot_index)
}

impl Upkeep {
    pub(crate) fn new(activity: disk::Activity) -> Self {
        Upkeep {
            activity,
            next: Instant::now(),
            store: replica::Upkeep::default(),
            unreported: 0,
            unmeasured: u64::MAX,
            measuring: None,
            measured: None,
            verifying: None,
            next_verification: Instant::now() + VERIFYING_PAUSE,
            is_damaged: false,
        }
    }

    pub(crate) fn note(&mut self, turn: &Turn) {
        let is_replaced = turn.changed && turn.touched.topics().any(|topic| *topic == Topic::Everything);
        self.unmeasured = if is_replaced { u64::MAX } else { self.unmeasured.saturating_add(turn.applied_bytes) };
        self.unreported += turn.applied_bytes;
        if turn.has_met_damage {
            self.next_verification = Instant::now();
        }
        if turn.leadership_changed {
            self.next = Instant::now();
        }
    }

    pub(crate) fn is_measuring(&self) -> bool {
        self.measuring.is_some()
    }

    pub(crate) fn wants_snapshot(&self) -> bool {
        self.store.wants_snapshot
    }

    pub(crate) fn snapshot_taken(&mut self, shared: &Shared) {
        (self.store.wants_snapshot, self.next) = (false, Instant::now());
        if shared.troubles.list().iter().any(|trouble| trouble.kind == TroubleKind::FileDamaged) {
            (self.verifying, self.next_verification) = (None, Instant::now() + INTERVAL);
        }
    }

    /// Call it after each turn, and at least once in each [`INTERVAL`].
    pub(crate) fn run(&mut self, replica: &mut Replica, shared: &Arc<Shared>) {
        let now = Instant::now();
        let has_new_size = self.measure(replica.state(), shared, now);
        let is_near_limit = self.store.slack.is_some_and(|slack| self.unreported > slack / SLACK_PART);
        if now < self.next && !is_near_limit && !has_new_size {
            return;
        }
        (self.next, self.unreported) = (now + INTERVAL, 0);
        self.verify(replica, shared, now);
        // Without the size of the state, the reserve would be too small.
        if self.measured.is_some() {
            let upkeep = replica.keep_up(shared.state_bytes.load(Ordering::Relaxed), self.is_damaged);
            self.is_damaged &= upkeep.is_none();
            self.store = upkeep.unwrap_or(replica::Upkeep { wants_snapshot: false, ..self.store.clone() });
        }
        self.report(replica, shared);
        histories::report_discarded(&self.activity, shared);
        histories::report_rivals(replica, shared);
    }

    /// Starts a measurement if one is due. Returns whether one has ended.
    fn measure(&mut self, state: &State, shared: &Arc<Shared>, now: Instant) -> bool {
        let ended = self.measuring.take_if(|thread| thread.is_finished()).and_then(|thread| thread.join().ok());
        self.measured = ended.map(|took| (now, took)).or(self.measured);

        let state_bytes = shared.state_bytes.load(Ordering::Relaxed);
        let to_quota = shared.config.state_quota.map(|quota| quota.saturating_sub(state_bytes));
        let slack = self.store.slack.into_iter().chain(to_quota).min().unwrap_or(u64::MAX - 1);
        let (pause, factor) = pace(self.unmeasured, state_bytes, slack);
        let has_paused = self.measured.is_none_or(|(at, took)| now >= at + pause.max(took * factor));
        if self.measuring.is_none() && self.unmeasured > 0 && has_paused {
            let (state, shared) = (state.clone(), Arc::clone(shared));
            self.measuring = spawn("measure", move || {
                let mut length = Length(0);
                if codec::write_snapshot(&state, &mut length).is_ok() {
                    shared.state_bytes.store(length.0, Ordering::Relaxed);
                }
                platform::clocks::thread_cpu_time()
            });
            self.unmeasured = u64::from(self.measuring.is_none());
        }
        ended.is_some()
    }

    fn verify(&mut self, replica: &Replica, shared: &Shared, now: Instant) {
        if let Some((thread, files)) = self.verifying.take_if(|(thread, _)| thread.is_finished()) {
            self.next_verification = now + VERIFYING_PAUSE;
            match thread.join() {
                Ok(Ok(bytes)) => {
                    self.next_verification =
                        now + VERIFYING_PAUSE.max(Duration::from_secs(bytes / VERIFIED_BYTES_PER_SECOND));
                    shared.troubles.set(TroubleKind::FileDamaged, None);
                }
                Ok(Err(StoreError::Damaged(cause))) if files == files_of(replica) => {
                    metrics::counter!("curule.raft.damaged_files").increment(1);
                    shared.troubles.set(TroubleKind::FileDamaged, Some(cause));
                    self.is_damaged = true;
                }
                // The files have changed meanwhile, or the process is short of descriptors.
                _ => {}
            }
        }
        if self.verifying.is_none() && now >= self.next_verification {
            let thread = replica.verification().and_then(|job| spawn("verify", job));
            self.verifying = thread.map(|thread| (thread, files_of(replica)));
        }
    }

    fn report(&self, replica: &Replica, shared: &Shared) {
        let (troubles, repair) = (&shared.troubles, replica.repair());
        let short = |room| (self.store.room == room).then(|| self.store.shortage.clone());
        let (failing, full) = match replica.outage() {
            Some(Error::Failing(cause)) => (Some(cause.clone()), None),
            outage => (None, outage.map(Error::to_string)),
        };
        troubles.set(TroubleKind::DiskFailing, failing);
        troubles.set(TroubleKind::DiskFull, full.or_else(|| short(Room::Exhausted)));
        troubles.set(TroubleKind::DiskLow, short(Room::Low));
        let (waiting, copying) = match repair {
            Some(RepairStep::Waiting(cause)) => (Some(cause), None),
            Some(RepairStep::Copying(cause)) => (None, Some(cause)),
            None => (None, None),
        };
        troubles.set(TroubleKind::AwaitingRepair, waiting);
        troubles.set(TroubleKind::Repairing, copying);
        if let Some(quota) = shared.config.state_quota {
            let bytes = shared.state_bytes.load(Ordering::Relaxed);
            let size = || format!("it has {bytes} of {quota} bytes");
            troubles.set(TroubleKind::QuotaReached, (bytes >= quota).then(size));
            troubles.set(TroubleKind::QuotaNear, (quota / 100 * QUOTA_WARNING..quota).contains(&bytes).then(size));
        }
    }
}

/// `slack` is the distance to the nearest limit. Within a state's size of it, a small delete may end a warning.
fn pace(unmeasured: u64, state_bytes: u64, slack: u64) -> (Duration, u32) {
    if unmeasured > slack / SLACK_PART {
        MEASURING_NEAR_LIMIT
    } else if unmeasured > state_bytes / GROWTH_PART || slack < state_bytes {
        MEASURING
    } else {
        MEASURING_STEADY
    }
}

/// `None` if the process may not have another thread. The job is tried again later.
fn spawn<T: Send + 'static>(name: &str, job: impl FnOnce() -> T + Send + 'static) -> Option<JoinHandle<T>> {
    std::thread::Builder::new().name(name.to_owned()).spawn(job).ok()
}

/// Counts what is written to it.
pub(crate) struct Length(pub u64);

impl Write for Length {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{MEASURING, MEASURING_NEAR_LIMIT, MEASURING_STEADY, pace};

    #[test]
    fn only_small_writes_far_from_a_limit_wait_long_for_their_measurement() {
        let paces = [(1, 9000), (300, 9000), (1, 900), (1, 0)].map(|(written, slack)| pace(written, 1000, slack));
        assert_eq!(paces, [MEASURING_STEADY, MEASURING, MEASURING, MEASURING_NEAR_LIMIT]);
    }
}
