//! Asks the servers whether a session depends on a check or on its aliases. Such a session ends when the check turns critical.

use std::time::Duration;

use server::{ReadMode, ReadOptions};
use state::Folded;
use state::health::CRITICAL;
use state::session::NodeSessions;
use tokio::time::timeout;

use crate::Agent;

/// The failed instance stays in discovery meanwhile.
const ANSWER_WAIT: Duration = Duration::from_millis(500);

pub(super) struct Sessions {
    pub agent: Agent,
    pub check_id: String,
}

impl Sessions {
    /// Also `true` if the node has a session that the agent's token may not read.
    ///
    /// It is `false` without servers. Other agents then get the status directly, and a warning would not stop their clients.
    pub(super) async fn may_exist(&self) -> bool {
        let Sessions { agent, check_id } = self;
        let is_critical = agent.local().check(check_id).is_none_or(|own| own.check.status == CRITICAL);
        if is_critical || agent.cluster().is_in_outage() {
            return false;
        }

        let Ok(may) = agent.acting() else { return false };
        let query = NodeSessions { node: agent.settings().node_name.clone() };
        let options = ReadOptions { mode: ReadMode::Stale, ..ReadOptions::default() };
        let Ok(Ok(found)) = timeout(ANSWER_WAIT, agent.cluster().read(&query, &options, &may)).await else {
            return false;
        };

        let failing = agent.local().checks_that_fail_with(check_id);
        let mut bound = found.answer.iter().flat_map(|session| session.check_ids());
        found.meta.filtered || bound.any(|id| failing.contains(&Folded::from(id)))
    }
}
