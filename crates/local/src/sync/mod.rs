//! Anti-entropy: makes the catalog match this agent's services and checks (Consul documentation, "Anti-Entropy").
//!
//! Each change marks its records, which are then written. In addition, everything is compared with the catalog at
//! intervals. `order.rs` has the order of the writes, `compare.rs` the comparison, and this file the timing.
//!
//! Invariants:
//! - When nothing differs, nothing is written, except for one report of an outage in which something has changed.
//! - Nothing is written before the first comparison, or during one.
//! - A change of only a check's output waits for `check_update_interval`. A change of status does not, nor does the
//!   first output of a failure.
//! - A record that is refused does not stop the others.

mod call;
mod compare;
mod marks;
mod order;
mod silence;

use std::collections::BTreeMap;
use std::time::Duration;

use state::health::PASSING;
use state::timeline::Author;
use state::{Command, Folded};

pub use self::call::{Action, Call, Item, Outcome, Token};
pub use self::compare::Listing;
use self::marks::{Marks, Sent, Verdict};
use self::silence::Silence;
use crate::change::{Draft, Touch};
use crate::owner::Effect;
use crate::{Local, Now, Settings};

/// How many writes are under way at once. The leader stores them with one sync.
const CALLS_MAX: usize = 64;
/// The time until the next comparison, after a write was rejected or a comparison was denied.
const RETRY: Duration = Duration::from_secs(15);
/// The pause after the second failure to reach a server. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(8);
/// A write without a response may be executed later, even after newer ones. So comparisons are more frequent for a while.
const DOUBT: Duration = Duration::from_secs(60);
const DOUBT_INTERVAL: Duration = Duration::from_secs(10);
/// When a server comes up, the catalog is compared within this time. The moment is random, so that agents do not all do
/// it at once.
const SERVER_UP: Duration = Duration::from_secs(3);
/// Larger clusters compare more rarely: each doubling beyond this adds one interval.
const SCALE_THRESHOLD: usize = 128;

#[derive(Debug, Default)]
pub(crate) struct Sync {
    marks: Marks,
    /// The writes that are under way, with the value of `epoch` at their start.
    calls: BTreeMap<u64, (Sent, u64)>,
    last_call: u64,
    /// When the changed outputs of checks are due.
    deferred: BTreeMap<Folded, Duration>,
    next_deferred: Option<Duration>,
    silence: Silence,
    phase: Phase,
    comparison: Comparison,
    /// The number of failures in a row to reach a server. Calls that were under way together count once.
    failures: u32,
    epoch: u64,
    retry_at: Option<Duration>,
    /// Servers do not answer, so requests do not wait for them.
    is_cut_off: bool,
    doubt_until: Duration,
    members: usize,
    /// The version of the marks at the first sample of the current lag, and the time of that sample.
    lagging: Option<(u64, Duration)>,
    /// Something has happened that may allow another write.
    is_stirred: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    NotStarted,
    Running,
    Stopped,
}

#[derive(Debug, Default)]
struct Comparison {
    due: Duration,
    /// The next one asks the leader.
    needs_latest: bool,
    /// While one runs: whether it asks the leader.
    running: Option<bool>,
    failures: u32,
    has_ended_once: bool,
    /// When the first of those began that the servers have not answered.
    unanswered_since: Option<Duration>,
    /// When a denied comparison has last marked everything.
    marked_all_at: Option<Duration>,
}

impl Sync {
    /// Marks the records that a draft has changed. Returns those that its answer has to wait for.
    pub(crate) fn note(&mut self, before: &Local, draft: &Draft) -> Vec<Item> {
        let (after, version) = (&draft.local, self.marks.version());
        let mut items = Vec::new();
        if before.settings.node != after.settings.node {
            self.marks.note_node();
            items.push(Item::Node);
        }
        for (id, touch) in &draft.services {
            self.marks.note_service(id, before, after, *touch == Touch::Registered);
            items.push(Item::service(id));
        }
        for (id, touch) in &draft.checks {
            if self.marks.note_check(id, before, after, *touch) {
                self.defer(Folded::from(id.as_str()), &after.settings, draft.now);
            } else if after.check(id).is_none() {
                self.deferred.remove(&Folded::from(id.as_str()));
            }
            items.push(Item::check(id));
        }
        if self.marks.version() != version {
            self.silence.note_change(before, draft);
            // The servers may be back, and the answer should not miss that.
            (self.retry_at, self.is_stirred) = (None, true);
        }
        items
    }

