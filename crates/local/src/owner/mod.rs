//! The one owner of an agent's services and checks.
//!
//! Pass each input to [`Owner::handle`], then call [`Owner::poll`], and again at [`Owner::deadline`]. Publish
//! [`Owner::local`] before performing the effects, so that a client sees its own change.
//!
//! A request waits in `queue.rs` for its turn and for the disk, and then in `answers.rs` for the catalog.

mod answers;
mod queue;
mod runs;
#[cfg(test)]
mod tests;
mod warnings;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use state::Error;
use state::catalog::{NodeService, Proxy};
use state::health::{HealthCheck, is_maintenance};

use self::answers::{Answers, Waiter};
use self::queue::Queue;
use self::runs::Runs;
use crate::change::{Change, Draft};
use crate::check::Verdict;
use crate::check::definition::CheckType;
use crate::records::Basis;
use crate::store::files::{FileId, StoredStatus};
use crate::store::{Commit, Failure, Loaded};
use crate::sync::{Call, Item, Listing, Outcome, Sync};
use crate::{Local, Now, Settings};

/// A change that a client asks for.
pub struct Request {
    /// Names the request in its answer.
    pub ticket: u64,
    pub change: Change,
    pub may: Arc<dyn Authorizer>,
}

pub enum Input {
    Request(Request),
    /// The result of a check that [`Effect::Start`] has started.
    Result {
        check_id: String,
        run: u64,
        verdict: Verdict,
    },
    /// The central defaults of a proxy were read.
    Defaults {
        written: Arc<NodeService>,
        proxy: Box<Proxy>,
    },
    /// The end of [`Effect::Commit`].
    Committed(Result<(), Failure>),
    /// The end of [`Effect::Compare`].
    Compared(Result<Listing, Outcome>),
    /// The end of [`Effect::Write`].
    Written {
        number: u64,
        outcome: Outcome,
    },
    /// Asks for an answer once the catalog has the current outputs of the checks that fail.
    WriteOutputs {
        ticket: u64,
    },
    /// A server is known, and the configuration is registered.
    StartSync,
    /// The agent leaves the cluster. The leader removes its records, and they must not come back.
    StopSync,
    /// The catalog may have changed, or may now accept what it has refused.
    CompareSoon,
    /// A server has come up.
    ServerUp,
    /// The agent has told the leader through gossip how its instances are, because the catalog lags.
    Reported,
    /// The number of members of the LAN pool.
    Members(usize),
}

#[derive(Debug)]
pub enum Effect {
    Answer {
        ticket: u64,
        result: Result<(), Error>,
    },
    /// Runs a check, instead of the one that has its ID.
    Start(Run),
    Stop {
        check_id: String,
    },
    /// Writes files durably. Only one commit is under way at a time.
    Commit(Commit),
    /// Stores or removes the status of a TTL check. Nothing waits for that.
    StoreStatus {
        check_id: String,
        status: Option<StoredStatus>,
    },
    /// Reads this node's records, from the leader if `latest` is set.
    Compare {
        latest: bool,
    },
    Write(Box<Call>),
    /// Stops waiting for a write, and does not send it any more. It still ends with [`Input::Written`].
    Withdraw {
        number: u64,
    },
    Log(Notice),
}

/// A check that probes its target, or follows another node.
#[derive(Debug)]
pub struct Run {
    pub check_id: String,
    /// Names this run in its results.
    pub number: u64,
    pub definition: Arc<CheckType>,
    pub token: String,
    /// It has no result for its target yet, and should run at once.
    pub is_urgent: bool,
}

/// An event for the log.
#[derive(Debug, Clone, PartialEq)]
pub enum Notice {
    /// A check has a new status, or its first result.
    Status {
        check: Arc<HealthCheck>,
        has_missed_ttl: bool,
    },
    /// The ID is empty for the node.
    Maintenance {
        service_id: String,
        is_on: bool,
    },
    Reaped {
        service_id: String,
    },
    NotExposed {
        check_id: String,
    },
    /// A stored check cannot run, and stays critical.
    BrokenCheck {
        check_id: String,
        reason: String,
    },
    /// A registration cannot do what its author means. The ID is empty for a check of the node.
    Mistake {
        service_id: String,
        text: String,
    },
    /// The first failure of the disk, and the first success after it.
    DiskFailed {
        reason: String,
    },
    DiskRecovered,
}

/// How much the disk and the catalog lag behind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backlog {
    pub unstored_files: usize,
    pub unsynced_records: usize,
}

