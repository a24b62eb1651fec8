//! The leader's open questions, and the writes that follow from their answers. Time and randomness are arguments.

use std::collections::BTreeMap;
use std::time::Duration;

use local::check::Status;
use state::State;
use state::catalog::{CheckServiceNode, SERF_HEALTH};
use state::health::{HealthCheck, unsynced};
use state::txn::{CheckOp, Op, Verb};
use tokio::time::Instant;

use super::message::{Answer, INSTANCES_MAX, Question, Standing, hashes_of};

/// An agent is not asked more often.
const ASK_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// A later answer may be outdated.
const ANSWER_WAIT: Duration = Duration::from_secs(3);
/// No further agent is asked while this many questions are open.
const OPEN_MAX: usize = 8192;
/// An agent that has not been asked for this long is forgotten.
const MEMORY: Duration = Duration::from_secs(30);
/// A shorter lag may come from an election.
const REPORTED_LAG_MIN_S: u64 = 15;

#[derive(Default)]
pub(crate) struct Inquiry {
    agents: BTreeMap<String, Asked>,
    open: BTreeMap<u64, Open>,
    swept_at: Option<Instant>,
}

struct Asked {
    at: Instant,
    lag_s: u64,
    is_silent: bool,
}

struct Open {
    node: String,
    until: Instant,
    instances: Vec<CheckServiceNode>,
}

impl Inquiry {
    pub(super) fn ask(
        &mut self,
        node: &str,
        node_id: &str,
        state: &State,
        now: Instant,
        mut random: impl FnMut() -> u64,
    ) -> Vec<Question> {
        self.sweep(now);
        if self.open.len() >= OPEN_MAX || self.agents.get(node).is_some_and(|asked| now < asked.at + ASK_INTERVAL_MIN) {
            return Vec::new();
        }
        let lag_s = self.agents.get(node).map_or(0, |asked| asked.lag_s);
        self.agents.insert(node.to_owned(), Asked { at: now, lag_s, is_silent: true });

        let all = unsynced::instances(state, node, node_id);
        // An agent without instances still tells its lag.
        let parts = all.chunks(INSTANCES_MAX).chain(all.is_empty().then_some(&all[..]));
        let questions = parts.map(|part| {
            let number = random();
            let open = Open { node: node.to_owned(), until: now + ANSWER_WAIT, instances: part.to_vec() };
            self.open.insert(number, open);
            Question { number, instances: part.iter().map(|row| hashes_of(&row.service)).collect() }
        });
        questions.collect()
    }

    pub(super) fn is_silent(&self, node: &str) -> bool {
        self.agents.get(node).is_some_and(|asked| asked.is_silent)
    }

    fn sweep(&mut self, now: Instant) {
        if self.swept_at.is_none_or(|at| now >= at + ASK_INTERVAL_MIN) {
            self.swept_at = Some(now);
            self.open.retain(|_, open| now < open.until);
            self.agents.retain(|_, asked| now < asked.at + MEMORY);
        }
    }

    /// Returns one transaction.
    pub(super) fn take(&mut self, answer: &Answer, now: Instant) -> Vec<Op> {
        let Some(open) = self.open.remove(&answer.number).filter(|open| now < open.until) else { return Vec::new() };
        if let Some(asked) = self.agents.get_mut(&open.node) {
            asked.lag_s = answer.lag_s;
            asked.is_silent = false;
        }

        let changes = open.instances.iter().zip(&answer.instances).filter_map(|(row, said)| change(row, *said));
        changes.map(|check| Op { check: Some(check), ..Op::default() }).collect()
    }

    /// The agents that have not been in sync for a while.
    pub(super) fn lagging(&self, now: Instant) -> impl Iterator<Item = &str> {
        let lags = move |asked: &Asked| asked.lag_s >= REPORTED_LAG_MIN_S && now < asked.at + MEMORY;
        self.agents.iter().filter(move |(_, asked)| lags(asked)).map(|(node, _)| node.as_str())
    }
}

fn change(row: &CheckServiceNode, said: Standing) -> Option<CheckOp> {
    let (status, news) = match said {
        Standing::Unknown => return None,
        Standing::Passing => (Status::Passing, "passes"),
        Standing::Warning => (Status::Warning, "has a warning"),
        Standing::Critical => (Status::Critical, "fails"),
        Standing::Gone => (Status::Critical, "was deregistered or has moved"),
    };

    let added = row.checks.iter().find(|check| unsynced::is_added(check) && !check.service_id.is_empty());
    let own = row.checks.iter().filter(|check| !unsynced::is_added(check) && check.check_id != SERF_HEALTH);
    if status <= own.filter_map(|check| Status::parse(&check.status)).max().unwrap_or(Status::Passing) {
        return added.map(|check| CheckOp { verb: Verb::Delete, check: HealthCheck::clone(check) });
    }

    let check = HealthCheck {
        node: row.node.node.clone(),
        check_id: format!("{}{}", unsynced::ID_PREFIX, row.service.id),
        name: "Reported through gossip".to_owned(),
        status: status.as_str().to_owned(),
        output: format!("The agent cannot bring the catalog up to date. It reports that this instance {news}."),
        service_id: row.service.id.clone(),
        ..HealthCheck::default()
    };
    let is_stored = added.is_some_and(|added| added.status == check.status && added.output == check.output);
    (!is_stored).then_some(CheckOp { verb: Verb::Set, check })
}
