//! Applies changes in the order of their arrival, and stores them.
//!
//! A registration is stored first, together with all changes behind it, and applied afterwards. Any other change takes
//! effect as soon as no registration is ahead of it. Its files are stale until a later commit succeeds.
//!
//! Invariants: while a commit holds changes, no other change of a definition is applied. So they have the same result
//! when they are applied as when they were stored.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use state::Error;

use super::answers::Waiter;
use super::{Effect, Notice, Owner, Request};
use crate::change::{Change, Durability};
use crate::store::files::FileId;
use crate::store::{Commit, Failure};
use crate::{Local, Now};

/// How many changes may wait for the disk.
const WAITING_MAX: usize = 10_000;
/// A commit that takes longer counts as failed, so that deregistrations behind it take effect.
const DISK_PATIENCE: Duration = Duration::from_secs(20);
/// Stale files that no request waits for are written after this time.
const RETRY: Duration = Duration::from_secs(5);
const HUNG: &str = "the disk has not answered for 20 s";

#[derive(Default)]
pub(super) struct Queue {
    waiting: VecDeque<Request>,
    /// The first waiting change is a registration that needs a commit.
    is_held_up: bool,
    commit: Option<Committing>,
    /// A commit has taken too long, and still runs. Nothing depends on its outcome.
    is_hung: bool,
    /// The files that may differ from the state.
    stale: BTreeSet<FileId>,
    /// Those of them that belong to removed records. They can be removed even from a full disk.
    withdrawn: BTreeSet<FileId>,
    /// The checks of refused registrations that the disk may have. There, such an ID may belong to another service.
    uncertain: BTreeSet<FileId>,
    /// The files of what was registered again unchanged. They go with the next commit, in case the disk has lost them.
    repeated: BTreeSet<FileId>,
    /// The changes that have taken effect, and wait for the next commit.
    applied: Vec<(Durability, Waiter)>,
    /// When the stale files are written, if no change needs a commit before.
    write_at: Option<Duration>,
    /// Why the last commit has failed.
    failure: Option<String>,
    /// The next commit has only the withdrawn files, because one with other files has failed.
    removes_only: bool,
}

struct Committing {
    since: Duration,
    /// How many of the waiting changes it holds.
    changes: usize,
    files_of_changes: BTreeSet<FileId>,
    stale: BTreeSet<FileId>,
    withdrawn: BTreeSet<FileId>,
    applied: Vec<(Durability, Waiter)>,
    removes_only: bool,
}

impl Queue {
    pub(super) fn is_storing_changes(&self) -> bool {
        self.commit.as_ref().is_some_and(|commit| commit.changes > 0)
    }

    pub(super) fn is_stale(&self, file: &FileId) -> bool {
        self.stale.contains(file) || self.commit.as_ref().is_some_and(|commit| commit.stale.contains(file))
    }

    pub(super) fn stale_count(&self) -> usize {
        self.stale.len() + self.commit.as_ref().map_or(0, |commit| commit.stale.len())
    }

    /// Has these files written soon.
    pub(super) fn note_stale(&mut self, files: impl IntoIterator<Item = FileId>) {
        for file in files {
            self.stale.insert(file);
            self.write_at = Some(Duration::ZERO);
        }
    }

    /// Has this file written with the next commit.
    pub(super) fn note_stale_for_later(&mut self, file: FileId, now: Now) {
        self.stale.insert(file);
        self.write_at.get_or_insert(now.uptime + RETRY);
    }

    /// Has the files of a change written that takes effect before it is stored.
    pub(super) fn note_withdrawn(&mut self, files: BTreeSet<FileId>, after: &Local) {
        self.withdrawn.extend(files.iter().filter(|file| after.content(file).is_none()).cloned());
        self.note_stale(files);
    }

    /// Removing only an uncertain check could leave a service without it.
    fn can_remove_alone(&self) -> bool {
        self.withdrawn.is_disjoint(&self.uncertain)
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        match &self.commit {
            Some(commit) => Some(commit.since + DISK_PATIENCE),
            None => self.write_at.filter(|_| !self.is_hung),
        }
    }
}