pub struct Owner {
    local: Local,
    queue: Queue,
    runs: Runs,
    sync: Sync,
    answers: Answers,
    reap_at: Duration,
    /// Count the changes of `local`, and those of them that concern the services or their exposed checks.
    version: u64,
    services_version: u64,
    effects: Vec<Effect>,
}

impl Owner {
    /// Registers what the data directory has. A [`Change::Reload`] must follow.
    #[must_use]
    pub fn new(settings: Settings, loaded: Loaded, now: Now) -> Self {
        let mut owner = Owner {
            reap_at: now.uptime.saturating_add(settings.check_reap_interval),
            local: Local::new(settings),
            queue: Queue::default(),
            runs: Runs::default(),
            sync: Sync::default(),
            answers: Answers::default(),
            version: 0,
            services_version: 0,
            effects: Vec::new(),
        };
        let mut draft = Draft::new(&owner.local, now);
        draft.restore(loaded);
        owner.queue.note_stale(draft.stale_files.iter().cloned());
        owner.apply(draft.finish());
        owner
    }

    #[must_use]
    pub fn local(&self) -> &Local {
        &self.local
    }

    /// Changes whenever [`Owner::local`] does.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Changes whenever a service or its exposed paths may have changed.
    #[must_use]
    pub fn services_version(&self) -> u64 {
        self.services_version
    }

    #[must_use]
    pub fn backlog(&self) -> Backlog {
        Backlog { unstored_files: self.queue.stale_count(), unsynced_records: self.sync.backlog() }
    }

    /// Whether [`Owner::sample_lag`] may find a lag.
    #[must_use]
    pub fn awaits_servers(&self) -> bool {
        self.sync.is_pending()
    }

    /// For how long the agent has tried in vain to bring the catalog up to date. Call it regularly while it awaits servers.
    pub fn sample_lag(&mut self, now: Now) -> Duration {
        self.sync.sample_lag(now)
    }

    pub fn handle(&mut self, input: Input, now: Now) {
        match input {
            Input::Request(request) if request.change.is_ordered() => self.enqueue(request, now),
            Input::Request(Request { ticket, change, may }) => match change.draft(&self.local, &*may, now) {
                Ok(draft) => {
                    let waiter = self.apply_for(ticket, draft);
                    self.answers.add(waiter, now);
                }
                Err(error) => self.effects.push(Effect::Answer { ticket, result: Err(error) }),
            },
            Input::Result { check_id, run, verdict } => {
                if let Some(verdict) = self.runs.admit(&self.local, &check_id, run, verdict) {
                    self.update(now, |draft| draft.set_verdict(&check_id, &verdict));
                }
            }
            Input::Defaults { written, proxy } => self.update(now, |draft| draft.complete_proxy(&written, *proxy)),
            Input::Committed(result) => self.committed(result, now),
            Input::Compared(Ok(listing)) => self.compared(Some(&listing), now),
            Input::Compared(Err(Outcome::Denied)) => self.compared(None, now),
            Input::Compared(Err(outcome)) => self.sync.not_compared(outcome, now),
            Input::Written { number, outcome } => {
                for item in self.sync.written(number, outcome, &self.local, now) {
                    self.forget_removal(item, now);
                }
            }
            Input::WriteOutputs { ticket } => {
                let items = self.sync.release_failing_outputs(&self.local);
                self.answers.add(Waiter { ticket, items, version: self.sync.version(), awaits_repeats: false }, now);
            }
            Input::StartSync => self.sync.start(),
            Input::StopSync => self.sync.stop(),
            Input::CompareSoon => self.sync.compare_soon(now),
            Input::ServerUp => self.sync.note_server_up(now),
            Input::Reported => self.sync.withdraw_outdated(&mut self.effects),
            Input::Members(count) => self.sync.note_members(count),
        }
    }

    /// Does what is due, and returns the effects since the last call.
    pub fn poll(&mut self, now: Now) -> Vec<Effect> {
        while let Some((check_id, verdict)) = self.runs.expire(now, &mut self.effects) {
            self.update(now, |draft| draft.miss_ttl(&check_id, &verdict));
        }
        if self.reap_deadline().is_some_and(|at| at <= now.uptime) {
            self.reap(now);
        }
        self.poll_queue(now);
        self.sync.poll(&self.local, now, &mut self.effects);
        self.answers.poll(&self.local, &mut self.sync, now, &mut self.effects);
        std::mem::take(&mut self.effects)
    }

