//! The checks that the cluster runs, because their node has no agent. The conventions are those of consul-esm.
//!
//! Not here: running them (`cluster::features::external`). Their results are ordinary transactions.

use std::sync::Arc;
use std::time::Duration;

use super::{CRITICAL, HealthCheck, PASSING};
use crate::catalog::{Node, SERF_HEALTH, StringMap, fold};
use crate::{Folded, State};

/// The metadata that marks a node without an agent.
pub const NODE_KEY: &str = "external-node";
/// The metadata that asks for a ping of the node.
const PROBE_KEY: &str = "external-probe";
/// The check that has the result of the ping.
const PROBE_ID: &str = "externalNodeHealth";

const INTERVAL_DEFAULT: Duration = Duration::from_secs(30);
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// How the cluster finds out the status of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// HTTP, TCP, UDP, gRPC or H2PING, at this interval.
    Connect(Duration),
    Ping(Duration),
    Ttl(Duration),
    /// The result of a ping that its node no longer asks for.
    EndedPing,
    /// A script, or another kind that the cluster does not run.
    Unsupported,
}

impl Method {
    /// `None` if the check has an agent, or if its status is set by hand.
    #[must_use]
    pub fn of(check: &HealthCheck, state: &State) -> Option<Method> {
        let (node, definition) =
            (state.catalog.node(&check.node).filter(|node| is_external(node, state))?, &check.definition);
        let targets = [&definition.http, &definition.tcp, &definition.udp, &definition.grpc, &definition.h2ping];
        if targets.iter().any(|target| !target.is_empty()) {
            let interval = if definition.interval.0 > 0 { definition.interval.to_std() } else { INTERVAL_DEFAULT };
            Some(Method::Connect(interval.max(INTERVAL_MIN)))
        } else if definition.ttl.0 > 0 {
            Some(Method::Ttl(definition.ttl.to_std()))
        } else if check.check_id != PROBE_ID {
            (!definition.kind().is_empty()).then_some(Method::Unsupported)
        } else if says(node.meta.as_ref(), PROBE_KEY, "true") {
            Some(Method::Ping(PING_INTERVAL))
        } else {
            (!check.modify_index.is_zero()).then_some(Method::EndedPing)
        }
    }
}

fn says(meta: Option<&StringMap>, key: &str, value: &str) -> bool {
    meta.and_then(|meta| meta.get(key)).is_some_and(|own| own == value)
}

/// An agent runs the checks of its own node, whatever its metadata says.
fn is_external(node: &Node, state: &State) -> bool {
    says(node.meta.as_ref(), NODE_KEY, "true") && state.health.check(&node.node, SERF_HEALTH).is_none()
}

/// The check for a ping that has had no result yet. It is not stored, so it hides nothing.
fn first_probe(node: &Node) -> Arc<HealthCheck> {
    let (check_id, name) = (PROBE_ID.to_owned(), "External Node Status".to_owned());
    Arc::new(HealthCheck { node: node.node.clone(), check_id, name, status: PASSING.into(), ..HealthCheck::default() })
}

/// One of [`all`].
#[must_use]
pub fn find(state: &State, node: &Folded, id: &Folded) -> Option<(Arc<HealthCheck>, Method)> {
    let first = || state.catalog.node(node).filter(|_| *id == fold(PROBE_ID)).map(|node| first_probe(node));
    let check = state.health.check(node, id).cloned().or_else(first)?;
    Method::of(&check, state).map(|method| (check, method))
}

/// This looks at every node.
pub fn all(state: &State) -> impl Iterator<Item = (Arc<HealthCheck>, Method)> {
    let nodes = state.catalog.nodes().filter(|(_, node)| is_external(node, state));
    let checks = nodes.flat_map(|(name, node)| {
        let first = state.health.check(name, PROBE_ID).is_none().then(|| first_probe(node));
        state.health.on_node(name).cloned().chain(first)
    });
    checks.filter_map(|check| Method::of(&check, state).map(|method| (check, method)))
}

/// Whether an instance of consul-esm is alive. Only its exact name counts, because ACLs protect nothing else.
#[must_use]
pub fn has_esm(state: &State, name: &str) -> bool {
    let key = fold(name);
    let rows = super::with_checks(state, state.catalog.instances_of(&key).filter(|one| one.service.service == name));

    // Without a check of its own, an entry that was left behind would count for ever.
    let mut checked = rows.iter().filter(|row| row.checks.iter().any(|check| check.check_id != SERF_HEALTH));
    checked.any(|row| row.checks.iter().all(|check| check.status != CRITICAL))
}
