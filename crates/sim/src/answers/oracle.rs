//! The invariants. Each function checks one group of them, from what went over the wire and what is true.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use answers::{Answer, Cause, Origin, Outcome, ReadId, Refusal};
use state::catalog::SERF_HEALTH;
use state::health::HealthFilter;
use state::{Index, QueryMeta};

use super::Planted;
use super::clients::{Form, Lookup, Manner, Request, Token, WAIT};
use super::servers::{Condition, Rows, Servers, instance, summary};
use super::shell::{TIGHT_BYTES, TRANSIT_MAX, rows_of};
use super::world::World;
use crate::cluster::figures::Counter;

const SECOND: Duration = Duration::from_secs(1);
/// A read may take this much longer than its wait: a few calls that time out.
const OVERTIME: Duration = Duration::from_secs(15);
/// The most calls under way, and the most in a tenth of a second.
const CALLS_MAX: usize = 100;

#[derive(Default)]
pub(super) struct Oracle {
    given: BTreeSet<(Token, String)>,
    /// A client has been told that the mortal token is unknown.
    pub is_refused: bool,
    /// When the last answered call for each lookup was sent.
    confirmed_at: BTreeMap<Lookup, Duration>,
    pub wrote_at: Duration,
    /// The highest index of each listing that a client has got.
    highest: BTreeMap<Lookup, Index>,
    /// Instances that the kept answer of the plain token must have.
    kept: Rows,
    /// When something happened that must be saved soon.
    pub news_at: Duration,
    pub has_clock_jumped: bool,
    pub calls: usize,
}

impl Oracle {
    pub(super) fn give(&mut self, token: Token, rows: &Rows) {
        self.given.extend(rows.iter().map(|row| (token, instance(row))));
    }

    pub(super) fn forget_kept(&mut self) {
        self.highest.clear();
        self.kept.clear();
    }
}

/// A read that has got an answer.
struct Case<'a> {
    request: &'a Request,
    began: Duration,
    origin: Origin,
    meta: QueryMeta,
    rows: &'a Rows,
}

impl Case<'_> {
    fn is_from_memory(&self) -> bool {
        matches!(self.origin, Origin::Memory(_))
    }
}

fn unless(holds: bool, breach: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(breach) }
}

impl World {
    fn breach(&mut self, text: &str) {
        self.outcome.breaches.push(format!("at {:?}, {:?}: {text}", self.now, self.servers.condition));
    }

    pub(super) fn note_reply(&mut self, lookup: Lookup, outcome: &Outcome, sent: Duration) {
        if matches!(outcome, Outcome::Found(_) | Outcome::Named(..)) {
            let last = self.oracle.confirmed_at.entry(lookup).or_default();
            *last = sent.max(*last);
        }
        if let (Outcome::Found(found), Token::Plain) = (outcome, lookup.token) {
            let mut rows = rows_of(&found.response);
            rows.retain(|row| row.passes(HealthFilter::OnlyPassing, &[]));
            self.oracle.kept.retain(|known| rows.iter().any(|row| instance(row) == instance(known)));
        }
    }

    pub(super) fn check_limits(&mut self) {
        if std::mem::take(&mut self.oracle.calls).max(self.process.calls.len()) > CALLS_MAX {
            self.breach("the agent makes too many calls");
        }
        if self.is_tight && self.process.answers.bytes().iter().any(|bytes| *bytes > TIGHT_BYTES) {
            self.breach("the store has too many bytes");
        }

        let limit = |request: &Request| OVERTIME + request.known.as_ref().map_or(Duration::ZERO, |_| WAIT);
        if let Some(read) = self.reads.values().find(|(request, began)| self.now > *began + limit(request)) {
            self.breach(&format!("a read is overdue: {read:?}"));
        }
    }

    pub(super) fn judge(&mut self, id: ReadId, result: Result<Answer, Refusal>) {
        let Some((mut request, began)) = self.reads.remove(&id) else { return self.breach("a read has ended twice") };
        let mut rows = result.as_ref().map(|answer| rows_of(&answer.found.response)).unwrap_or_default();
        let mut verdicts =
            vec![self.check_endpoints(&request, began, &rows), self.check_recovery(&request, result.is_ok(), &rows)];

        let mut shown = None;
        match result {
            Ok(Answer { found, origin }) => {
                let meta = self.plant(&request, origin, found.meta, &mut rows);
                let case = Case { request: &request, began, origin, meta, rows: &rows };
                verdicts.extend([
                    self.check_owner(&case),
                    self.check_freshness(&case),
                    self.check_memory(&case),
                    self.check_index(&case),
                ]);
                self.remember(&case);
                shown = Some((meta.index, origin));
            }
            Err(Refusal::Failed(failure)) if !matches!(failure.cause, Cause::Down(_)) && !self.oracle.is_refused => {
                self.oracle.is_refused = true;
                self.oracle.news_at = self.now;
            }
            Err(_) => self.outcome.figures.count(Counter::Refused),
        }

        for text in verdicts.into_iter().filter_map(Result::err) {
            self.breach(&format!("{text}: {request:?} got {shown:?} {:?}", summary(&rows)));
        }
        if request.known.is_some() {
            request.known = shown.map(|(index, _)| (index, summary(&rows))).or(request.known);
            self.watchers.push(request);
        }
    }

    fn plant(&self, request: &Request, origin: Origin, mut meta: QueryMeta, rows: &mut Rows) -> QueryMeta {
        match (self.planted, origin, &request.known) {
            (Planted::IndexNotRaised, Origin::Memory(_), Some((index, _))) => meta.index = *index,
            (Planted::InstancesAdded, Origin::Memory(_), _) => {
                let mut current = Servers::new(self.servers.cluster);
                current.sync(&self.hosts, self.now);
                *rows = current.answer(request.lookup, self.now).0;
            }
            _ => {}
        }
        meta
    }

