//! Starts checks, with what all of them share.

use std::sync::Arc;
use std::time::Instant;

use cluster::Error;
use cluster::route::follow::Follow;
use local::check::alias::{Alias, TargetCheck};
use local::check::definition::Kind;
use local::owner::Run;
use net::http_client::Proxies;
use platform::Feature;
use server::{ReadMode, ReadOptions};
use state::Index;
use state::catalog::{CatalogNodeServices, NodeQuery};
use state::health::HealthNodeChecks;
use tokio::sync::Notify;

use super::attempt::Attempts;
use super::docker::Engine;
use super::pause::Pause;
use super::ports::Ports;
use super::probe::{Probe, ProbeContext, Trust};
use super::runner::{Runner, Schedule, StartQueue};
use super::sessions::Sessions;
use super::{Reporter, Verdict, alias};
use crate::{Agent, Settings};

/// The runs of all checks may take this part of the files that the process may have open.
const OPEN_FILES_DIVISOR: u64 = 2;

pub(crate) struct Runners {
    pub attempts: Arc<Attempts>,
    starts: StartQueue,
    ports: Option<Ports>,
    context: ProbeContext,
    /// Set if this agent runs checks of the catalog.
    pub(super) external: Option<ProbeContext>,
}

impl Runners {
    pub(crate) fn new(settings: &Settings) -> Self {
        Runners {
            attempts: Arc::new(Attempts::new(net::listen::share_of_open_files(OPEN_FILES_DIVISOR))),
            starts: StartQueue::default(),
            ports: settings.watches_ports.then(Ports::default),
            context: ProbeContext::new(
                settings.check_output_max,
                settings.disable_check_redirects,
                Trust::new(settings.check_tls.clone()),
                Proxies::of_environment(),
                std::env::var("DOCKER_HOST").ok(),
            ),
            external: super::external::context(settings),
        }
    }

    /// The kinds of checks that cannot run here, and why.
    pub(crate) fn unavailable(&self) -> Vec<(Kind, String)> {
        let faults = [
            (Kind::Docker, Engine::parse(&self.context.docker_host).err()),
            (Kind::OsService, Feature::ServiceChecks.require().err().map(|error| error.to_string())),
        ];
        faults.into_iter().filter_map(|(kind, fault)| Some((kind, fault?))).collect()
    }

    /// Lets the checks probe their targets. Call it once.
    pub(crate) fn allow_runs(&self) {
        self.attempts.open();
    }

    /// Reads the certificates of checks again.
    pub(crate) fn reload_certificates(&self) {
        self.external.iter().chain([&self.context]).for_each(|context| context.trust.reload());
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
        let port = self.ports.as_ref().and_then(|ports| ports.watch(&probe.tcp_address()?));
        let pause = port.map_or_else(Pause::plain, |port| {
            let sessions = Sessions { agent: agent.clone(), check_id: run.check_id };
            Pause::watching(port, agent.settings().port_watch_delay, sessions)
        });
        Runner::start(probe, schedule, pause, Arc::clone(&self.attempts), reporter)
    }
}

/// Follows an alias of another node, with the token that the check was registered with.
async fn follow(agent: Agent, run: Run, reporter: Reporter) {
    let alias = Alias::of(&run.definition);
    let Alias { node, service_id } = alias.clone();
    let checks = |index| seen_remotely(agent.clone(), node.clone(), run.token.clone(), index);
    let exists = |index| service_exists(agent.clone(), node.clone(), run.token.clone(), service_id.clone(), index);
    // A target without checks comes and goes without waking the query for checks.
    let came_or_went = &Notify::new();
    let watching = async {
        let (mut follow, mut last) = (Follow::new(alias::BACKOFF), None);
        loop {
            if let Ok(exists) = follow.next(exists).await
                && last.replace(exists) != Some(exists)
            {
                came_or_went.notify_one();
            }
        }
    };
    let query = |index| async move {
        tokio::select! {
            biased;
            () = came_or_went.notified() => checks(Index(0)).await,
            found = checks(index) => found,
        }
    };
    let exists_now = || async move { Ok(exists(Index(0)).await?.1) };
    tokio::select! {
        biased;
        () = watching => {}
        () = alias::follow_remote(alias, query, exists_now, reporter) => {}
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
    Ok((found.meta.index, found.answer.iter().filter_map(|check| TargetCheck::of(check)).collect()))
}

/// Whether the catalog has the service, or the node if the ID is empty.
async fn service_exists(
    agent: Agent,
    node: String,
    token: String,
    service_id: String,
    index: Index,
) -> Result<(Index, bool), Error> {
    let may = agent.acting_with(&token)?;
    let options = ReadOptions::blocking(index, None, ReadMode::Stale, &mut rand::rng());
    let query = CatalogNodeServices(NodeQuery { node, ..NodeQuery::default() });
    let found = agent.cluster().read(&query, &options, &may).await?;
    if found.answer.is_none() && found.meta.filtered {
        return Err(Error::other("the check's token may not read the node"));
    }
    let exists = found.answer.is_some_and(|node| service_id.is_empty() || node.services.contains_key(&service_id));
    Ok((found.meta.index, exists))
}
