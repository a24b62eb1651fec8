//! The runs of one check until it has a result, and whether that result is written.
//!
//! Invariants: a failure changes the status only if a second agent has seen it, or if no other agent may run the check.
//! The last line of the output names the agents.

use state::health::{CRITICAL, HealthCheck, PASSING, WARNING};

use super::RunResult;

/// What stands between the output of a run and the name of its agent.
const SIGNATURE: &str = "\n\nChecked by ";
const CONFIRMATION: &str = ", confirmed by ";
const REFUSAL: &str = "No agent may run this check; see external_checks.allowed_cidrs. ";

#[derive(Debug, Default)]
pub(super) struct Round {
    /// The agents that have answered or were too late, with their result.
    runs: Vec<(String, Option<RunResult>)>,
    /// That of the most telling run.
    output: String,
}

/// The result of a round.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    pub status: &'static str,
    pub output: String,
    /// The agent whose result counts. `None` if all have refused.
    pub agent: Option<String>,
}

impl Round {
    /// `None` if the agent has not reported in time.
    pub(super) fn add(&mut self, agent: &str, result: Option<(RunResult, String)>) {
        let has_failure = self.with(RunResult::Critical).next().is_some();
        self.runs.push((agent.to_owned(), result.as_ref().map(|(result, _)| *result)));
        match result {
            Some((RunResult::Passing | RunResult::Warning, output)) => self.output = output,
            Some((_, output)) if !has_failure => self.output = output,
            _ => {}
        }
    }

    pub(super) fn has_asked(&self, agent: &str) -> bool {
        self.runs.iter().any(|(asked, _)| asked == agent)
    }

    fn with(&self, wanted: RunResult) -> impl Iterator<Item = &String> {
        self.runs.iter().filter(move |(_, result)| *result == Some(wanted)).map(|(agent, _)| agent)
    }

    /// The result, if no further run is needed. A failure needs this many agents.
    pub(super) fn verdict(&self, witnesses: usize) -> Option<Verdict> {
        let verdict = |status, agent: &String, more: &str| {
            Some(Verdict {
                status,
                output: format!("{}{SIGNATURE}{agent}{more}", self.output),
                agent: Some(agent.clone()),
            })
        };
        let failures: Vec<_> = self.with(RunResult::Critical).collect();
        match (self.runs.last()?, &failures[..]) {
            ((agent, Some(RunResult::Passing)), _) => verdict(PASSING, agent, ""),
            ((agent, Some(RunResult::Warning)), _) => verdict(WARNING, agent, ""),
            (_, [first, second, ..]) => verdict(CRITICAL, first, &format!("{CONFIRMATION}{second}")),
            (_, [only]) if witnesses == 1 => verdict(CRITICAL, only, ""),
            _ => None,
        }
    }

    /// The result when no agent is left to ask. There is none if one that was too late might have disagreed.
    pub(super) fn last_word(&self) -> Option<Verdict> {
        if self.runs.is_empty() || self.runs.iter().any(|(_, result)| result.is_none()) {
            return None;
        }
        self.verdict(1)
            .or_else(|| Some(Verdict { status: CRITICAL, output: [REFUSAL, &self.output].concat(), agent: None }))
    }
}

impl Verdict {
    /// Whether the stored check must change. Another text alone is written only if `takes_text` is set.
    pub(super) fn is_news(&self, stored: &HealthCheck, takes_text: bool) -> bool {
        let ((new, by), (old, stored_by)) = (parts(&self.output), parts(&stored.output));
        // A check that keeps failing goes from agent to agent.
        let has_moved = by.is_some() != stored_by.is_some() || (self.status != CRITICAL && by != stored_by);
        self.status != stored.status || has_moved || (new != old && (takes_text || !is_result(stored)))
    }
}

fn parts(output: &str) -> (&str, Option<&str>) {
    output.rsplit_once(SIGNATURE).map_or((output, None), |(text, agents)| (text, Some(agents)))
}

/// The agent whose result is stored.
pub(super) fn agent_of(check: &HealthCheck) -> Option<&str> {
    parts(&check.output).1?.split(CONFIRMATION).next()
}

/// Whether the cluster has written the output of this check.
pub(super) fn is_result(check: &HealthCheck) -> bool {
    check.output.contains(SIGNATURE) || is_refusal(check)
}

pub(super) fn is_refusal(check: &HealthCheck) -> bool {
    check.output.starts_with(REFUSAL)
}
