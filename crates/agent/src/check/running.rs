//! The running checks by id, and the channel for their reports.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::Error;
use net::http_client::Proxies;
use parking_lot::Mutex;
use server::{ReadMode, ReadOptions};
use state::Index;
use state::catalog::{CatalogNodeServices, NodeQuery};
use state::health::{HealthCheck, HealthNodeChecks};
use tokio::sync::{Notify, Semaphore, mpsc};

use crate::check::alias::{self, Alias, TargetCheck};
use crate::check::definition::{CheckType, Kind};
use crate::check::probe::{Probe, ProbeContext, Trust};
use crate::check::runner::{RUNS_AT_ONCE_MAX, Runner, Schedule, StartQueue, TtlRunner};
use crate::check::thresholds::Thresholds;
use crate::check::ttl::Ttl;
use crate::check::{Report, Status};
use crate::local::LocalCheck;
use crate::{Agent, Settings};

/// The type of alias checks.
const ALIAS: &str = "alias";
const CRITICAL: &str = "critical";
/// Reports wait here for the local state; runners wait when it is full.
const REPORTS_MAX: usize = 256;

/// The task of a check; dropping it stops the check.
enum Running {
    Ttl(TtlRunner),
    /// Held only so that dropping it stops the check.
    Probe {
        _runner: Runner,
    },
}

/// All running checks.
pub(crate) struct Runners {
    running: Mutex<HashMap<String, Running>>,
    reports: mpsc::Sender<Report>,
    /// Limits the runs of all checks. It has no permits until [`Runners::allow_runs`].
    turns: Arc<Semaphore>,
    starts: StartQueue,
    context: ProbeContext,
    /// Notified when a local check changes, so that alias checks are re-evaluated.
    pub changed: Arc<Notify>,
}

/// The number of running checks by kind, for `/v1/agent/self`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    pub ttls: usize,
    pub scripts: usize,
}

impl Runners {
    /// Returns the runners and the receiver for their reports.
    pub(crate) fn new(settings: &Settings) -> (Self, mpsc::Receiver<Report>) {
        let (reports, inbox) = mpsc::channel(REPORTS_MAX);
        let runners = Runners {
            running: Mutex::default(),
            reports,
            turns: Arc::new(Semaphore::new(0)),
            starts: StartQueue::default(),
            context: ProbeContext::new(
                settings.check_output_max,
                settings.disable_check_redirects,
                Trust::new(settings.check_tls.clone()),
                Proxies::of_environment(),
                std::env::var("DOCKER_HOST").ok(),
            ),
            changed: Arc::new(Notify::new()),
        };
        (runners, inbox)
    }

    /// Lets the checks probe their targets. Call it once.
    pub(crate) fn allow_runs(&self) {
        self.turns.add_permits(RUNS_AT_ONCE_MAX);
    }

    /// Reads the certificates of checks again.
    pub(crate) fn reload_certificates(&self) {
        self.context.trust.reload();
    }

    /// Starts a check, replacing the one that ran under its id. Fails if the definition needs something that this
    /// machine does not have.
    pub(crate) fn start(&self, agent: &Agent, check_id: &str, check: &CheckType) -> Result<(), String> {
        self.stop(check_id);
        let running = match check.kind() {
            None => return Err("Check type is not valid".to_owned()),
            Some(Kind::Ttl) => {
                let ttl = Ttl::new(check.ttl.to_std(), agent.output_max(check), Instant::now());
                Running::Ttl(TtlRunner::start(check_id.to_owned(), ttl, self.reports.clone()))
            }
            Some(Kind::Alias) => Running::Probe { _runner: self.follow(agent, check_id, check) },
            Some(_) => {
                let Some(probe) = Probe::new(check, &self.context)? else { return Ok(()) };
                let thresholds = Thresholds::new(
                    check.success_before_passing,
                    check.failures_before_warning,
                    check.failures_before_critical,
                );
                let (interval, random) = (check.interval_floored(), rand::random());
                let awaits_result =
                    agent.with_local(|local| local.check(check_id).is_some_and(|local| local.awaits_result));
                let schedule = if awaits_result {
                    Schedule::soon(interval, random, self.starts.wait(Instant::now()))
                } else {
                    Schedule::spread(interval, random)
                };
                let is_critical = {
                    let (agent, check_id) = (agent.clone(), check_id.to_owned());
                    move || {
                        agent.with_local(|local| {
                            local.check(&check_id).is_some_and(|local| local.check.status == CRITICAL)
                        })
                    }
                };
                let (turns, reports) = (Arc::clone(&self.turns), self.reports.clone());
                let runner =
                    Runner::start(check_id.to_owned(), probe, schedule, thresholds, is_critical, turns, reports);
                Running::Probe { _runner: runner }
            }
        };
        self.running.lock().insert(check_id.to_owned(), running);
        Ok(())
    }

