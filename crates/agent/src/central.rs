//! Completes this agent's proxies and gateways with central defaults (`enable_central_service_config`).
//!
//! Invariants: without a proxy or gateway no server is asked; registered definitions are kept separately, so that a
//! default that is removed leaves nothing behind.
//! Not here: what defaults there are and how they merge (`state::config_entry`).

use std::sync::Arc;
use std::time::Duration;

use cluster::follow::Follow;
use cluster::{Backoff, Error};
use server::{ReadMode, ReadOptions};
use state::Index;
use state::catalog::NodeService;
use state::config_entry::{ConfigEntryListAll, ConfigEntryResolveServiceConfig, is_completed};

use crate::Agent;

/// The pause after a failure to complete a proxy.
const RETRY: Duration = Duration::from_secs(5);
const BACKOFF: Backoff = Backoff::millis(1000, 5000);

/// Runs until the agent stops.
pub(crate) async fn run(agent: Agent) {
    let mut versions = agent.versions();
    let mut follow = Follow::new(BACKOFF);
    tokio::select! {
        () = agent.cluster().any_server() => {}
        () = agent.stopped() => return,
    }
    loop {
        versions.borrow_and_update();
        let written: Vec<(Arc<NodeService>, String)> = agent.with_local(|local| {
            local
                .services()
                .filter(|local| is_completed(&local.written))
                .map(|local| (Arc::clone(&local.written), local.token.clone()))
                .collect()
        });
        let mut done = Ok(());
        for (service, token) in &written {
            done = done.and(complete(&agent, service, token).await);
        }
        tokio::select! {
            changed = versions.changed() => if changed.is_err() { return },
            _ = follow.next(|index| next_change(&agent, index)), if !written.is_empty() && done.is_ok() => {}
            () = tokio::time::sleep(RETRY), if done.is_err() => {}
            () = agent.stopped() => return,
        }
    }
}

/// Brings one proxy up to date. If the agent's own token may not read the service, that of the registration is used.
async fn complete(agent: &Agent, service: &Arc<NodeService>, token: &str) -> Result<(), Error> {
    let options = ReadOptions { mode: ReadMode::Stale, ..ReadOptions::default() };
    let query = ConfigEntryResolveServiceConfig::of(service);
    let defaults = match agent.cluster().read(&query, &options, &agent.acting()?).await {
        Err(Error::Refused(_)) => agent.cluster().read(&query, &options, &agent.acting_with(token)?).await?,
        found => found?,
    };
    let mut proxy = service.proxy.clone();
    defaults.answer.complete(&mut proxy);
    if agent.with_local(|local| local.complete_service(service, proxy)) {
        agent.note_change();
    }
    Ok(())
}

/// Returns when the central defaults have changed since `index`.
async fn next_change(agent: &Agent, index: Index) -> Result<(Index, ()), Error> {
    let may = agent.acting()?;
    let options = ReadOptions::blocking(index, None, ReadMode::Stale, &mut rand::rng());
    let kinds = vec!["proxy-defaults".to_owned(), "service-defaults".to_owned()];
    Ok((agent.cluster().read(&ConfigEntryListAll { kinds }, &options, &may).await?.meta.index, ()))
}
