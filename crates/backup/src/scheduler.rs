//! The schedule of one target, as a state machine. Its caller runs the [`Step`] that is next, and reports the result.
//!
//! It first looks for the newest good backup of its cluster, and waits for the rest of the interval. Then it takes an
//! archive, publishes it, reads it back, and prunes.
//!
//! Invariants:
//! - Only the step that has failed is repeated, until the next backup is due.
//! - A failed deletion neither stops the others nor causes a backup.
//! - The wall clock names backups and dates the one found at the start. All waiting uses the monotonic clock.

use std::collections::BTreeMap;
use std::time::Duration;

use wire::time::GoTime;

use crate::name::Backup;
use crate::origin::{Contents, Origin};
use crate::retention::surplus;

/// A failed step is repeated after this time, or after the interval if that is shorter.
const RETRY: Duration = Duration::from_secs(60);
/// The newest backup is read again after this time.
const RECHECK: Duration = Duration::from_secs(24 * 3600);
/// After this many unreadable backups, a search or a pruning gives up. The credentials may not allow reading.
const UNREADABLE_MAX: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Storage {
    /// Publishing uses the archive up.
    Directory,
    Bucket,
    /// Each backup replaces the last one, and the bucket keeps versions. Nothing is deleted.
    OneObject,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Rules {
    /// Zero means one backup, at once.
    pub interval: Duration,
    /// Zero keeps all.
    pub retain: usize,
    pub storage: Storage,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Now {
    /// Monotonic, since the scheduler was created.
    pub uptime: Duration,
    pub wall: GoTime,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Ask the servers for their cluster and index.
    Identify,
    List,
    /// Read the beginning of a backup.
    Inspect(Backup),
    /// Read all of it.
    Verify(Backup),
    /// Write and verify an archive with this time. It replaces the one taken before.
    Take(GoTime),
    /// Give that archive its name.
    Publish(Backup),
    Delete(Backup),
    /// This step has no result. `holds_archive` says whether the one that was taken is still needed.
    Wait {
        span: Duration,
        holds_archive: bool,
    },
}

/// The result of a step that has succeeded.
#[derive(Debug)]
pub(crate) enum Done {
    Identified(Origin),
    Listed(Vec<Backup>),
    Read(Contents),
    Taken(Backup, Origin),
    /// Published or deleted.
    Changed,
}

/// What is worth a log line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    Saved(Backup),
    Failed(String),
    FailedToPrune(String),
    /// Nothing is to be done for a while.
    Resting,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    /// The newest backup that is known to restore.
    pub last: Option<Backup>,
    /// Its age. Without one, the time since the start.
    pub age: Duration,
    /// Empty unless the last attempt has failed.
    pub error: String,
    /// Empty unless old backups could not be deleted.
    pub prune_error: String,
    /// Failures in a row. Those of deletions do not count.
    pub failures: u32,
    pub is_resting: bool,
}

#[derive(Debug, Clone)]
struct Made {
    backup: Backup,
    origin: Origin,
}

#[derive(Debug, Clone)]
struct Good {
    made: Made,
    /// When it was last read, and how old it was then.
    read_at: Duration,
    age: Duration,
}

#[derive(Debug, Clone)]
enum Phase {
    Identify,
    List(Origin),
    /// The newest candidate is the last one.
    Search {
        own: Origin,
        candidates: Vec<Backup>,
        unreadable: u32,
    },
    Rest,
    Recheck(Made),
    Take,
    Publish(Made),
    Confirm(Made),
    /// Deletes what was published, because it is damaged.
    Discard(Made, String),
    Relist,
    Survey {
        unknown: Vec<Backup>,
        unreadable: u32,
    },
    /// The next one to delete is the last one.
    Prune(Vec<Backup>),
}

#[derive(Debug)]
pub(crate) struct Scheduler {
    rules: Rules,
    phase: Phase,
    /// What the listed backups hold. Those that were not read yet are missing.
    known: BTreeMap<Backup, Contents>,
    last: Option<Good>,
    /// When the next backup is due, and when the last one began.
    due: Duration,
    began: Duration,
    took_over: Duration,
    /// The end of the pause after a failure.
    paused_until: Option<Duration>,
    /// When a failed pruning is repeated, and the pause before that.
    prune_again: Option<(Duration, Duration)>,
    /// The first error of the pruning that is under way.
    pruning_error: Option<String>,
    status: Status,
}

impl Scheduler {
    pub(crate) fn new(rules: Rules) -> Self {
        Scheduler {
            rules,
            phase: Phase::Rest,
            known: BTreeMap::new(),
            last: None,
            due: Duration::ZERO,
            began: Duration::ZERO,
            took_over: Duration::ZERO,
            paused_until: None,
            prune_again: None,
            pruning_error: None,
            status: Status::default(),
        }
    }

    /// Call it before the first step, and whenever someone else may have made backups. A step under way is forgotten.
    pub(crate) fn begin(&mut self, uptime: Duration) {
        if matches!(self.phase, Phase::Publish(_) | Phase::Discard(..)) {
            self.due = Duration::ZERO;
        }
        self.phase = if self.rules.interval.is_zero() { Phase::Take } else { Phase::Identify };
        (self.paused_until, self.status.failures, self.status.is_resting) = (None, 0, false);
        self.took_over = uptime;
    }

    /// Makes the next backup due.
    pub(crate) fn hurry(&mut self, uptime: Duration) {
        self.due = self.due.min(uptime);
    }

    pub(crate) fn status(&self, uptime: Duration) -> Status {
        let (last, age) = match (&self.phase, &self.last) {
            // Another leader may have made the newer backups.
            (Phase::List(_) | Phase::Search { .. }, _) => (None, uptime.saturating_sub(self.took_over)),
            (_, Some(last)) => (Some(last.made.backup.clone()), last.age + uptime.saturating_sub(last.read_at)),
            (_, None) => (None, uptime),
        };
        Status { last, age, ..self.status.clone() }
    }

    pub(crate) fn next(&mut self, now: Now) -> Step {
        let step = self.choose(now);
        self.status.is_resting = matches!(step, Step::Wait { .. });
        step
    }

    fn choose(&mut self, now: Now) -> Step {
        if let Some(until) = self.paused_until {
            let holds_archive = matches!(self.phase, Phase::Publish(_) | Phase::Confirm(_));
            if now.uptime < until || self.rules.interval.is_zero() {
                return Step::Wait { span: until.saturating_sub(now.uptime), holds_archive };
            }
            self.paused_until = None;
            if now.uptime >= self.due && (holds_archive || matches!(self.phase, Phase::Recheck(_))) {
                self.phase = Phase::Take;
            }
        }
        if matches!(self.phase, Phase::Rest) {
            self.wake(now.uptime);
        }
        // A new search has found nothing that ends the last failure. It is repeated like any step that fails.
        if matches!(self.phase, Phase::Rest) && !self.status.error.is_empty() && !self.rules.interval.is_zero() {
            let span = RETRY.min(self.rests_until().saturating_sub(now.uptime));
            (self.phase, self.paused_until) = (Phase::Identify, Some(now.uptime + span));
            return Step::Wait { span, holds_archive: false };
        }
        match &self.phase {
            Phase::Identify => Step::Identify,
            Phase::List(_) | Phase::Relist => Step::List,
            Phase::Search { candidates, .. } => {
                let candidate = last_of(candidates);
                if self.known.contains_key(&candidate) { Step::Verify(candidate) } else { Step::Inspect(candidate) }
            }
            Phase::Rest => Step::Wait { span: self.rests_until().saturating_sub(now.uptime), holds_archive: false },
            Phase::Take => {
                self.began = now.uptime;
                Step::Take(now.wall)
            }
            Phase::Publish(made) => {
                // An earlier upload under this name may have been damaged.
                self.known.remove(&made.backup);
                Step::Publish(made.backup.clone())
            }
            Phase::Confirm(made) | Phase::Recheck(made) => Step::Verify(made.backup.clone()),
            Phase::Discard(made, _) => Step::Delete(made.backup.clone()),
            Phase::Survey { unknown, .. } => Step::Inspect(last_of(unknown)),
            Phase::Prune(surplus) => Step::Delete(last_of(surplus)),
        }
    }

    fn rests_until(&self) -> Duration {
        let others = [self.last.as_ref().map(|last| last.read_at + RECHECK), self.prune_again.map(|(at, _)| at)];
        others.into_iter().flatten().fold(self.due, Duration::min)
    }

    fn wake(&mut self, uptime: Duration) {
        if self.rules.interval.is_zero() || uptime < self.rests_until() {
            return;
        }
        self.phase = match &self.last {
            // Before a pruning too, because nothing may be deleted for a backup that is no longer good.
            Some(last) if uptime < self.due => Phase::Recheck(last.made.clone()),
            _ => Phase::Take,
        };
    }

    /// Takes the result of the step that [`Scheduler::next`] has returned.
    pub(crate) fn record(&mut self, result: Result<Done, String>, now: Now) -> Option<Event> {
        match (std::mem::replace(&mut self.phase, Phase::Rest), result) {
            (Phase::Identify, Ok(Done::Identified(own))) => self.enter(Phase::List(own)),
            (Phase::List(own), Ok(Done::Listed(mut candidates))) => {
                self.keep_known(&candidates);
                candidates.retain(|backup| !backup.is_after(now.wall));
                self.search(own, candidates, 0, now.uptime)
            }
            // If the target is broken, the backup reports the cause.
            (Phase::List(_), Err(_)) => None,
            (Phase::Search { own, mut candidates, unreadable }, Err(_)) => {
                candidates.pop();
                self.search(own, candidates, unreadable + 1, now.uptime)
            }
            (Phase::Search { own, candidates, unreadable }, Ok(Done::Read(contents))) => {
                let backup = last_of(&candidates);
                let is_verified = self.known.insert(backup.clone(), contents.clone()).is_some();
                match contents {
                    Contents::Archive(origin) if is_verified && own.is_served_by(&origin) => {
                        let age = now.wall.since(&backup.time).to_std();
                        self.adopt(Good { made: Made { backup, origin }, read_at: now.uptime, age }, now.uptime)
                    }
                    Contents::Damaged { origin: Some(origin), reason } if own.follows(&origin) => {
                        self.search(own, candidates, unreadable, now.uptime);
                        Some(Event::Failed(format!("{} is no longer good: {reason}", backup.name)))
                    }
                    _ => self.search(own, candidates, unreadable, now.uptime),
                }
            }
            (Phase::Take, Ok(Done::Taken(backup, origin))) => {
                self.due = self.began + self.rules.interval;
                self.enter(Phase::Publish(Made { backup, origin }))
            }
            (Phase::Publish(made), Ok(Done::Changed)) => self.enter(Phase::Confirm(made)),
            (Phase::Publish(made), Err(error)) => self.fail(self.publish_again(made), error, now),
            (Phase::Confirm(made), Ok(Done::Read(contents))) => self.confirm(made, contents, now),
            (Phase::Confirm(made), Err(error)) => {
                self.fail(Phase::Confirm(made), format!("failed to read the backup back: {error}"), now)
            }
            // If it stays, its label shows that it is damaged.
            (Phase::Discard(made, error), _) => self.fail(self.publish_again(made), error, now),
            (Phase::Recheck(made), Ok(Done::Read(contents))) => self.recheck(made, contents, now),
            (Phase::Recheck(made), Err(error)) => {
                self.fail(Phase::Recheck(made), format!("failed to read the newest backup: {error}"), now)
            }
            (phase @ (Phase::Identify | Phase::Take), Err(error)) => self.fail(phase, error, now),
            (phase, result) => self.record_pruning(phase, result, now.uptime),
        }
    }

    fn enter(&mut self, phase: Phase) -> Option<Event> {
        self.phase = phase;
        None
    }

    fn fail(&mut self, again: Phase, error: String, now: Now) -> Option<Event> {
        let pause = self.rules.interval.min(RETRY);
        (self.phase, self.paused_until) = (again, Some(now.uptime + pause));
        (self.status.error, self.status.failures) = (error.clone(), self.status.failures.saturating_add(1));
        Some(Event::Failed(error))
    }

    fn publish_again(&self, made: Made) -> Phase {
        if self.rules.storage == Storage::Directory { Phase::Take } else { Phase::Publish(made) }
    }

    fn keep_known(&mut self, listed: &[Backup]) {
        self.known.retain(|backup, _| listed.binary_search(backup).is_ok());
    }

    /// Goes on with the newest candidate that may be a good backup of this cluster.
    fn search(&mut self, own: Origin, mut candidates: Vec<Backup>, unreadable: u32, uptime: Duration) -> Option<Event> {
        let is_of_no_use = |backup: &mut Backup| {
            self.known
                .get(backup)
                .is_some_and(|known| !matches!(known, Contents::Archive(origin) if own.is_served_by(origin)))
        };
        while candidates.pop_if(is_of_no_use).is_some() {}
        if candidates.is_empty() && unreadable == 0 {
            (self.last, self.due, self.prune_again) = (None, Duration::ZERO, None);
        }
        if candidates.is_empty() || unreadable >= UNREADABLE_MAX {
            return None;
        }
        // An election or a new lock must not cost another download.
        match self.last.clone().filter(|last| Some(&last.made.backup) == candidates.last()) {
            Some(last) => self.adopt(last, uptime),
            None => self.enter(Phase::Search { own, candidates, unreadable }),
        }
    }

    /// Follows the schedule of a backup that was found.
    fn adopt(&mut self, good: Good, uptime: Duration) -> Option<Event> {
        self.due = good.read_at + self.rules.interval.saturating_sub(good.age);
        if self.due > uptime {
            self.status.error.clear();
        }
        self.last = Some(good);
        None
    }

    fn confirm(&mut self, made: Made, contents: Contents, now: Now) -> Option<Event> {
        if let Some(reason) = self.note_damage(&made, contents) {
            let error = format!("the stored backup is not the one that was written: {reason}");
            if self.rules.storage == Storage::OneObject {
                self.last = None;
                return self.fail(Phase::Publish(made), error, now);
            }
            return self.enter(Phase::Discard(made, error));
        }
        let saved = made.backup.clone();
        self.last = Some(Good { made, read_at: now.uptime, age: now.uptime.saturating_sub(self.began) });
        (self.status.error, self.status.failures) = (String::new(), 0);
        self.begin_pruning();
        Some(Event::Saved(saved))
    }

    fn recheck(&mut self, made: Made, contents: Contents, now: Now) -> Option<Event> {
        let age = self.status(now.uptime).age;
        if let Some(reason) = self.note_damage(&made, contents) {
            (self.last, self.due, self.prune_again) = (None, Duration::ZERO, None);
            return self.fail(Phase::Identify, format!("{} is no longer good: {reason}", made.backup.name), now);
        }
        self.last = Some(Good { made, read_at: now.uptime, age });
        (self.status.error, self.status.failures) = (String::new(), 0);
        if self.prune_again.is_some() {
            self.begin_pruning();
        }
        None
    }

    /// Returns why the stored backup is not the one that was made, if it is not.
    fn note_damage(&mut self, made: &Made, contents: Contents) -> Option<String> {
        let reason = match &contents {
            Contents::Archive(origin) if *origin == made.origin => None,
            Contents::Damaged { reason, .. } => Some(reason.clone()),
            Contents::Archive(_) | Contents::Opaque => Some("it is another one".to_owned()),
        };
        // A backup with a static name is never listed under its own time.
        if self.rules.storage != Storage::OneObject {
            self.known.insert(made.backup.clone(), contents);
        }
        reason
    }

    fn begin_pruning(&mut self) {
        if self.rules.retain > 0 && self.rules.storage != Storage::OneObject {
            (self.phase, self.pruning_error) = (Phase::Relist, None);
        }
    }

    fn record_pruning(&mut self, phase: Phase, result: Result<Done, String>, uptime: Duration) -> Option<Event> {
        let (done, has_failed) = match result {
            Ok(done) => (Some(done), false),
            Err(error) => {
                self.pruning_error.get_or_insert(error);
                (None, true)
            }
        };
        self.phase = match (phase, done) {
            (Phase::Relist, Some(Done::Listed(mut unknown))) => {
                self.keep_known(&unknown);
                unknown.retain(|backup| !self.known.contains_key(backup));
                self.survey(unknown, 0)
            }
            (Phase::Survey { mut unknown, unreadable }, done) => {
                if let (Some(backup), Some(Done::Read(contents))) = (unknown.pop(), done) {
                    self.known.insert(backup, contents);
                }
                self.survey(unknown, unreadable + u32::from(has_failed))
            }
            (Phase::Prune(mut surplus), _) => {
                if let Some(deleted) = surplus.pop().filter(|_| !has_failed) {
                    self.known.remove(&deleted);
                }
                if surplus.is_empty() { Phase::Rest } else { Phase::Prune(surplus) }
            }
            _ => Phase::Rest,
        };
        if matches!(self.phase, Phase::Rest) { self.end_pruning(uptime) } else { None }
    }

    /// A backup that cannot be read is neither counted nor deleted.
    fn survey(&mut self, unknown: Vec<Backup>, unreadable: u32) -> Phase {
        if !unknown.is_empty() && unreadable < UNREADABLE_MAX {
            return Phase::Survey { unknown, unreadable };
        }
        let last = self.last.as_ref().map(|last| &last.made).filter(|made| self.known.contains_key(&made.backup));
        let Some(Made { backup, origin }) = last else {
            self.pruning_error.get_or_insert_with(|| "the listing does not have the newest backup".to_owned());
            return Phase::Rest;
        };
        let mut surplus = surplus(self.known.iter(), (backup, origin), self.rules.retain, self.rules.interval);
        surplus.reverse();
        if surplus.is_empty() { Phase::Rest } else { Phase::Prune(surplus) }
    }

    /// The pause doubles, because an object may be under a legal hold for years.
    fn end_pruning(&mut self, uptime: Duration) -> Option<Event> {
        let error = self.pruning_error.take();
        let pause = self.prune_again.map_or(RETRY, |(_, pause)| (pause * 2).min(RECHECK));
        self.prune_again = error.is_some().then_some((uptime + pause, pause));
        self.status.prune_error = error.clone().unwrap_or_default();
        error.map(Event::FailedToPrune)
    }
}

fn last_of(backups: &[Backup]) -> Backup {
    backups.last().expect("a phase ends with its last backup").clone()
}
