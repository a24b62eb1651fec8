//! What the leader remembers about one external check, and what follows from the results of its runs.
//!
//! Invariants: a service is removed only if every agent that may run its check has reported, none has seen it pass,
//! and at least one has seen it fail. The time in which no agent could find out does not count towards that.

use std::sync::Arc;
use std::time::Duration;

use local::check::Status;
use local::check::thresholds::Thresholds;
use state::State;
use state::catalog::SERF_HEALTH;
use state::health::external::Method;
use state::health::{CRITICAL, HealthCheck};
use tokio::time::Instant;

use super::round::{self, Round, Verdict};

/// The only agent with the right network may be restarting. The check waits this long for it.
const AGENT_WAIT: Duration = Duration::from_secs(60);
/// The same before a removal, if the other agents get no answer: they may just lack a route. Also if that agent still
/// gossips: it may just not reach the servers.
const SILENCE_WAIT: Duration = Duration::from_secs(3600);
/// How often an output is written if nothing else has changed.
const TEXT_INTERVAL: Duration = Duration::from_secs(300);

pub(super) struct Entry {
    /// The record that the timers belong to.
    pub check: Arc<HealthCheck>,
    pub method: Method,
    /// Its place in `Board::wakes`.
    pub wake: Option<Instant>,
    /// When the TTL was renewed, or when the current or next round is due.
    pub since: Instant,
    pub critical_since: Option<Instant>,
    /// When this leader has last written the output.
    pub written: Option<Instant>,
    /// The agent that runs it instead of the first of its ranking.
    pub pinned: Option<String>,
    pub round: Round,
    /// The runs that are under way.
    pub jobs: Vec<u64>,
    /// Whether the runs of the last round have hung.
    pub has_hung: bool,
    /// The last round had no result. This one does not need the agents that are late.
    is_undecided: bool,
    /// Since when no agent could find out.
    unknown_since: Option<Instant>,
    /// The agent that last saw the target healthy, until it has seen it fail.
    reached_by: Option<String>,
    thresholds: Thresholds,
}

/// The next step of a round.
pub(super) enum Step {
    Wait,
    Ask(Vec<String>),
    /// The round has ended without a result.
    Retry,
    End(Option<Action>),
}

pub(super) enum Action {
    Update(Verdict),
    RemoveService,
}

impl Entry {
    /// `old` belongs to the record that this one replaces.
    pub(super) fn new(check: Arc<HealthCheck>, method: Method, old: Option<&Entry>, now: Instant) -> Entry {
        let is_critical = check.status == CRITICAL;
        let stored_agent = round::reached_by(&check).map(str::to_owned);

        let definition = &check.definition;
        let mut thresholds = Thresholds::new(
            definition.success_before_passing.into(),
            definition.failures_before_warning.into(),
            definition.failures_before_critical.into(),
        );
        if is_critical && round::is_result(&check) {
            // Only a new check passes with its first success.
            thresholds.pass(local::check::Verdict::critical(""), true);
        }

        Entry {
            method,
            wake: None,
            since: now,
            critical_since: is_critical.then_some(now),
            written: old.is_none().then_some(now),
            pinned: old.and_then(|old| old.pinned.clone()),
            round: Round::default(),
            jobs: Vec::new(),
            has_hung: false,
            is_undecided: false,
            unknown_since: None,
            reached_by: stored_agent.or_else(|| old?.reached_by.clone()),
            thresholds,
            check,
        }
    }

    /// When its service is deregistered.
    pub(super) fn end(&self) -> Option<Instant> {
        let after = self.check.definition.deregister_critical_service_after;
        self.critical_since.filter(|_| after.0 > 0 && !self.check.service_id.is_empty())?.checked_add(after.to_std())
    }

    pub(super) fn is_unknown(&self) -> bool {
        self.unknown_since.is_some()
    }

    fn is_last_witness_alive(&self, state: &State) -> bool {
        let gossip = self.reached_by.as_ref().and_then(|agent| state.check_on(agent, SERF_HEALTH));
        gossip.is_some_and(|check| check.status != CRITICAL)
    }

