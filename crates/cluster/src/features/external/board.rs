//! The leader's schedule of the external checks. It assigns runs to agents, expires TTLs and decides what to write.
//!
//! Invariants:
//! - The schedule is only in memory. All its timers start again with a new leader, so none ends early.
//! - A check has at most one round and one write under way. A result counts only for the record that was run, and is
//!   written with a check-and-set, so it never brings a removed check back.
//! - Nothing is done for a check unless a live agent's token may change it.
//!
//! Not here: clocks, calls and the writes themselves (`mod.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use state::catalog::NodeService;
use state::health::external::{self, Method};
use state::health::{CRITICAL, Definition, HealthCheck};
use state::txn::{CheckOp, Op, ServiceOp, Verb};
use state::{Folded, State};
use tokio::time::Instant;

use super::checkers::{Checkers, Condition, hash, may_change};
use super::entry::{Action, Entry, Step};
use super::round::{self, Round};
use super::{FetchChecks, JOBS_MAX, Job};

/// The schedule begins this long after the first agent has called, so that the others get their share.
const WARM_UP: Duration = Duration::from_secs(3);
/// After an election, agents may need this long to find the leader. Until then, their absence means nothing.
const GATHERING: Duration = Duration::from_secs(10);
/// The checks that a new leader takes over are spread over this time.
const SPREAD_MAX: Duration = Duration::from_secs(5);
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
const TIMEOUT_MAX: Duration = Duration::from_secs(60);
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a job waits until its agent fetches it.
const FETCH_WAIT: Duration = Duration::from_secs(15);
/// How long a report may take after the timeout of its run.
const REPORT_WAIT: Duration = Duration::from_secs(5);
/// The pause after a write has failed, and while no agent may run a check.
const RETRY: Duration = Duration::from_secs(2);
/// A run is handed out this long before it is due, because an idle agent asks for work only twice a second.
const LEAD: Duration = Duration::from_millis(750);
/// How many of the checks without an agent are tried with the token of a waiting agent, at each of its calls.
const OFFERED_MAX: usize = 1024;
const WRITES_MAX: usize = 256;
/// A response takes no further job once its definitions have this size.
const JOB_BYTES_MAX: usize = 1 << 20;

/// A node, and the ID of a check.
pub(super) type Key = (Folded, Folded);

pub(super) fn key_of(check: &HealthCheck) -> Key {
    (check.node.as_str().into(), check.check_id.as_str().into())
}

/// A transaction. The caller reports its end with [`Board::written`].
#[derive(Debug)]
pub(super) struct Write {
    pub key: Key,
    pub ops: Vec<Op>,
}

/// What a heartbeat needs.
pub(super) enum Beat {
    Nothing,
    /// A write is under way, which could overtake this heartbeat.
    Patience,
    Write(Write),
    /// No agent runs this check, so it would never expire.
    Unattended,
}

pub(super) struct Board {
    began: Instant,
    checkers: Checkers,
    /// Since when there have been any.
    staffed_since: Option<Instant>,
    entries: BTreeMap<Key, Entry>,
    wakes: BTreeSet<(Instant, Key)>,
    /// The checks that have too few agents, or whose agents cannot find out.
    wanting: BTreeSet<Key>,
    /// The check and the agent of each run.
    jobs: BTreeMap<u64, (Key, String)>,
    next_job: u64,
    /// The checks with a write that is queued or under way.
    writing: BTreeSet<Key>,
    writes: Vec<Write>,
}

impl Board {
    /// `first_job` is random, so that a report for an earlier leader fits no job.
    pub(super) fn new(now: Instant, first_job: u32) -> Self {
        Board {
            began: now,
            checkers: Checkers::default(),
            staffed_since: None,
            entries: BTreeMap::new(),
            wakes: BTreeSet::new(),
            wanting: BTreeSet::new(),
            jobs: BTreeMap::new(),
            next_job: u64::from(first_job) << 30,
            writing: BTreeSet::new(),
            writes: Vec::new(),
        }
    }

    pub(super) fn checkers(&self) -> usize {
        self.checkers.count()
    }