impl Owner {
    pub(super) fn enqueue(&mut self, request: Request, now: Now) {
        // A request without permission takes no place in the queue.
        let refusal = match self.queue.waiting.len() {
            0 => Ok(()),
            WAITING_MAX.. => Err(not_stored("too many changes are waiting for the disk")),
            _ => request.change.authorize(&self.local, &*request.may),
        };
        match refusal {
            Ok(()) => self.queue.waiting.push_back(request),
            Err(error) => self.effects.push(Effect::Answer { ticket: request.ticket, result: Err(error) }),
        }
        self.apply_waiting(now);
    }

    /// Applies the waiting changes, up to the first registration that must be stored.
    fn apply_waiting(&mut self, now: Now) {
        while !self.queue.is_held_up
            && let Some(request) = self.queue.waiting.pop_front()
        {
            let disk = if self.queue.is_hung { Disk::Failed(HUNG) } else { Disk::NotAsked };
            if let Some(request) = self.apply_request(request, disk, now) {
                self.queue.waiting.push_front(request);
                self.queue.is_held_up = true;
            }
        }
    }

    /// Applies or refuses a request. Returns it if it must be stored first.
    fn apply_request(&mut self, request: Request, disk: Disk<'_>, now: Now) -> Option<Request> {
        let (ticket, durability) = (request.ticket, request.change.durability());
        let refuse = |error| Effect::Answer { ticket, result: Err(error) };
        let draft = match request.change.draft(&self.local, &*request.may, now) {
            Ok(draft) => draft,
            Err(error) => {
                self.effects.push(refuse(error));
                return None;
            }
        };
        let files = if matches!(disk, Disk::HasIt) { BTreeSet::new() } else { self.files_of(&self.local, &draft) };
        if durability == Durability::Required && !files.is_empty() {
            let Disk::Failed(reason) = disk else { return Some(request) };
            self.effects.push(refuse(not_stored(reason)));
            return None;
        }
        if durability == Durability::Required && !matches!(disk, Disk::HasIt) && self.local.settings.is_durable {
            let services = draft.services.keys().cloned().map(FileId::Service);
            let checks = draft.checks.keys().cloned().map(FileId::Check);
            self.queue.repeated.extend(services.chain(checks));
        }
        let waits_for_disk = !files.is_empty() && durability != Durability::Later;
        self.queue.note_withdrawn(files, &draft.local);
        let waiter = self.apply_for(ticket, draft);
        if matches!(request.change, Change::Reload { .. }) {
            // The agent's tokens may be new as well.
            self.sync.compare_soon(now);
        }
        if waits_for_disk {
            self.queue.applied.push((durability, waiter));
        } else {
            self.answers.add(waiter, now);
        }
        None
    }

    pub(super) fn poll_queue(&mut self, now: Now) {
        if self.queue.commit.as_ref().is_some_and(|commit| commit.since + DISK_PATIENCE <= now.uptime) {
            self.queue.is_hung = true;
            self.end_commit(Err(Failure { reason: HUNG.to_owned(), may_persist: true }), now);
        }
        if self.queue.is_hung {
            let applied = std::mem::take(&mut self.queue.applied);
            self.answer_applied(applied, Some(HUNG), now);
        } else if self.queue.commit.is_none() {
            self.start_commit(now);
        }
    }

    fn start_commit(&mut self, now: Now) {
        let (local, queue) = (&self.local, &mut self.queue);
        queue.withdrawn.retain(|file| local.content(file).is_none());
        let removes_only =
            std::mem::take(&mut queue.removes_only) && !queue.withdrawn.is_empty() && queue.can_remove_alone();
        let is_due = !queue.repeated.is_empty() || queue.write_at.is_some_and(|at| at <= now.uptime);
        if !removes_only && !queue.is_held_up && !is_due {
            return;
        }
        let (changes, files_of_changes, after) =
            if removes_only { (0, BTreeSet::new(), self.local.clone()) } else { self.rehearse(now) };
        let queue = &mut self.queue;
        let withdrawn = std::mem::take(&mut queue.withdrawn);
        let stale = if removes_only {
            queue.stale.retain(|file| !withdrawn.contains(file));
            withdrawn.clone()
        } else {
            queue.write_at = None;
            std::mem::take(&mut queue.stale)
        };
        let mut commit: Commit =
            stale.union(&files_of_changes).map(|file| (file.clone(), after.content(file))).collect();
        if !removes_only {
            let repeated = std::mem::take(&mut queue.repeated).into_iter();
            commit.extend(repeated.filter_map(|file| after.content(&file).map(|content| (file, Some(content)))));
        }
        let (applied, removes_only) = (std::mem::take(&mut queue.applied), commit.values().all(Option::is_none));
        queue.commit =
            Some(Committing { since: now.uptime, changes, files_of_changes, stale, withdrawn, applied, removes_only });
        self.effects.push(Effect::Commit(commit));
    }