    /// When [`Owner::poll`] has something to do without an input.
    #[must_use]
    pub fn deadline(&self) -> Option<Duration> {
        let answers = self.answers.deadline(&self.local, &self.sync);
        [self.runs.deadline(), self.reap_deadline(), self.queue.deadline(), self.sync.deadline(), answers]
            .into_iter()
            .flatten()
            .min()
    }

    /// Nothing is reaped while changes are being stored: they were validated without that.
    fn reap_deadline(&self) -> Option<Duration> {
        (!self.queue.is_storing_changes()).then_some(self.reap_at)
    }

    fn reap(&mut self, now: Now) {
        self.reap_at = now.uptime.saturating_add(self.local.settings.check_reap_interval);
        let mut draft = Draft::new(&self.local, now);
        let reaped = draft.reap();
        self.effects.extend(reaped.into_iter().map(|service_id| Effect::Log(Notice::Reaped { service_id })));
        let draft = draft.finish();
        let files = self.files_of(&self.local, &draft);
        self.queue.note_withdrawn(files, &draft.local);
        self.apply(draft);
    }

    fn compared(&mut self, listing: Option<&Listing>, now: Now) {
        let mut draft = Draft::new(&self.local, now);
        self.sync.adopt(listing.unwrap_or(&Listing::default()), &mut draft);
        Runs::store_adopted(&draft, &mut self.effects);
        self.apply(draft.finish());
        self.sync.compared(listing, &self.local, now);
    }

    fn forget_removal(&mut self, item: Item, now: Now) {
        if self.local.removed.remove(&item).is_some() && self.local.settings.has_acls && self.local.settings.is_durable
        {
            self.queue.note_stale_for_later(FileId::Removal(item), now);
        }
    }

    /// Makes a change that needs no file.
    fn update(&mut self, now: Now, change: impl FnOnce(&mut Draft)) {
        let mut draft = Draft::new(&self.local, now);
        change(&mut draft);
        self.apply(draft.finish());
    }

    /// Makes a draft the current state. Returns the records that it concerns.
    fn apply(&mut self, draft: Draft) -> Vec<Item> {
        let mut items = self.sync.note(&self.local, &draft);
        self.runs.follow(&self.local, &draft, &mut self.effects);
        self.log_statuses(&draft);
        self.version += u64::from(!items.is_empty());
        if draft.changes_definitions() {
            self.services_version += 1;
            warnings::log_new_mistakes(&self.local, &draft, &mut self.effects);
        }
        items.extend(draft.heartbeats.iter().map(|(id, ..)| Item::check(id)));
        self.effects.extend(draft.unexposed.into_iter().map(|check_id| Effect::Log(Notice::NotExposed { check_id })));
        self.local = draft.local;
        items
    }

    fn log_statuses(&mut self, draft: &Draft) {
        for id in draft.checks.keys() {
            let old = self.local.check(id);
            let new = draft.local.check(id);
            if let Some(own) = old.xor(new).filter(|_| is_maintenance(id)) {
                let service_id = own.check.service_id.clone();
                self.effects.push(Effect::Log(Notice::Maintenance { service_id, is_on: new.is_some() }));
            }

            let Some((old, new)) = old.zip(new) else { continue };
            let is_first_result = old.basis == Basis::Awaited && new.basis == Basis::Known;
            let has_missed_ttl = draft.missed_ttl.as_ref() == Some(id);

            if old.status() != new.status() || is_first_result || has_missed_ttl {
                self.effects.push(Effect::Log(Notice::Status { check: Arc::clone(&new.check), has_missed_ttl }));
            }
        }
    }

    fn apply_for(&mut self, ticket: u64, draft: Draft) -> Waiter {
        let before = self.sync.version();
        let mut items = self.apply(draft);
        let version = self.sync.version();
        // A request that changes nothing waits only for an equal one that is just being written.
        if version == before && self.sync.is_cut_off() {
            items.clear();
        }
        Waiter { ticket, items, version, awaits_repeats: version != before }
    }

    /// The files that must be written to make a draft durable.
    fn files_of(&self, before: &Local, draft: &Draft) -> BTreeSet<FileId> {
        if !before.settings.is_durable {
            return BTreeSet::new();
        }
        let services =
            draft.services.keys().flat_map(|id| [FileId::Service(id.clone()), FileId::Removal(Item::service(id))]);
        let checks = draft.checks.keys().flat_map(|id| [FileId::Check(id.clone()), FileId::Removal(Item::check(id))]);
        let differs = |file: &FileId| before.content(file) != draft.local.content(file) || self.queue.is_stale(file);
        services.chain(checks).filter(differs).chain(draft.stale_files.iter().cloned()).collect()
    }
}
