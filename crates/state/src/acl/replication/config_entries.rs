//! The commands that make the config entries equal to those of the primary datacenter.
//!
//! Entries are checked against each other, so there may be no order in which they can be written one at a time.

use super::Plan;
use crate::batching::batches;
use crate::config_entry::{ConfigEntryBatch, ConfigEntryRequest, Entry, Op};
use crate::{Command, Error, Index, Level, Outcome, State};

/// Larger changes take several log entries, since raft's messages have a limit.
const BATCH_BYTES: usize = 4 << 20;
/// The kinds that may be missing for a moment. Without an intention, a denied connection could be allowed.
const DISPENSABLE: [&str; 3] = ["ingress-gateway", "service-router", "service-splitter"];

/// `is_whole`: the requests lead to everything that the primary has, so the result needs no check.
pub(super) fn plan(here: &State, requests: Vec<ConfigEntryRequest>, is_whole: bool) -> Plan {
    let is_supported = |request: &ConfigEntryRequest| Command::ConfigEntry(request.clone()).level() <= here.level();
    let (supported, newer): (Vec<_>, Vec<_>) = requests.into_iter().partition(is_supported);
    let has_batches = here.level() >= Level::CONFIG_ENTRIES && here.migration().is_none();
    let mut plan = if is_whole && newer.is_empty() && has_batches {
        Plan { commands: in_batches(supported), ..Plan::default() }
    } else {
        one_at_a_time(here, supported)
    };
    for request in newer {
        let name = describe(&request.entry);
        plan.problems.push(format!("{name} needs feature level {}", Command::ConfigEntry(request).level()));
    }
    plan
}

fn in_batches(requests: Vec<ConfigEntryRequest>) -> Vec<Command> {
    let size = |request: &ConfigEntryRequest| request.entry.packed().map_or(0, |packed| packed.as_bytes().len());
    let batches = batches(requests, usize::MAX, BATCH_BYTES, size);
    batches.into_iter().map(|requests| Command::ConfigEntryBatch(ConfigEntryBatch { requests })).collect()
}

/// If entries block each other, does what an operator would: deletes some, and writes their new form afterwards.
fn one_at_a_time(here: &State, requests: Vec<ConfigEntryRequest>) -> Plan {
    let mut trial = Trial { state: here.clone(), accepted: Vec::new() };
    let mut refused = trial.write(requests);
    let blocked = || refused.iter().map(|(request, _)| request.clone());
    let obstacles = blocked().filter(|request| DISPENSABLE.contains(&request.entry.kind()));
    let mut detour = trial.clone();
    detour.write(obstacles.map(|request| ConfigEntryRequest { op: Op::Delete, ..request }).collect());
    if detour.write(blocked().collect()).is_empty() {
        (trial, refused) = (detour, Vec::new());
    }
    let problems = refused.iter().map(|(request, error)| format!("{}: {error}", describe(&request.entry))).collect();
    Plan { commands: trial.accepted, problems }
}

/// A copy of the state, so that the log gets only commands that succeed.
#[derive(Clone)]
struct Trial {
    state: State,
    accepted: Vec<Command>,
}

impl Trial {
    /// Repeats the refused requests while some succeed, and returns the rest.
    fn write(&mut self, mut requests: Vec<ConfigEntryRequest>) -> Vec<(ConfigEntryRequest, Error)> {
        loop {
            let (count, mut refused) = (requests.len(), Vec::new());
            for request in requests {
                let command = Command::ConfigEntry(request.clone());
                match self.state.apply(Index(self.state.applied().0 + 1), command.clone()).outcome {
                    Outcome::Failed(error) => refused.push((request, error)),
                    _ => self.accepted.push(command),
                }
            }
            if refused.len() == count {
                return refused;
            }
            requests = refused.into_iter().map(|(request, _)| request).collect();
        }
    }
}

fn describe(entry: &Entry) -> String {
    format!("{} {}", entry.kind(), go::quote(entry.name()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::acl::replication::{Object, Plan, Table};
    use crate::{Level, State};

    fn web(protocol: &str) -> [Value; 2] {
        let listener = json!({"Port": 80, "Protocol": protocol, "Services": [{"Name": "web"}]});
        [
            json!({"Kind": "service-defaults", "Name": "web", "Protocol": protocol}),
            json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [listener]}),
        ]
    }

    fn state(level: Level, entries: &[Value]) -> State {
        let mut state = State { level, ..State::default() };
        for entry in entries {
            state.put_entry(entry).unwrap();
        }
        state
    }

    /// Runs one round, and returns its plan.
    fn copy(here: &mut State, primary: &State) -> Plan {
        let difference = here.config_entry_rows().difference(&primary.config_entry_rows());
        let objects = primary.config_entry.iter().cloned().map(Object::ConfigEntry);
        let objects = objects.filter(|object| difference.wanted.contains(&object.id())).collect();
        let plan = Table::ConfigEntries.plan(here, difference.surplus, objects, true);
        for command in &plan.commands {
            assert!(command.level() <= here.level());
            here.commit(command.clone()).unwrap();
        }
        assert_eq!(plan.problems.is_empty(), here.config_entry_rows() == primary.config_entry_rows());
        plan
    }

    #[test]
    fn a_gateway_and_its_service_change_their_protocol() {
        for (level, commands) in [(Level::CONFIG_ENTRIES, 1), (Level::RECORDED, 3)] {
            let (mut here, primary) = (state(level, &web("http")), state(level, &web("tcp")));
            let plan = copy(&mut here, &primary);
            assert_eq!((plan.commands.len(), plan.problems), (commands, vec![]));
            assert_eq!(copy(&mut here, &primary).commands, []);
            assert!(copy(&mut here, &State::default()).problems.is_empty());
        }
    }

    #[test]
    fn a_state_that_only_its_history_allows_needs_the_batch() {
        let mesh = |allows| json!({"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": allows});
        let lax = json!({"Kind": "service-defaults", "Name": "db", "MutualTLSMode": "permissive"});
        let primary = state(Level::LATEST, &[mesh(true), lax, mesh(false)]);
        assert!(copy(&mut state(Level::CONFIG_ENTRIES, &[]), &primary).problems.is_empty());
        let mut older = state(Level::RECORDED, &[]);
        assert!(copy(&mut older, &primary).problems[0].starts_with("service-defaults \"db\": cannot set"));
        assert_eq!(copy(&mut older, &primary).commands, [], "what cannot succeed is not proposed");
    }
}
