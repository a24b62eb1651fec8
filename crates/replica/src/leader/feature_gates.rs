//! Stores `feature_gates.bootstrap` as the first policy, once all servers know feature gates.

use state::feature_gate::{FeatureGateUpdate, servers_are_eligible};
use state::{Command, ReadSet};

use super::{Notice, RETRY_NS, TaskContext};

/// The command to propose, and after how long to look again.
pub(super) fn bootstrap(look: &TaskContext<'_>, notices: &mut Vec<Notice>) -> (Option<Command>, i64) {
    let configured = &look.settings.feature_gates;
    if configured.is_empty() {
        return (None, i64::MAX);
    }
    if let Some(policy) = look.state.feature_gate_policy() {
        for (name, enabled) in configured {
            if policy.settings.get(name).is_none_or(|stored| stored.enabled != *enabled) {
                let text = "feature_gates.bootstrap diverges from committed Raft policy; local config ignored";
                notices.push(Notice::info(format!("{text}: feature={name}")));
            }
        }
        return (None, i64::MAX);
    }
    if !servers_are_eligible(look.state, &mut ReadSet::default()).is_ok_and(|found| found.answer) {
        return (None, RETRY_NS);
    }
    (Some(Command::FeatureGate(FeatureGateUpdate::new(look.state, "bootstrap", configured.clone()))), i64::MAX)
}