    fn remember(&mut self, case: &Case<'_>) {
        let lookup = case.request.lookup;
        self.outcome.trace = self.outcome.trace.wrapping_mul(31).wrapping_add(case.meta.index.0);
        self.outcome.figures.count(match case.origin {
            Origin::Server => Counter::Answered,
            Origin::Busy => Counter::BusyAnswers,
            Origin::Cache(_) => Counter::CachedAnswers,
            Origin::Memory(_) => Counter::MemoryAnswers,
        });

        if !case.rows.is_empty() && !self.is_tight {
            let highest = self.oracle.highest.entry(lookup).or_default();
            *highest = case.meta.index.max(*highest);
        }

        let is_fresh =
            case.origin == Origin::Server && !self.process.answers.corrects() && case.began > self.changed_at;
        if lookup.token == Token::Plain && is_fresh && self.servers.condition == Condition::Healthy && !self.is_tight {
            self.oracle.kept.clone_from(case.rows);
        }
    }

    /// An answer has only what this cluster has given to this token, while that is valid.
    fn check_owner(&mut self, case: &Case<'_>) -> Result<(), &'static str> {
        let token = case.request.lookup.token;
        let mut gossip = case.rows.iter().flat_map(|row| &row.checks).filter(|check| check.check_id == SERF_HEALTH);
        unless(
            gossip.all(|check| check.notes == self.servers.cluster.to_string()),
            "the answer is from another cluster",
        )?;

        let is_given = case.rows.iter().all(|row| self.oracle.given.contains(&(token, instance(row))));
        unless(is_given, "a server has never given an instance to this token")?;

        if token == Token::Mortal && matches!(case.origin, Origin::Busy | Origin::Memory(_)) {
            unless(!self.oracle.is_refused, "a token is answered after its refusal")?;
            unless(self.agent_time().wall < self.expires, "a token is answered after its expiry")?;
        }
        Ok(())
    }

    /// A default read is linearizable. A busy answer needs recent contact, and no write since it was confirmed.
    fn check_freshness(&self, case: &Case<'_>) -> Result<(), &'static str> {
        let Request { lookup, manner, .. } = *case.request;
        if manner == Manner::Default || manner == Manner::FallingBack && case.meta.known_leader {
            unless(self.servers.were_true(lookup, case.rows, case.began), "the answer is older than the read")?;
        }

        let confirmed = &self.oracle.confirmed_at;
        let has_contact = confirmed.values().any(|sent| case.began < *sent + SECOND);
        // While the agent corrects answers, it asks for all instances and filters them itself.
        let unfiltered = (lookup.form == Form::Passing && self.process.answers.corrects())
            .then(|| confirmed.get(&Lookup { form: Form::All, ..lookup }));
        let confirmed_at = confirmed.get(&lookup).max(unfiltered.flatten());
        let is_confirmed = self.oracle.wrote_at > case.began || confirmed_at >= Some(&self.oracle.wrote_at);
        unless(case.origin != Origin::Busy || has_contact && is_confirmed, "a busy answer is unconfirmed")
    }

    /// An answer from memory is not empty, is the newest one, and tells its age.
    fn check_memory(&self, case: &Case<'_>) -> Result<(), &'static str> {
        let lookup = case.request.lookup;
        if !case.is_from_memory() {
            return Ok(());
        }
        unless(!case.rows.is_empty() && !case.meta.known_leader, "an answer from memory is empty, or names a leader")?;

        if lookup.form == Form::Listing {
            unless(Some(&case.meta.index) >= self.oracle.highest.get(&lookup), "an older one has replaced the answer")?;

            let since = self.now.saturating_sub(case.meta.last_contact + TRANSIT_MAX);
            let is_true = self.oracle.has_clock_jumped || self.servers.were_true(lookup, case.rows, since);
            unless(is_true, "the answer is older than it says")?;
        }
        Ok(())
    }

    /// A watcher notices each change. Only a server may give it a lower index.
    fn check_index(&self, case: &Case<'_>) -> Result<(), &'static str> {
        let Some((index, known)) = case.request.known.as_ref().filter(|_| !self.is_tight) else { return Ok(()) };
        let is_noticed = case.meta.index > *index || case.meta.index < *index && !case.is_from_memory();
        unless(is_noticed || summary(case.rows) == *known, "the answer has changed without a higher index")
    }

    /// If the kept answer has an endpoint that serves, the corrected one has one too.
    fn check_endpoints(&mut self, request: &Request, began: Duration, rows: &Rows) -> Result<(), &'static str> {
        let serves = |rows: &Rows| rows.iter().any(|row| self.hosts.iter().any(|host| host.serves(row)));
        let is_lost = matches!(self.servers.condition, Condition::Dead | Condition::Frozen)
            && began > self.changed_at + SECOND / 4;
        let is_noticed = self.process.answers.is_down() && began > self.oracle.news_at + SECOND / 4;
        if request.lookup.token != Token::Plain
            || request.known.is_some()
            || !is_lost
            || !is_noticed
            || !serves(&self.oracle.kept)
        {
            return Ok(());
        }

        self.outcome.figures.count(Counter::EndpointsJudged);
        unless(serves(rows), "the kept answer has an endpoint that still serves")
    }

    fn check_recovery(&mut self, request: &Request, is_answered: bool, rows: &Rows) -> Result<(), &'static str> {
        if !self.is_calm || !self.is_valid(request.lookup.token) {
            return Ok(());
        }

        self.outcome.figures.count(Counter::StatesJudged);
        let is_true = is_answered && self.servers.were_true(request.lookup, rows, self.now);
        unless(is_true, "the answer differs from the servers' long after the faults")
    }
}