    pub(super) fn checks(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn staffed_since(&self) -> Option<Instant> {
        self.staffed_since
    }

    /// Whether it is time for [`Board::follow`].
    pub(super) fn is_ready(&self, now: Instant) -> bool {
        self.staffed_since.is_some_and(|since| now >= since + WARM_UP)
    }

    /// Whether a check should have an agent, and has none.
    pub(super) fn is_unattended(&self, check: &HealthCheck, is_runnable: bool, state: &State, now: Instant) -> bool {
        let is_unknown = round::is_unknown(check) || self.entries.get(&key_of(check)).is_some_and(Entry::is_unknown);
        let is_expected = self.staffed_since.is_some() || round::is_result(check);
        is_expected
            && now >= self.began + GATHERING
            && (!is_runnable || is_unknown || !self.checkers.may_run(check, state))
    }

    /// Takes the list of all checks. It may be a little older than the state.
    pub(super) fn follow(&mut self, listed: BTreeMap<Key, Arc<HealthCheck>>, state: &State, now: Instant) {
        let gone: Vec<Key> = self.entries.keys().filter(|key| !listed.contains_key(key)).cloned().collect();
        gone.iter().for_each(|key| self.remove(key));
        for (key, check) in listed {
            let is_known = self.entries.get(&key).is_some_and(|entry| entry.check.modify_index == check.modify_index);
            if !is_known && !self.writing.contains(&key) {
                self.refresh(&key, state, now);
            }
        }
    }

    /// Starts a check over if someone else has changed it. Returns whether it is unchanged.
    fn refresh(&mut self, key: &Key, state: &State, now: Instant) -> bool {
        let Some((check, method)) = external::find(state, &key.0, &key.1) else {
            self.remove(key);
            return false;
        };
        let old = self.entries.get(key);
        if old.is_some_and(|old| old.check.modify_index == check.modify_index && old.method == method) {
            return true;
        }
        let wake = match method {
            Method::Connect(interval) | Method::Ping(interval) if old.is_none() && round::is_result(&check) => {
                now + interval.min(SPREAD_MAX).mul_f64((hash(key) % 1000) as f64 / 1000.0)
            }
            _ => now,
        };
        let entry = Entry::new(check, method, old, now);

        self.remove(key);
        self.entries.insert(key.clone(), entry);
        self.set_wake(key, Some(wake));
        false
    }

    fn remove(&mut self, key: &Key) {
        self.set_wake(key, None);
        self.wanting.remove(key);
        for job in self.entries.remove(key).into_iter().flat_map(|entry| entry.jobs) {
            self.jobs.remove(&job);
        }
    }

    fn set_wake(&mut self, key: &Key, wake: Option<Instant>) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        if let Some(old) = std::mem::replace(&mut entry.wake, wake) {
            self.wakes.remove(&(old, key.clone()));
        }
        self.wakes.extend(wake.map(|wake| (wake, key.clone())));
    }

    /// Does what is due, and returns the writes to start.
    pub(super) fn tick(&mut self, state: &State, now: Instant) -> Vec<Write> {
        let gone = self.checkers.remove_silent(now);
        self.withdraw_jobs_of(&gone, state, now);

        while let Some((_, key)) = self.wakes.first().filter(|(at, _)| *at <= now).cloned() {
            self.set_wake(&key, None);
            if self.writing.contains(&key) {
                self.set_wake(&key, Some(now + RETRY / 10));
            } else if self.refresh(&key, state, now) {
                self.wake(&key, state, now);
            }
        }
        let room = WRITES_MAX.saturating_sub(self.writing.len().saturating_sub(self.writes.len()));
        self.writes.drain(..room.min(self.writes.len())).collect()
    }

    fn withdraw_jobs_of(&mut self, gone: &[String], state: &State, now: Instant) {
        if gone.is_empty() {
            return;
        }
        if self.checkers.count() == 0 {
            // The leader itself may have been frozen, so no timer may count that time.
            (self.began, self.staffed_since) = (now, None);
            (self.entries, self.wakes, self.wanting, self.jobs) = Default::default();
            for Write { key, .. } in self.writes.drain(..) {
                self.writing.remove(&key);
            }
        }
        let lost: Vec<_> = self.jobs.extract_if(.., |_, (_, agent)| gone.contains(agent)).collect();
        for (job, (key, _)) in lost {
            let Some(entry) = self.entries.get_mut(&key).filter(|entry| entry.jobs.contains(&job)) else { continue };
            entry.jobs.retain(|own| *own != job);
            self.advance(&key, state, now);
        }
    }

    fn wake(&mut self, key: &Key, state: &State, now: Instant) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        match entry.method {
            Method::Ttl(ttl) => return self.watch_ttl(key, ttl, state, now),
            Method::EndedPing if round::is_result(&entry.check) && self.checkers.may_run(&entry.check, state) => {
                let check = CheckOp { verb: Verb::DeleteCas, check: HealthCheck::clone(&entry.check) };
                return self.queue(key, vec![Op { check: Some(check), ..Op::default() }]);
            }
            // The node may ask for pings again.
            Method::EndedPing => return self.set_wake(key, Some(now + RETRY)),
            Method::Unsupported => return,
            Method::Connect(_) | Method::Ping(_) => {}
        }

