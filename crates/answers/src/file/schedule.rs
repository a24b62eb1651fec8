//! When the answers are saved. Each write replaces the whole file, so writes are paid for from a daily budget.
//!
//! Invariants: apart from the write at shutdown, less than 200 MB are written in a day.

use std::time::Duration;

use crate::store::Entry;
use crate::timers::Timer;
use crate::{Answers, Digest, Effect};

/// That is 95 MB a day.
const BYTES_PER_SECOND: f64 = 1100.0;
/// For the file of changes: 26 MB a day, and this many bytes that may be unpaid.
const CHANGES_BYTES_PER_SECOND: f64 = 300.0;
const CHANGES_CREDIT: f64 = 2e6;
const ROUTINE_PAUSE: Duration = Duration::from_secs(30);
/// What the file system adds to a write.
const OVERHEAD_BYTES: usize = 16 << 10;
/// Changes within this time go into one write.
const DELAY: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// A known answer has changed, or was confirmed.
    Routine,
    /// A name is new, or an outage has brought news.
    Soon,
    /// An outage has begun, or a token has lost something.
    Urgent,
}

impl Urgency {
    /// The least pause after the last write, and how many bytes may be unpaid.
    fn terms(self) -> (Duration, f64) {
        match self {
            Urgency::Routine => (ROUTINE_PAUSE, 0.0),
            Urgency::Soon => (Duration::from_millis(750), 16e6),
            Urgency::Urgent => (Duration::ZERO, 64e6),
        }
    }
}

#[derive(Default)]
pub(crate) struct Schedule {
    unsaved: Option<Urgency>,
    is_writing: bool,
    has_failed: bool,
    written_at: Duration,
    /// When the budget has paid for all writes so far.
    paid_at: Duration,
    /// When the running write has begun, and the last one that has succeeded.
    began_at: Duration,
    whole_at: Option<Duration>,
    changes: ChangesSchedule,
}

#[derive(Default, Clone, Copy)]
struct ChangesSchedule {
    is_planned: bool,
    began_at: Duration,
    paid_at: Duration,
}

impl Answers {
    pub(crate) fn mark_unsaved(&mut self, urgency: Urgency) {
        if self.saving.unsaved < Some(urgency) {
            self.saving.unsaved = Some(urgency);
            self.plan_save();
        }
    }

    fn plan_save(&mut self) {
        let Some((pause, credit)) = self.saving.unsaved.filter(|_| !self.saving.is_writing).map(Urgency::terms) else {
            return;
        };
        let affordable = self.saving.paid_at.saturating_sub(Duration::from_secs_f64(credit / BYTES_PER_SECOND));
        let mut due = affordable.max(self.saving.written_at + pause);

        // The budget has allowed the failed write, and has not paid for its content.
        if self.saving.has_failed {
            due = due.min(self.saving.written_at + ROUTINE_PAUSE);
        }
        self.timers.set(Timer::Save, due.max(self.now.time + DELAY));
    }

    pub(crate) fn save(&mut self) {
        self.saving.unsaved = None;
        self.saving.is_writing = true;
        self.saving.began_at = self.now.time;
        self.effects.push(Effect::Save);
    }

    pub(crate) fn note_saved(&mut self, bytes: Option<usize>) {
        let cost = Duration::from_secs_f64((bytes.unwrap_or(0) + OVERHEAD_BYTES) as f64 / BYTES_PER_SECOND);
        self.saving = Schedule {
            unsaved: self.saving.unsaved.or(bytes.is_none().then_some(Urgency::Routine)),
            is_writing: false,
            has_failed: bytes.is_none(),
            written_at: self.now.time,
            paid_at: self.saving.paid_at.max(self.now.time) + cost,
            whole_at: bytes.map(|_| self.saving.began_at).or(self.saving.whole_at),
            ..self.saving
        };
        self.plan_save();
    }

    /// Whether the whole file lacks this answer, and its question was asked more than once.
    pub(super) fn is_unsaved_and_in_use(&self, entry: &Entry) -> bool {
        self.saving.whole_at.is_some_and(|at| at <= entry.changed_at) && !entry.time_in_use().is_zero()
    }

    /// Call it after each answer. The changes are saved only while the whole file has to wait for its budget.
    pub(crate) fn plan_changes(&mut self, key: &Digest) {
        let ChangesSchedule { is_planned, began_at, paid_at } = self.saving.changes;
        if is_planned || self.saving.paid_at <= self.now.time + ROUTINE_PAUSE {
            return;
        }

        if self.store.peek(key).is_some_and(|entry| self.is_unsaved_and_in_use(entry)) {
            let affordable = paid_at.saturating_sub(Duration::from_secs_f64(CHANGES_CREDIT / CHANGES_BYTES_PER_SECOND));
            self.timers.set(Timer::SaveChanges, affordable.max(began_at + ROUTINE_PAUSE).max(self.now.time + DELAY));
            self.saving.changes.is_planned = true;
        }
    }

    pub(crate) fn save_changes(&mut self) {
        self.saving.changes.is_planned = false;
        self.saving.changes.began_at = self.now.time;
        self.effects.push(Effect::SaveChanges);
    }

    pub(crate) fn note_changes_saved(&mut self, bytes: usize) {
        let cost = Duration::from_secs_f64((bytes + OVERHEAD_BYTES) as f64 / CHANGES_BYTES_PER_SECOND);
        self.saving.changes.paid_at = self.saving.changes.paid_at.max(self.now.time) + cost;
    }
}