    fn defer(&mut self, id: Folded, settings: &Settings, now: Now) {
        let interval = settings.check_update_interval;
        let due = *self.deferred.entry(id).or_insert(now.uptime.saturating_add(interval.mul_f64(0.5 + now.jitter)));
        self.next_deferred = Some(self.next_deferred.map_or(due, |next| next.min(due)));
    }

    /// Ends the deferral of the outputs of failing checks. Returns those checks.
    pub(crate) fn release_failing_outputs(&mut self, local: &Local) -> Vec<Item> {
        let failing = local.checks().filter(|own| own.check.status != PASSING);
        let items = failing.map(|own| {
            let id = Folded::from(own.check.check_id.as_str());
            if self.deferred.remove(&id).is_some() {
                self.marks.note_output(id.clone(), local);
                self.marks.mark(Item::Check(id.clone()), &own.check.check_id);
                self.is_stirred = true;
            }
            Item::Check(id)
        });
        items.collect()
    }

    /// Call this once a server is known and the configuration is registered. Then the catalog loses what this agent
    /// does not have.
    pub(crate) fn start(&mut self) {
        if self.phase == Phase::NotStarted {
            (self.phase, self.comparison.needs_latest) = (Phase::Running, true);
        }
    }

    pub(crate) fn stop(&mut self) {
        self.phase = Phase::Stopped;
    }

    pub(crate) fn compare_soon(&mut self, now: Now) {
        self.comparison.due = self.comparison.due.min(now.uptime);
        self.retry_at = None;
    }

    /// A new server may lack what this agent has written, because it was away or belonged to another cluster.
    pub(crate) fn note_server_up(&mut self, now: Now) {
        let soon = now.uptime + (SERVER_UP * scale_of(self.members)).mul_f64(now.jitter);
        self.comparison.due = self.comparison.due.min(soon);
        self.retry_at = self.retry_at.map(|at| at.min(soon));
    }

    pub(crate) fn note_members(&mut self, members: usize) {
        self.members = members;
    }

    /// Counts the changes. An answer waits until the catalog has those up to the current count.
    pub(crate) fn version(&self) -> u64 {
        self.marks.version()
    }

    /// Whether waiting longer is useless: the catalog has this record as of `version`, or refuses it.
    pub(crate) fn is_settled(&self, local: &Local, item: &Item, version: u64) -> bool {
        let is_down = self.is_cut_off && self.retry_at.is_some();
        self.phase != Phase::Running || is_down || self.marks.is_settled(local, item, version)
    }

