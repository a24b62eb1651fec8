//! The runs of one check until it has a result, and whether that result is written.
//!
//! Invariants: an agent that could not look at the target is no witness of a failure. The last line of the output names
//! the witnesses.

use local::check::Status;
use state::health::{CRITICAL, HealthCheck, PASSING};

use super::{Report, RunResult};

/// What stands between the output of a run and the name of its agent.
const SIGNATURE: &str = "\n\nChecked by ";
const CONFIRMATION: &str = ", confirmed by ";
/// What names the agent that has seen the target healthy, and has not seen the failure.
const REACHED: &str = "\n\nLast reached by ";
const REFUSAL: &str = "No agent may run this check; see external_checks.allowed_cidrs. ";
const UNKNOWN: &str = "No agent could find out whether the target is healthy. ";

#[derive(Debug, Default)]
pub(super) struct Round {
    /// The agents that have answered or were too late, with their result.
    runs: Vec<(String, Option<RunResult>)>,
    /// The first report of each result.
    reports: Vec<Report>,
    has_asked_all: bool,
}

/// The result of a round.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    pub status: Status,
    pub output: String,
    /// The agent whose result counts. `None` if none could find out.
    pub agent: Option<String>,
}

impl Round {
    /// `None` if the agent has not reported in time.
    pub(super) fn add(&mut self, agent: &str, report: Option<Report>) {
        self.runs.push((agent.to_owned(), report.as_ref().map(|report| report.result)));
        let first = report.filter(|report| self.first(report.result).is_none());
        self.reports.extend(first);
    }

    /// One agent runs a check, and a second one confirms a failure. If that settles nothing, all others run it at once.
    pub(super) fn next_agents(&mut self, ranking: &[String], needs_all: bool) -> Vec<String> {
        let count = match &self.runs[..] {
            _ if self.has_asked_all => return Vec::new(),
            [] => 1,
            [(_, Some(RunResult::Critical))] if !needs_all => 1,
            _ => usize::MAX,
        };
        self.has_asked_all = count > 1;

        let unasked = ranking.iter().filter(|agent| self.runs.iter().all(|(asked, _)| asked != *agent));
        unasked.take(count).cloned().collect()
    }

    /// Whether no agent was too late.
    pub(super) fn is_complete(&self) -> bool {
        self.runs.iter().all(|(_, result)| result.is_some())
    }

    pub(super) fn has_report_of(&self, agent: &str) -> bool {
        self.runs.iter().any(|(asked, result)| asked == agent && result.is_some())
    }

    pub(super) fn has_failure_of(&self, agent: &str) -> bool {
        self.with(RunResult::Critical).chain(self.with(RunResult::NoSuchName)).any(|witness| witness == agent)
    }

    /// Whether only the name is missing, and an agent could not look it up.
    pub(super) fn doubts_name(&self) -> bool {
        self.first(RunResult::Critical).is_none() && self.first(RunResult::Unknown).is_some()
    }

    /// Whether the most telling run has hung. An agent drops a run that hangs while it is short of files.
    pub(super) fn has_hung(&self) -> bool {
        let order = [RunResult::Passing, RunResult::Warning, RunResult::Critical, RunResult::Unknown];
        order.into_iter().find_map(|result| self.first(result)).map_or(!self.is_complete(), |report| report.has_hung)
    }

    fn with(&self, wanted: RunResult) -> impl Iterator<Item = &str> {
        self.runs.iter().filter(move |(_, result)| *result == Some(wanted)).map(|(agent, _)| agent.as_str())
    }

    fn first(&self, result: RunResult) -> Option<&Report> {
        self.reports.iter().find(|report| report.result == result)
    }

    fn signed(&self, status: Status, result: RunResult, agents: &[&str]) -> Option<Verdict> {
        let output = format!("{}{SIGNATURE}{}", self.first(result)?.output, agents.join(CONFIRMATION));
        Some(Verdict { status, output, agent: Some((*agents.first()?).to_owned()) })
    }