        if entry.jobs.is_empty() {
            entry.since = entry.since.clamp(now, now + LEAD);
        }
        for (_, late) in entry.jobs.drain(..).filter_map(|job| self.jobs.remove(&job)) {
            entry.round.add(&late, None);
        }
        self.advance(key, state, now);
    }

    fn watch_ttl(&mut self, key: &Key, ttl: Duration, state: &State, now: Instant) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        if !self.checkers.may_run(&entry.check, state) {
            (entry.since, entry.critical_since) = (now, entry.critical_since.and(Some(now)));
            self.wanting.insert(key.clone());
            return self.set_wake(key, Some(now + RETRY));
        }
        self.wanting.remove(key);

        let is_critical = entry.check.status == CRITICAL;
        match if is_critical { entry.end() } else { entry.since.checked_add(ttl) } {
            Some(due) if due <= now => {
                let ops =
                    if is_critical { removal(&entry.check) } else { update(&entry.check, CRITICAL, "TTL expired") };
                self.queue(key, ops);
                self.set_wake(key, Some(now + RETRY));
            }
            due => self.set_wake(key, due),
        }
    }

    /// Ends the round of a check, or gives it to further agents.
    fn advance(&mut self, key: &Key, state: &State, now: Instant) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        let mut ranking = self.checkers.ranking(key, &entry.check, state);
        let first = ranking.iter().position(|name| Some(name) == entry.pinned.as_ref()).unwrap_or(0);
        ranking.rotate_left(first);

        let (Method::Connect(interval) | Method::Ping(interval)) = entry.method else { return };
        let (next, action) = match entry.step(&ranking, now < self.began + GATHERING, state, now) {
            Step::Wait => return,
            Step::Ask(agents) => return self.assign(key, agents, now),
            Step::Retry => (now + RETRY, None),
            Step::End(action) => (entry.since + interval, action),
        };

        entry.since = next;
        entry.round = Round::default();
        for job in entry.jobs.drain(..) {
            self.jobs.remove(&job);
        }
        if entry.is_unknown() || ranking.len() < 2 {
            self.wanting.insert(key.clone());
        } else {
            self.wanting.remove(key);
        }

        let ops = action.map(|action| match action {
            Action::Update(verdict) => update(&entry.check, verdict.status.as_str(), &verdict.output),
            Action::RemoveService => removal(&entry.check),
        });
        ops.into_iter().for_each(|ops| self.queue(key, ops));
        self.set_wake(key, Some(next - LEAD));
    }

    fn assign(&mut self, key: &Key, agents: Vec<String>, now: Instant) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        for agent in agents {
            self.next_job += 1;
            entry.jobs.push(self.next_job);
            self.checkers.get(&agent).into_iter().for_each(|checker| checker.queue.push_back(self.next_job));
            self.jobs.insert(self.next_job, (key.clone(), agent));
        }

        // An agent that fetches nothing must not keep the check.
        self.set_wake(key, Some(now + FETCH_WAIT));
    }

    fn queue(&mut self, key: &Key, ops: Vec<Op>) {
        self.writing.insert(key.clone());
        self.writes.push(Write { key: key.clone(), ops });
    }

    /// Call this at the end of each [`Write`], with the record that it has stored.
    pub(super) fn written(&mut self, key: &Key, stored: Option<Arc<HealthCheck>>, now: Instant) {
        self.writing.remove(key);
        let Some(entry) = self.entries.get_mut(key) else { return };
        let wake = match stored {
            Some(check) => {
                entry.critical_since = (check.status == CRITICAL).then(|| entry.critical_since.unwrap_or(now));
                (entry.check, entry.written) = (check, Some(now));
                matches!(entry.method, Method::Ttl(_)).then_some(now)
            }
            None => Some(now + RETRY),
        };
        let wake = entry.wake.into_iter().chain(wake).min();
        self.set_wake(key, wake);
    }

    /// Takes an agent's reports, and returns its next jobs. `None` if there are enough other agents.
    pub(super) fn exchange(
        &mut self,
        request: FetchChecks,
        may: &Arc<dyn Authorizer>,
        state: &State,
        now: Instant,
    ) -> Option<Vec<Job>> {
        let FetchChecks { node: agent, room, reports } = request;
        let gone = self.checkers.remove_silent(now);
        self.withdraw_jobs_of(&gone, state, now);

        if !self.has_place_for(&agent, &**may, state, now) {
            let gone = self.checkers.remove(&agent);
            self.withdraw_jobs_of(gone.as_slice(), state, now);
            return None;
        }
        self.checkers.admit(&agent, may, now);
        self.staffed_since.get_or_insert(now);

        for report in reports {
            let id = report.id;
            let Some((key, _)) = self.jobs.get(&id).filter(|(_, own)| *own == agent).cloned() else { continue };
            if self.refresh(&key, state, now)
                && let Some(entry) = self.entries.get_mut(&key)
            {
                self.jobs.remove(&id);
                entry.jobs.retain(|job| *job != id);
                entry.round.add(&agent, Some(report));
                self.advance(&key, state, now);
            }
        }
        let (mut jobs, mut bytes) = (Vec::new(), 0);
        while jobs.len() < room.min(JOBS_MAX)
            && bytes < JOB_BYTES_MAX
            && let Some(id) = self.checkers.get(&agent)?.queue.pop_front()
        {
            jobs.extend(self.hand_out(id, state, now).inspect(|job| bytes += size_of_texts(&job.definition)));
        }
        // An agent without room must not collect the numbers of jobs that were withdrawn.
        let queue = &mut self.checkers.get(&agent)?.queue;
        if queue.len() > 2 * self.jobs.len() {
            queue.retain(|id| self.jobs.contains_key(id));
        }
        Some(jobs)
    }

    fn has_place_for(&self, agent: &str, may: &dyn Authorizer, state: &State, now: Instant) -> bool {
        let may_run = |entry: &Entry| may_change(may, &entry.check, state);
        match self.checkers.condition(agent, now) {
            Condition::None => true,
            Condition::FreePlace => false,
            Condition::Wanted => {
                // Each call looks at another part.
                let stride = self.wanting.len().div_ceil(OFFERED_MAX).max(1);
                let first = hash(&(now - self.began)) as usize % stride;
                self.wanting.iter().skip(first).step_by(stride).filter_map(|key| self.entries.get(key)).any(may_run)
            }
            Condition::StillNeeded => self.entries.values().filter(|entry| may_run(entry)).any(|entry| {
                round::agent_of(&entry.check) == Some(agent)
                    || self.checkers.permitted(&entry.check, state).nth(2).is_none()
            }),
        }
    }

    fn hand_out(&mut self, id: u64, state: &State, now: Instant) -> Option<Job> {
        let key = self.jobs.get(&id)?.0.clone();
        let entry = self.entries.get(&key)?;
        let definition = entry.check.definition.clone();
        let address = || state.node_by_name(&key.0).map(|node| node.address.clone()).unwrap_or_default();
        let (ping, timeout) = match entry.method {
            Method::Ping(_) => (Some(address()), PING_TIMEOUT),
            _ if definition.timeout.0 > 0 => (None, definition.timeout.to_std().min(TIMEOUT_MAX)),
            _ => (None, TIMEOUT_DEFAULT),
        };
        let delay = entry.since.saturating_duration_since(now);
        let job = Job { id, ping, definition, timeout: timeout.into(), delay: delay.into(), has_hung: entry.has_hung };

        self.set_wake(&key, Some(now + delay + timeout + REPORT_WAIT));
        Some(job)
    }

    /// Renews the TTL of a stored check.
    pub(super) fn beat(
        &mut self,
        check: &HealthCheck,
        status: &str,
        output: &str,
        state: &State,
        now: Instant,
    ) -> Beat {
        let key = key_of(check);
        if now >= self.began + GATHERING && !self.checkers.may_run(check, state) {
            self.wanting.extend(self.entries.contains_key(&key).then_some(key));
            return Beat::Unattended;
        }
        // Without an entry, the timer starts later.
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.since = now;
        }
        if self.writing.contains(&key) {
            Beat::Patience
        } else if check.status == status && check.output == output {
            Beat::Nothing
        } else {
            self.writing.insert(key.clone());
            Beat::Write(Write { key, ops: update(check, status, output) })
        }
    }
}

fn update(check: &HealthCheck, status: &str, output: &str) -> Vec<Op> {
    let check = HealthCheck { status: status.to_owned(), output: output.to_owned(), ..check.clone() };
    vec![Op { check: Some(CheckOp { verb: Verb::Cas, check }), ..Op::default() }]
}

/// Removes the service of a check, unless the check has changed.
fn removal(check: &HealthCheck) -> Vec<Op> {
    let service =
        NodeService { id: check.service_id.clone(), service: check.service_name.clone(), ..NodeService::default() };
    let mut ops = update(check, &check.status, &check.output);
    ops.push(Op {
        service: Some(ServiceOp { verb: Verb::Delete, node: check.node.clone(), service }),
        ..Op::default()
    });
    ops
}

fn size_of_texts(definition: &Definition) -> usize {
    wire::msgpack::to_vec(definition).map_or(0, |bytes| bytes.len())
}