    /// `ranking` has the agents that may run it. While `is_gathering`, further ones may still find the leader.
    pub(super) fn step(&mut self, ranking: &[String], is_gathering: bool, state: &State, now: Instant) -> Step {
        let is_due = self.end().is_some_and(|end| end <= now);
        let is_critical = self.check.status == CRITICAL;
        let witnesses = match (is_due, is_critical && round::is_result(&self.check)) {
            (true, _) => usize::MAX,
            (false, true) => 1,
            (false, false) => 2,
        };

        let mut verdict = self.round.verdict(witnesses);
        if verdict.is_none() {
            if !self.jobs.is_empty() {
                return Step::Wait;
            }
            let agents = self.round.next_agents(ranking, is_due);
            if !agents.is_empty() {
                return Step::Ask(agents);
            }

            let may_decide = (is_critical || !is_gathering) && (self.round.is_complete() || self.is_undecided);
            verdict = self.round.last_word(&self.check).filter(|_| may_decide);
        }

        self.is_undecided = !self.round.is_complete();
        self.has_hung = self.round.has_hung();
        match verdict {
            Some(verdict) if verdict.agent.is_none() => self.end_unknown(verdict, now),
            Some(verdict) => Step::End(self.end_known(verdict, ranking, is_gathering, state, now)),
            None => Step::Retry,
        }
    }

    fn end_unknown(&mut self, verdict: Verdict, now: Instant) -> Step {
        self.critical_since = self.critical_since.and(Some(now));

        let since = *self.unknown_since.get_or_insert(now);
        let is_away = round::agent_of(&self.check).is_some_and(|agent| !self.round.has_report_of(agent));
        if is_away && now < since + AGENT_WAIT { Step::Retry } else { Step::End(self.publish(verdict, now)) }
    }

    fn end_known(
        &mut self,
        verdict: Verdict,
        ranking: &[String],
        is_gathering: bool,
        state: &State,
        now: Instant,
    ) -> Option<Action> {
        if self.unknown_since.take().is_some() || round::is_unknown(&self.check) {
            self.critical_since = self.critical_since.and(Some(now));
        }

        let at = ranking.iter().position(|name| Some(name) == verdict.agent.as_ref());
        if verdict.status != Status::Critical {
            if at != Some(0) {
                self.pinned.clone_from(&verdict.agent);
            }
            self.reached_by.clone_from(&verdict.agent);
            self.is_undecided = false;
            return self.publish(verdict, now);
        }

        // The next agent may have a better network.
        self.pinned = at.and_then(|at| ranking.iter().cycle().nth(at + 1)).cloned();
        self.reached_by.take_if(|agent| self.round.has_failure_of(agent));

        let wait = match self.reached_by {
            None => Duration::ZERO,
            Some(_) if self.has_hung || self.is_last_witness_alive(state) => SILENCE_WAIT,
            Some(_) => AGENT_WAIT,
        };
        let is_due = self.end().is_some_and(|end| end + wait <= now);
        let is_blind = self.reached_by.as_ref().is_some_and(|agent| self.round.has_report_of(agent));
        if is_due && self.round.is_complete() && !is_gathering && !is_blind && !self.round.doubts_name() {
            return Some(Action::RemoveService);
        }
        self.publish(verdict, now)
    }

    fn publish(&mut self, verdict: Verdict, now: Instant) -> Option<Action> {
        let result = local::check::Verdict::new(verdict.status, "");
        let status = self.thresholds.pass(result, self.check.status == CRITICAL)?.status;
        let verdict = match self.reached_by.as_ref().filter(|_| verdict.status == Status::Critical) {
            Some(agent) => Verdict { status, ..verdict }.awaiting(agent),
            None => Verdict { status, ..verdict },
        };

        let takes_text = self.written.is_none_or(|written| now >= written + TEXT_INTERVAL);
        verdict.is_news(&self.check, takes_text).then_some(Action::Update(verdict))
    }
}