    /// Makes all waiting changes on a copy. Returns their number, their files, and the copy.
    fn rehearse(&self, now: Now) -> (usize, BTreeSet<FileId>, Local) {
        let (mut files, mut local) = (BTreeSet::new(), self.local.clone());
        for request in &self.queue.waiting {
            if let Ok(draft) = request.change.draft(&local, &*request.may, now) {
                files.extend(self.files_of(&local, &draft));
                local = draft.local;
            }
        }
        (self.queue.waiting.len(), files, local)
    }

    pub(super) fn committed(&mut self, result: Result<(), Failure>, now: Now) {
        if !std::mem::take(&mut self.queue.is_hung) {
            self.end_commit(result, now);
        }
    }

    fn end_commit(&mut self, result: Result<(), Failure>, now: Now) {
        let Some(commit) = self.queue.commit.take() else { return };
        let disk = match &result {
            Ok(()) => {
                let has_new_files = !commit.removes_only && commit.stale.len() + commit.files_of_changes.len() > 0;
                if has_new_files && self.queue.failure.take().is_some() {
                    self.effects.push(Effect::Log(Notice::DiskRecovered));
                }
                self.queue.uncertain.retain(|file| !commit.stale.contains(file));
                self.answer_applied(commit.applied, None, now);
                Disk::HasIt
            }
            Err(Failure { reason, may_persist }) => {
                if self.queue.failure.replace(reason.clone()).as_ref() != Some(reason) {
                    self.effects.push(Effect::Log(Notice::DiskFailed { reason: reason.clone() }));
                }
                let queue = &mut self.queue;
                queue.stale.extend(commit.stale);
                if *may_persist {
                    let checks = commit.files_of_changes.iter().filter(|file| matches!(file, FileId::Check(_)));
                    queue.uncertain.extend(checks.cloned());
                    queue.stale.extend(commit.files_of_changes);
                }
                if !queue.stale.is_empty() {
                    queue.write_at.get_or_insert(now.uptime + RETRY);
                }

                let has_removals = commit.withdrawn.iter().any(|file| self.local.content(file).is_none());
                queue.withdrawn.extend(commit.withdrawn);
                queue.removes_only = !commit.removes_only && queue.can_remove_alone();
                if queue.removes_only && has_removals {
                    queue.applied.extend(commit.applied);
                } else {
                    self.answer_applied(commit.applied, Some(reason), now);
                }
                Disk::Failed(reason)
            }
        };
        let held: Vec<_> = self.queue.waiting.drain(..commit.changes).collect();
        for request in held {
            self.apply_request(request, disk, now);
        }
        self.queue.is_held_up = false;
        self.apply_waiting(now);
    }

    fn answer_applied(&mut self, applied: Vec<(Durability, Waiter)>, failure: Option<&str>, now: Now) {
        for (durability, waiter) in applied {
            match failure.filter(|_| durability == Durability::Reported) {
                Some(reason) => {
                    let error = not_stored(&format!("{reason}. The removal is in effect, but a restart may undo it"));
                    self.effects.push(Effect::Answer { ticket: waiter.ticket, result: Err(error) });
                }
                None => self.answers.add(waiter, now),
            }
        }
    }
}

/// What the disk has done with a change.
#[derive(Clone, Copy)]
enum Disk<'a> {
    NotAsked,
    HasIt,
    Failed(&'a str),
}

fn not_stored(reason: &str) -> Error {
    Error::failed(format!("failed to persist: {reason}"))
}
