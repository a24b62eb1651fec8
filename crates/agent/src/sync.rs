//! Anti-entropy: makes the catalog match this agent's services and checks.
//!
//! Each change is written when it happens. In addition, everything is compared with the catalog every `ae_interval`
//! (Consul documentation, "Anti-Entropy").

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use cluster::Error;
use rand::Rng;
use server::{ReadMode, ReadOptions, Registration};
use state::catalog::{CatalogNodeServiceList, NodeQuery, NodeService, RegisterRequest};
use state::health::HealthNodeChecks;
use state::txn::{CheckOp, Op, ServiceOp, TxnRequest, TxnResponse, Verb};
use state::{Command, Index, Outcome};
use tokio::time::Instant;

use crate::Agent;
use crate::local::Step;

/// The pause after a failed pass, roughly.
const RETRY: Duration = Duration::from_secs(15);
/// When a server comes up, the catalog is compared within this time. The moment is random, so that agents do not all do
/// it at once.
const SERVER_UP: Duration = Duration::from_secs(3);
/// A follower's answer that is older than this is not used for the comparison. Compat: as in Consul.
const STALE_MAX: Duration = Duration::from_secs(2);
/// How often a write is tried while other clients keep changing the catalog.
const CONFLICTS_MAX: usize = 4;
/// Larger clusters compare more rarely: each doubling beyond this adds one interval.
const SCALE_THRESHOLD: usize = 128;

/// Runs until the agent stops.
pub(crate) async fn run(agent: Agent) {
    let interval = agent.settings().sync_interval;
    tokio::select! {
        () = async { tokio::join!(agent.configured(), agent.cluster().any_server()); } => {}
        () = agent.stopped() => return,
    }
    let mut full_at = Instant::now();
    let mut restore = agent.cluster().watch_restore();
    let mut compared = CompareResult::Failed;
    loop {
        if compared != CompareResult::Done || Instant::now() >= full_at {
            compared = compare(&agent).await;
            let pause = if compared == CompareResult::Done { interval * scale(&agent) } else { RETRY };
            full_at = Instant::now() + stagger(pause);
        }
        let deferred = agent.with_local(|local| local.wake_deferred(Instant::now()));
        if !push(&agent, compared).await {
            full_at = full_at.min(Instant::now() + stagger(RETRY));
        }
        let wake = deferred.map_or(full_at, |at| at.min(full_at));
        tokio::select! {
            () = agent.changed() => {}
            () = agent.comparison_wanted() => full_at = Instant::now(),
            () = touched(restore.as_ref()) => {
                // A snapshot was restored: our writes may be gone, and the catalog may hold outdated records.
                restore = agent.cluster().watch_restore();
                full_at = Instant::now();
            }
            () = agent.shared.server_up.notified() => {
                let soon = SERVER_UP * scale(&agent);
                full_at = full_at.min(Instant::now() + soon.mul_f64(rand::rng().random()));
            }
            () = tokio::time::sleep_until(wake) => {}
            () = agent.stopped() => return,
        }
    }
}

impl Agent {
    /// Updates the list of live servers. A new one may lack what this agent has written, because it was away or
    /// belonged to another cluster: then the catalog is compared again.
    pub(crate) fn note_servers_up(&self, known: &mut BTreeSet<String>, up: BTreeSet<String>) {
        if !up.is_subset(known) {
            self.shared.server_up.notify_one();
        }
        *known = up;
    }
}

/// The factor by which intervals are longer in a cluster of this size.
fn scale(agent: &Agent) -> u32 {
    scale_of(agent.lan_view().map_or(0, |members| members.len()))
}

fn scale_of(members: usize) -> u32 {
    members.div_ceil(SCALE_THRESHOLD).max(1).next_power_of_two().ilog2() + 1
}

fn stagger(span: Duration) -> Duration {
    span + span.mul_f64(rand::rng().random::<f64>() / 8.0)
}