    /// Whether this record is about to be written, although it has not changed.
    pub(crate) fn is_repeating(&self, item: &Item) -> bool {
        self.phase == Phase::Running && !self.is_cut_off && self.marks.is_repeated(item)
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    /// An answer has waited for the catalog in vain.
    pub(crate) fn note_silence(&mut self) {
        self.is_cut_off = true;
    }

    /// The number of records that the catalog may lack.
    pub(crate) fn backlog(&self) -> usize {
        self.marks.len()
    }

    /// Whether something waits for the servers.
    pub(crate) fn is_pending(&self) -> bool {
        self.backlog() > 0 || self.comparison.unanswered_since.is_some()
    }

    /// For how long a change or a comparison has waited. A change counts from the first sample that finds it.
    pub(crate) fn sample_lag(&mut self, now: Now) -> Duration {
        let mut samples = self.lagging.into_iter().chain([(self.marks.version(), now.uptime)]);
        let is_running = self.phase == Phase::Running;
        self.lagging = samples.find(|(version, _)| is_running && self.marks.lack_change_until(*version));

        let since = self.lagging.map(|(_, since)| since).into_iter().chain(self.comparison.unanswered_since).min();
        since.filter(|_| is_running).map_or(Duration::ZERO, |since| now.uptime.saturating_sub(since))
    }

    pub(crate) fn deadline(&self) -> Option<Duration> {
        let can_compare = self.phase == Phase::Running && self.comparison.running.is_none() && self.calls.is_empty();
        let next_call = self.retry_at.or(can_compare.then_some(self.comparison.due));
        next_call.into_iter().chain(self.next_deferred).min()
    }

    /// Starts the calls that are due.
    pub(crate) fn poll(&mut self, local: &Local, now: Now, effects: &mut Vec<Effect>) {
        self.mark_deferred(local, now);
        self.is_stirred |= self.retry_at.take_if(|at| *at <= now.uptime).is_some();
        if self.phase != Phase::Running || self.comparison.running.is_some() || self.retry_at.is_some() {
            return;
        }
        if self.marks.take_wish_to_compare() {
            (self.comparison.due, self.comparison.needs_latest) = (now.uptime, true);
        }
        if self.comparison.due <= now.uptime || !self.comparison.has_ended_once {
            if self.calls.is_empty() {
                // Only the leader can tell what became of writes without a response.
                if now.uptime >= self.doubt_until && self.marks.has_doubts() {
                    self.marks.end_doubts();
                    self.comparison.needs_latest = true;
                }
                let latest = std::mem::take(&mut self.comparison.needs_latest);
                // A wish that comes during this comparison starts another one.
                (self.comparison.running, self.comparison.due) = (Some(latest), Duration::MAX);
                self.comparison.unanswered_since.get_or_insert(now.uptime);
                effects.push(Effect::Compare { latest });
            }
            return;
        }
        if !std::mem::take(&mut self.is_stirred) {
            return;
        }
        while self.has_room() {
            let next = self.marks.next_call(local, self.calls.is_empty());
            let Some((sent, mut call)) = next.or_else(|| self.report_gap(local, now)) else { return };
            for id in sent.checks() {
                self.deferred.remove(id);
            }
            self.last_call += 1;
            call.number = self.last_call;
            call.epoch = self.epoch;
            self.calls.insert(call.number, (sent, self.epoch));
            effects.push(Effect::Write(Box::new(call)));
        }
    }

    /// The report rides on a write of the node. It comes last, so that new services have their timelines.
    fn report_gap(&mut self, local: &Local, now: Now) -> Option<(Sent, Call)> {
        let gap = self.calls.is_empty().then(|| self.silence.take_gap(now))??;
        self.marks.note_node();

        let (sent, mut call) = self.marks.next_call(local, true)?;
        if let Command::Register(request) = &mut call.command {
            request.author = Some(Box::new(Author { gap: Some(gap), ..Author::default() }));
        }
        Some((sent, call))
    }

    /// After a failure, one call at a time finds out whether the servers are back.
    fn has_room(&self) -> bool {
        self.calls.len() < CALLS_MAX
            && (self.failures == 0 || self.calls.values().all(|(_, epoch)| *epoch < self.epoch))
    }

    fn mark_deferred(&mut self, local: &Local, now: Now) {
        if self.next_deferred.is_some_and(|next| next <= now.uptime) {
            for (id, _) in self.deferred.extract_if(.., |_, due| *due <= now.uptime) {
                self.marks.note_output(id, local);
            }
            (self.next_deferred, self.is_stirred) = (self.deferred.values().copied().min(), true);
        }
    }

    /// The leader has learned the current health through gossip. A write that has been held up must not undo that.
    pub(crate) fn withdraw_outdated(&self, effects: &mut Vec<Effect>) {
        let outdated = self.calls.iter().filter(|(_, (sent, _))| self.marks.has_changed_since(sent));
        effects.extend(outdated.map(|(number, _)| Effect::Withdraw { number: *number }));
    }

    /// Takes the outcome of a write. Returns the removals that the catalog now has.
    pub(crate) fn written(&mut self, number: u64, outcome: Outcome, local: &Local, now: Now) -> Vec<Item> {
        let Some((sent, epoch)) = self.calls.remove(&number) else { return Vec::new() };
        self.note_outcome(outcome, epoch, now);
        if outcome == Outcome::NoResponse {
            self.doubt_until = now.uptime + DOUBT;
            self.comparison.due = self.comparison.due.min(now.uptime + DOUBT_INTERVAL);
            // Like any other change, the newer one is tried at once.
            self.retry_at.take_if(|_| self.marks.has_changed_since(&sent));
        }
        match self.marks.settle(sent, outcome, local) {
            Verdict::Removed(items) => return items,
            Verdict::RetryLater => self.comparison.due = self.comparison.due.min(now.uptime + RETRY),
            Verdict::Nothing => {}
        }
        Vec::new()
    }

    fn note_outcome(&mut self, outcome: Outcome, epoch: u64, now: Now) {
        self.is_stirred = true;
        if !outcome.is_transient() {
            self.silence.note_answer(now);
            (self.failures, self.retry_at, self.is_cut_off) = (0, None, false);
        } else if epoch == self.epoch {
            self.epoch += 1;
            self.failures = self.failures.saturating_add(1);
            self.retry_at = Some(now.uptime + backoff(self.failures, now));
            // One failure may be only a change of the leader.
            self.is_cut_off |= self.failures > 1 && outcome != Outcome::Busy;
        }
    }

    /// Takes a comparison that has failed for now. Writes that do not depend on it go on.
    pub(crate) fn not_compared(&mut self, outcome: Outcome, now: Now) {
        self.comparison.needs_latest |= self.comparison.running.take() == Some(true);
        self.comparison.failures = self.comparison.failures.saturating_add(1);
        self.comparison.due = self.comparison.due.min(now.uptime + backoff(self.comparison.failures, now));
        self.note_outcome(if outcome.is_transient() { outcome } else { Outcome::Unreachable }, self.epoch, now);
        if !self.comparison.has_ended_once {
            self.comparison.due = now.uptime;
        }
    }

    /// Marks what differs from the listing. `None` if the agent's token may not read the catalog.
    pub(crate) fn compared(&mut self, listing: Option<&Listing>, local: &Local, now: Now) {
        let is_latest = self.comparison.running.take() == Some(true);
        if !self.comparison.has_ended_once && listing.is_none_or(|listing| listing.services.is_empty()) {
            // A new host has only waited for its cluster.
            self.silence = Silence::default();
        }
        (self.comparison.failures, self.comparison.has_ended_once) = (0, true);
        self.comparison.unanswered_since = None;
        self.note_outcome(Outcome::Done, self.epoch, now);
        let interval = local.settings.sync_interval.saturating_mul(scale_of(self.members));
        let is_retry = self.marks.awaits_comparison();
        match listing {
            Some(listing) => self.marks.compare(local, listing, is_latest, |id| self.deferred.contains_key(id)),
            // Other tokens may still write. Nothing is known to be in the catalog, but it is not all sent so often.
            None if is_retry
                || self.comparison.marked_all_at.is_none_or(|at| now.uptime >= at.saturating_add(interval)) =>
            {
                self.comparison.marked_all_at = Some(now.uptime);
                self.marks.compare(local, &Listing::default(), false, |_| false);
            }
            None => {}
        }
        self.marks.resume();
        let pause = match listing {
            _ if now.uptime < self.doubt_until => interval.min(DOUBT_INTERVAL),
            None => interval.min(RETRY),
            Some(_) => interval,
        };
        self.comparison.due = self.comparison.due.min(now.uptime.saturating_add(pause.mul_f64(1.0 + now.jitter / 8.0)));
    }
}

fn backoff(failures: u32, now: Now) -> Duration {
    let Some(doublings) = failures.checked_sub(2) else { return Duration::ZERO };
    BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(doublings)).min(BACKOFF_MAX).mul_f64(1.0 - now.jitter / 4.0)
}

/// The factor by which intervals are longer in a cluster of this size.
fn scale_of(members: usize) -> u32 {
    members.div_ceil(SCALE_THRESHOLD).max(1).next_power_of_two().ilog2() + 1
}

#[cfg(test)]
mod tests {
    use super::scale_of;

    #[test]
    fn large_clusters_compare_more_rarely() {
        // Consul's values.
        for (members, expected) in [(0, 1), (1, 1), (128, 1), (129, 2), (256, 2), (512, 3), (1024, 4), (8192, 7)] {
            assert_eq!(scale_of(members), expected, "{members}");
        }
    }
}