    fn follow(&self, agent: &Agent, check_id: &str, check: &CheckType) -> Runner {
        let is_local = check.alias_node.is_empty() || check.alias_node == agent.settings().node_name;
        let alias = Alias { node: check.alias_node.clone(), service_id: check.alias_service.clone() };
        let (agent, check_id, reports) = (agent.clone(), check_id.to_owned(), self.reports.clone());
        if is_local {
            let changed = Arc::clone(&self.changed);
            return Runner::follow(async move {
                let service_id = alias.service_id.clone();
                let look = move || agent.seen_locally(&service_id);
                alias::follow_local(alias, check_id, &changed, look, reports).await;
            });
        }
        Runner::follow(async move {
            let node = alias.node.clone();
            let service_id = alias.service_id.clone();
            // Remote checks are read with the token that the alias check was registered with.
            let token = agent.with_local(|local| local.check(&check_id).map(|local| local.token.clone()));
            let token = token.unwrap_or_default();
            let query = {
                let (agent, node, token) = (agent.clone(), node.clone(), token.clone());
                move |index| seen_remotely(agent.clone(), node.clone(), token.clone(), index)
            };
            let exists = move || service_exists(agent.clone(), node.clone(), token.clone(), service_id.clone());
            alias::follow_remote(alias, check_id, query, exists, reports).await;
        })
    }

    /// Stops the check with this id.
    pub(crate) fn stop(&self, check_id: &str) {
        let stopped = self.running.lock().remove(check_id);
        drop(stopped);
    }

    /// Stops everything.
    pub(crate) fn stop_all(&self) {
        let stopped = std::mem::take(&mut *self.running.lock());
        drop(stopped);
    }

    /// Restarts the TTL of a check. Returns the output as stored, and the TTL; `None` when the check has no TTL.
    pub(crate) fn heartbeat(&self, check_id: &str, text: &str) -> Option<(String, Duration)> {
        match self.running.lock().get(check_id) {
            Some(Running::Ttl(ttl)) => Some((ttl.update(text), ttl.span())),
            _ => None,
        }
    }

    /// The number of TTL checks.
    pub(crate) fn ttls(&self) -> usize {
        self.running.lock().values().filter(|running| matches!(running, Running::Ttl(_))).count()
    }
}

fn seen(check: &HealthCheck) -> Option<TargetCheck> {
    // An alias of an alias copies its status, not its output: the outputs of two that follow each other would grow
    // forever.
    let is_alias = check.r#type == ALIAS;
    Some(TargetCheck {
        node: check.node.clone(),
        service_id: check.service_id.clone(),
        name: check.name.clone(),
        status: Status::parse(&check.status)?,
        output: if is_alias { String::new() } else { check.output.clone() },
    })
}

impl Agent {
    /// The checks of a service and of the node, and whether the service is registered here (`""` means no service).
    /// `None` while one of these checks has not run yet.
    ///
    /// Compat: an alias check of the node counts as one of the node's checks.
    fn seen_locally(&self, service_id: &str) -> Option<(Vec<TargetCheck>, bool)> {
        self.with_local(|local| {
            let of_node = local.checks_of("").filter(|_| !service_id.is_empty());
            let mut checks: Vec<_> = of_node.chain(local.checks_of(service_id)).collect();
            checks.sort_by_key(|local| &local.check.check_id);
            // Do not wait for aliases: two may refer to each other.
            let awaits_result = |local: &LocalCheck| local.awaits_result && local.check.r#type != ALIAS;
            if checks.iter().copied().any(awaits_result) {
                return None;
            }
            let seen = checks.iter().filter_map(|local| seen(&local.check));
            Some((seen.collect(), service_id.is_empty() || local.service(service_id).is_some()))
        })
    }
}

async fn seen_remotely(
    agent: Agent,
    node: String,
    token: String,
    index: Index,
) -> Result<(Index, Vec<TargetCheck>), Error> {
    let may = agent.acting_with(&token)?;
    let options = ReadOptions::blocking(index, None, ReadMode::Stale, &mut rand::rng());
    let query = HealthNodeChecks(NodeQuery { node, ..NodeQuery::default() });
    let found = agent.cluster().read(&query, &options, &may).await?;
    Ok((found.meta.index, found.answer.iter().filter_map(|check| seen(check)).collect()))
}

async fn service_exists(agent: Agent, node: String, token: String, service_id: String) -> Result<bool, Error> {
    if service_id.is_empty() {
        return Ok(true);
    }
    let may = agent.acting_with(&token)?;
    let options = ReadOptions { mode: ReadMode::Stale, ..ReadOptions::default() };
    let query = CatalogNodeServices(NodeQuery { node, ..NodeQuery::default() });
    let found = agent.cluster().read(&query, &options, &may).await?;
    // Compat: on an unknown node, every service is assumed to exist.
    Ok(found.answer.is_none_or(|node| node.services.contains_key(&service_id)))
}

#[cfg(test)]
mod tests {
    use state::health::HealthCheck;

    use super::seen;

    #[test]
    fn aliases_do_not_repeat_each_other() {
        let check = |kind: &str| {
            let check = HealthCheck {
                status: "critical".into(),
                output: "Aliased check \"a\" failing: no".into(),
                r#type: kind.into(),
                ..HealthCheck::default()
            };
            seen(&check).map(|seen| (seen.status.as_str(), seen.output))
        };
        assert_eq!(check("alias"), Some(("critical", String::new())));
        assert_eq!(check("ttl"), Some(("critical", "Aliased check \"a\" failing: no".to_owned())));
    }
}