/// The result of comparing with the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CompareResult {
    Done,
    /// The agent's token may not read the catalog. Entries with their own token are still written; the rest would be
    /// denied, marked as settled and skipped next time.
    Denied,
    /// No server answered. Nothing is written, since the catalog may have newer tags.
    Failed,
}

/// Marks what differs from the catalog.
async fn compare(agent: &Agent) -> CompareResult {
    let Err(error) = find_differences(agent).await else { return CompareResult::Done };
    tracing::warn!(%error, "failed to compare local state with the catalog");
    if matches!(error, Error::Refused(_)) { CompareResult::Denied } else { CompareResult::Failed }
}

async fn find_differences(agent: &Agent) -> Result<(), Error> {
    let may = agent.acting()?;
    // An outdated answer could bring back old tags.
    let needs_latest = agent.with_local(|local| local.needs_comparison());
    let mode = if needs_latest { ReadMode::Default } else { ReadMode::Stale };
    let options = ReadOptions { mode, max_stale: Some(STALE_MAX), ..ReadOptions::default() };
    let node = NodeQuery { node: agent.settings().node_name.clone(), ..NodeQuery::default() };
    let services = agent.cluster().read(&CatalogNodeServiceList(node.clone()), &options, &may).await?.answer;
    let checks = agent.cluster().read(&HealthNodeChecks(node), &options, &may).await?.answer;
    let identity = agent.identity();
    let adopted = agent.with_local(|local| {
        let waiting = local.checks().filter(|local| local.awaits_catalog());
        let waiting: Vec<_> = waiting.map(|local| local.check.check_id.clone()).collect();
        local.compare(
            &identity,
            services.node.as_deref(),
            services.services.iter().map(|service| &**service),
            checks.iter().map(|check| &**check),
        );
        waiting
    });
    agent.keep_adopted_statuses(&adopted);
    // Re-evaluate alias checks, since checks may have adopted their last status from the catalog.
    agent.shared.runners.changed.notify_waiters();
    Ok(())
}

/// Writes the pending changes; returns whether all of them succeeded.
async fn push(agent: &Agent, mut compared: CompareResult) -> bool {
    for attempt in 1..=CONFLICTS_MAX {
        if compared == CompareResult::Done && agent.with_local(|local| local.needs_comparison()) {
            compared = compare(agent).await;
        }
        if compared == CompareResult::Failed {
            return false;
        }
        match write_steps(agent, compared, attempt == CONFLICTS_MAX).await {
            PushResult::All => return compared == CompareResult::Done,
            PushResult::Some => return false,
            PushResult::Conflict => {}
        }
    }
    false
}

/// The result of the writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PushResult {
    All,
    /// The catalog had changed since it was compared.
    Conflict,
    Some,
}

/// Writes each step with its own token. A step that fails does not stop the others.
async fn write_steps(agent: &Agent, compared: CompareResult, is_last: bool) -> PushResult {
    let identity = agent.identity();
    let steps = agent.with_local(|local| local.steps(&identity));
    let mut pushed = PushResult::All;
    // The services that met a conflict. Their checks wait for the next attempt.
    let mut unwritten = BTreeSet::new();
    for step in steps {
        let waits = matches!(&step, Step::Check { request, .. }
            if request.checks.iter().any(|check| unwritten.contains(&check.service_id)));
        if waits || compared != CompareResult::Done && !step.has_own_token() {
            continue;
        }
        let written = match may_write(agent, &step) {
            Ok(may) => write(agent, &step, &may).await,
            Err(error) => Err(error),
        };
        match written {
            Ok(true) => {
                tracing::info!(step = %step.name(), "synced");
                agent.settle(&step);
            }
            Ok(false) if !is_last => {
                pushed = pushed.max(PushResult::Conflict);
                if let Step::Service { id, .. } = step {
                    unwritten.insert(id);
                }
            }
            Ok(false) => {
                // Also skipped until the next comparison.
                tracing::warn!(step = %step.name(), "refused by the catalog");
                agent.settle(&step);
            }
            Err(Error::Refused(state::Error::Denied(denied))) => {
                // Skip this step until the next comparison and continue with the others.
                tracing::warn!(step = %step.name(), %denied, "blocked by ACLs");
                metrics::counter!(blocked_metric(&step)).increment(1);
                agent.settle(&step);
            }
            Err(error) => {
                tracing::warn!(step = %step.name(), %error, "could not be synced");
                pushed = PushResult::Some;
                if matches!(step, Step::Node(_)) {
                    // The node name may belong to another live machine, whose services we must not replace.
                    return pushed;
                }
            }
        }
    }
    pushed
}