    /// The result, if no further run is needed. A failure needs this many agents.
    pub(super) fn verdict(&self, witnesses: usize) -> Option<Verdict> {
        let (status, result) = match self.runs.last()?.1 {
            Some(RunResult::Passing) => (Status::Passing, RunResult::Passing),
            Some(RunResult::Warning) => (Status::Warning, RunResult::Warning),
            _ if self.with(RunResult::Critical).count() >= witnesses => (Status::Critical, RunResult::Critical),
            _ => return None,
        };
        self.signed(status, result, &self.with(result).take(2).collect::<Vec<_>>())
    }

    /// The result when no agent is left to ask. There is none without a report.
    pub(super) fn last_word(&self, stored: &HealthCheck) -> Option<Verdict> {
        let unknown = |result, words: &str| {
            let output = [words, &self.first(result)?.output].concat();
            Some(Verdict { status: Status::Critical, output, agent: None })
        };

        self.verdict(1)
            .or_else(|| self.lost_name(stored))
            .or_else(|| unknown(RunResult::Unknown, UNKNOWN))
            .or_else(|| unknown(RunResult::Refused, REFUSAL))
            .or_else(|| unknown(RunResult::NoSuchName, UNKNOWN))
    }

    /// A missing name is a failure if the agent of the stored result says so. For a new check, all agents must.
    fn lost_name(&self, stored: &HealthCheck) -> Option<Verdict> {
        let is_unanimous = !is_result(stored) && self.with(RunResult::NoSuchName).count() == self.runs.len();
        let witness = self.with(RunResult::NoSuchName).find(|agent| is_unanimous || agent_of(stored) == Some(agent))?;
        self.signed(Status::Critical, RunResult::NoSuchName, &[witness])
    }
}

impl Verdict {
    /// Adds the agent that a removal must wait for. The next leader reads it from the stored output.
    pub(super) fn awaiting(mut self, agent: &str) -> Verdict {
        self.output.insert_str(parts(&self.output).0.len(), &format!("{REACHED}{agent}"));
        self
    }

    /// Whether the stored check must change. Another text alone is written only if `takes_text` is set.
    pub(super) fn is_news(&self, stored: &HealthCheck, takes_text: bool) -> bool {
        let ((new, by), (old, stored_by)) = (parts(&self.output), parts(&stored.output));
        // A check that keeps failing goes from agent to agent.
        let has_moved = by.is_some() != stored_by.is_some() || (self.status != Status::Critical && by != stored_by);
        let awaits_another = awaited_in(&self.output).is_some_and(|agent| awaited_in(&stored.output) != Some(agent));
        self.status.as_str() != stored.status
            || has_moved
            || awaits_another
            || (new != old && (takes_text || !is_result(stored)))
    }
}

fn parts(output: &str) -> (&str, Option<&str>) {
    output.rsplit_once(SIGNATURE).map_or((output, None), |(text, agents)| (text, Some(agents)))
}

/// The agent whose result is stored.
pub(super) fn agent_of(check: &HealthCheck) -> Option<&str> {
    parts(&check.output).1?.split(CONFIRMATION).next()
}

fn awaited_in(output: &str) -> Option<&str> {
    parts(output).0.rsplit_once(REACHED).map(|(_, agent)| agent)
}

/// The agent that last saw the target healthy, unless it has seen it fail since.
pub(super) fn reached_by(check: &HealthCheck) -> Option<&str> {
    let awaited = awaited_in(&check.output).filter(|_| check.status != PASSING);
    awaited.or_else(|| agent_of(check).filter(|_| check.status != CRITICAL))
}

/// Whether the cluster has written the output of this check.
pub(super) fn is_result(check: &HealthCheck) -> bool {
    check.output.contains(SIGNATURE) || is_unknown(check)
}

/// Whether the output says that no agent could find out.
pub(super) fn is_unknown(check: &HealthCheck) -> bool {
    check.output.starts_with(REFUSAL) || check.output.starts_with(UNKNOWN)
}
