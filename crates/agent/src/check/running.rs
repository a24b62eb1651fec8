//! Starts checks, with what all of them share.

use std::sync::Arc;
use std::time::Instant;

use cluster::Error;
use local::check::alias::{Alias, TargetCheck};
use local::owner::Run;
use net::http_client::Proxies;
use server::{ReadMode, ReadOptions};
use state::Index;
use state::catalog::{CatalogNodeServices, NodeQuery};
use state::health::HealthNodeChecks;
use tokio::sync::Semaphore;

use super::docker::Engine;
use super::probe::{Probe, ProbeContext, Trust};
use super::runner::{RUNS_AT_ONCE_MAX, Runner, Schedule, StartQueue};
use super::{Reporter, Verdict, alias};
use crate::{Agent, Settings};

pub(crate) struct Runners {
    /// Limits the runs of all checks. It has no permits until [`Runners::allow_runs`].
    turns: Arc<Semaphore>,
    starts: StartQueue,
    context: ProbeContext,
}

impl Runners {
    pub(crate) fn new(settings: &Settings) -> Self {
        Runners {
            turns: Arc::new(Semaphore::new(0)),
            starts: StartQueue::default(),
            context: ProbeContext::new(
                settings.check_output_max,
                settings.disable_check_redirects,
                Trust::new(settings.check_tls.clone()),
                Proxies::of_environment(),
                std::env::var("DOCKER_HOST").ok(),
            ),
        }
    }

    /// Why Docker checks cannot run here.
    pub(crate) fn docker_fault(&self) -> Option<String> {
        Engine::parse(&self.context.docker_host).err()
    }

    /// Lets the checks probe their targets. Call it once.
    pub(crate) fn allow_runs(&self) {
        self.turns.add_permits(RUNS_AT_ONCE_MAX);
    }

    /// Reads the certificates of checks again.
    pub(crate) fn reload_certificates(&self) {
        self.context.trust.reload();
    }

    pub(crate) fn start(&self, agent: &Agent, run: Run, reporter: Reporter) -> Runner {
        let probe = match Probe::new(&run.definition, &self.context) {
            Ok(Some(probe)) => probe,
            Ok(None) => return Runner::follow(follow(agent.clone(), run, reporter)),
            // The check does not run, so this is its only result.
            Err(error) => {
                let verdict = Verdict { is_final: true, ..Verdict::critical(error) };
                return Runner::follow(async move {
                    reporter.report(verdict).await;
                });
            }
        };
        let (interval, random) = (run.definition.interval_floored(), rand::random());
        let schedule = if run.is_urgent {
            Schedule::soon(interval, random, self.starts.wait(Instant::now()))
        } else {
            Schedule::spread(interval, random)
        };
        Runner::start(probe, schedule, Arc::clone(&self.turns), reporter)
    }
}

/// Follows an alias of another node, with the token that the check was registered with.
async fn follow(agent: Agent, run: Run, reporter: Reporter) {
    let alias = Alias::of(&run.definition);
    let Alias { node, service_id } = alias.clone();
    let query = |index| seen_remotely(agent.clone(), node.clone(), run.token.clone(), index);
    let exists = || service_exists(agent.clone(), node.clone(), run.token.clone(), service_id.clone());
    alias::follow_remote(alias, query, exists, reporter).await;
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
    Ok((found.meta.index, found.answer.iter().filter_map(|check| TargetCheck::of(check)).collect()))
}

async fn service_exists(agent: Agent, node: String, token: String, service_id: String) -> Result<bool, Error> {
    if service_id.is_empty() {
        return Ok(true);
    }
    let may = agent.acting_with(&token)?;
    let options = ReadOptions { mode: ReadMode::Stale, ..ReadOptions::default() };
    let query = CatalogNodeServices(NodeQuery { node, ..NodeQuery::default() });
    let found = agent.cluster().read(&query, &options, &may).await?;
    if found.answer.is_none() && found.meta.filtered {
        tracing::warn!(node = %query.0.node, "the token of an alias check may not read its node, so the check cannot fail");
    }
    // Compat: on an unknown node, every service is assumed to exist.
    Ok(found.answer.is_none_or(|node| node.services.contains_key(&service_id)))
}