fn blocked_metric(step: &Step) -> &'static str {
    match step {
        Step::Node(_) => "consul.acl.blocked.node.registration",
        Step::Service { .. } => "consul.acl.blocked.service.registration",
        Step::Check { .. } => "consul.acl.blocked.check.registration",
        Step::RemoveService { .. } => "consul.acl.blocked.service.deregistration",
        Step::RemoveCheck { .. } => "consul.acl.blocked.check.deregistration",
    }
}

/// Writes one step. `false` if the catalog has changed, so that it must be compared again.
async fn write(agent: &Agent, step: &Step, may: &Arc<dyn Authorizer>) -> Result<bool, Error> {
    let command = match step {
        Step::Service { id, request, if_index: Some(index), .. } => {
            let command = Command::Txn(unless_changed(request, *index));
            return match agent.cluster().write(command, may).await? {
                Outcome::Txn(TxnResponse { errors: Some(errors), .. }) if !errors.is_empty() => {
                    tracing::debug!(step = %step.name(), error = %errors[0].what, "not synced");
                    agent.with_local(|local| local.note_conflict(id));
                    Ok(false)
                }
                _ => Ok(true),
            };
        }
        Step::Node(request) | Step::Service { request, .. } | Step::Check { request, .. } => {
            Command::Register((**request).clone())
        }
        Step::RemoveService { request, .. } | Step::RemoveCheck { request, .. } => Command::Deregister(request.clone()),
    };
    agent.cluster().write(command, may).await.map(|_| true)
}

/// Registers a service with its checks if the catalog still has it with this index.
fn unless_changed(request: &RegisterRequest, index: Index) -> TxnRequest {
    let service = request.service.as_ref().map(|service| {
        let service = NodeService { modify_index: index, ..NodeService::clone(service) };
        Op { service: Some(ServiceOp { verb: Verb::Cas, node: request.node.clone(), service }), ..Op::default() }
    });
    let checks = request.checks.iter().map(|check| {
        let check = CheckOp { verb: Verb::Set, check: check.clone() };
        Op { check: Some(check), ..Op::default() }
    });
    TxnRequest { datacenter: request.datacenter.clone(), ops: service.into_iter().chain(checks).collect(), stamp: None }
}

/// Each step is written with the token of its service or check.
fn may_write(agent: &Agent, step: &Step) -> Result<Arc<dyn Authorizer>, Error> {
    match step {
        Step::Service { token, .. } | Step::Check { token, .. } => agent.acting_with(token),
        Step::Node(_) | Step::RemoveService { .. } | Step::RemoveCheck { .. } => agent.acting(),
    }
}

/// Returns when the watched state changes; never if there is nothing to watch.
async fn touched(watched: Option<&Registration>) {
    match watched {
        Some(watched) => watched.touched().await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::scale_of;

    #[test]
    fn large_clusters_compare_more_rarely() {
        // Consul's values.
        for (members, expected) in [(0, 1), (1, 1), (128, 1), (129, 2), (256, 2), (512, 3), (1024, 4), (8192, 7)] {
            assert_eq!(scale_of(members), expected, "{members}");
        }
    }
}
