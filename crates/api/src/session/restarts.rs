//! Lets a new session wait for a check whose service has just restarted.
//!
//! A program may open its port and ask for a session in the same moment. If only extra runs have seen its restart, Consul
//! would accept that session. Our check passes a moment later.

use std::time::Duration;

use local::LocalCheck;
use server::ReadOptions;
use state::catalog::NodeQuery;
use state::health::{CRITICAL, HealthCheck, HealthNodeChecks};
use state::session::Session;
use tokio::time::{sleep, timeout};

use crate::Api;
use crate::http::Caller;

const WAIT_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// For a session of this node. The servers decide afterwards, whatever the checks' statuses are.
pub(super) async fn await_checks(api: &Api, caller: &Caller, session: &Session) {
    let is_unconfirmed = |id: &str| api.agent.local().check(id).is_some_and(LocalCheck::has_unconfirmed_failure);
    let waiting = async {
        for id in session.check_ids() {
            let mut is_failing = is_unconfirmed(id);
            while is_failing {
                sleep(POLL_INTERVAL).await;
                is_failing = is_unconfirmed(id) || may_be_critical_in_catalog(api, caller, id).await;
            }
        }
    };
    let _ = timeout(WAIT_MAX, waiting).await;
}

/// Also `true` if the caller may not read the check.
async fn may_be_critical_in_catalog(api: &Api, caller: &Caller, id: &str) -> bool {
    let query = HealthNodeChecks(NodeQuery { node: api.settings.node_name.clone(), ..NodeQuery::default() });
    let found = api.cluster.read(&query, &ReadOptions::default(), &caller.may).await;

    let has_recovered = |check: &HealthCheck| check.check_id == id && check.status != CRITICAL;
    !found.is_ok_and(|found| found.answer.iter().any(|check| has_recovered(check)))
}
