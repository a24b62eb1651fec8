//! Completes this agent's proxies and gateways with central defaults (`enable_central_service_config`).
//!
//! Invariants: without a proxy or gateway no server is asked; a proxy's defaults are read again only when it has changed
//! or the blocking query has returned; registered definitions are kept separately, so that a default that is removed
//! leaves nothing behind.
//! Not here: what defaults there are and how they merge (`state::config_entry`).

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cluster::route::follow::Follow;
use cluster::{Backoff, Error};
use local::owner::Input;
use server::{ReadMode, ReadOptions};
use state::Index;
use state::catalog::NodeService;
use state::config_entry::{ConfigEntryListAll, ConfigEntryResolveServiceConfig, is_completed};
use tokio::time::{Instant, sleep_until, timeout};

use crate::Agent;

/// The pause after a failure to complete a proxy.
const RETRY: Duration = Duration::from_secs(5);
/// How long the registration of a proxy waits for its defaults.
const REGISTRATION_WAIT: Duration = Duration::from_secs(2);
const BACKOFF: Backoff = Backoff::millis(1000, 5000);

/// A registration whose defaults were requested.
struct Asked {
    service: Arc<NodeService>,
    token: String,
    /// Set if the request failed.
    retry_at: Option<Instant>,
}

impl Agent {
    /// Waits briefly until a new proxy, or the sidecar of a new service, has its defaults. The caller may make Envoy's
    /// bootstrap file of it at once.
    pub(crate) async fn await_central_defaults(&self, id: &str) {
        let is_proxy = |id: &str| self.local().service(id).is_some_and(|own| is_completed(&own.written));
        let can_ask = self.settings().central_service_config && self.cluster().known_servers() > 0;
        if can_ask && (is_proxy(id) || is_proxy(&format!("{id}-sidecar-proxy"))) {
            let (version, mut completed) = (*self.shared.version.borrow(), self.shared.completed.subscribe());
            let _ = timeout(REGISTRATION_WAIT, completed.wait_for(|completed| *completed >= version)).await;
        }
    }
}

/// Runs until the agent stops.
pub(crate) async fn run(agent: Agent) {
    let following = async {
        agent.cluster().any_server().await;
        let mut follow = Follow::new(BACKOFF);
        loop {
            // After a failure, the proxies' own tokens may still get their defaults.
            let change = async { drop(follow.next(|index| next_change(&agent, index)).await) };
            complete_until(&agent, change).await;
        }
    };
    tokio::select! {
        () = following => {}
        () = agent.stopped() => {}
    }
}

/// Completes every proxy once, and then those that are registered or changed. `change` is kept in the meantime, because
/// Consul's servers do not end a blocking query that was abandoned.
async fn complete_until(agent: &Agent, change: impl Future<Output = ()>) {
    let (mut change, mut versions, mut asked) = (pin!(change), agent.versions(), HashMap::new());
    loop {
        let version = *versions.borrow_and_update();
        asked = complete_new(agent, asked).await;
        if !asked.is_empty() {
            agent.flush_owner().await;
        }
        agent.shared.completed.send_replace(version);
        let retry_at = asked.values().filter_map(|asked| asked.retry_at).min();
        tokio::select! {
            _ = versions.changed() => {}
            () = &mut change, if !asked.is_empty() => return,
            () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {}
        }
    }
}

/// Completes the proxies that are not in `before`, or whose retry is due. Returns all proxies by ID.
async fn complete_new(agent: &Agent, mut before: HashMap<String, Asked>) -> HashMap<String, Asked> {
    let local = agent.local();
    let proxies = local.services().filter(|own| is_completed(&own.written));
    let proxies: Vec<_> = proxies.map(|own| (Arc::clone(&own.written), own.token.clone())).collect();
    let mut all = HashMap::new();
    for (service, token) in proxies {
        let current = before.remove(&service.id).filter(|asked| {
            let is_due = asked.retry_at.is_some_and(|at| at <= Instant::now());
            Arc::ptr_eq(&asked.service, &service) && asked.token == token && !is_due
        });
        let asked = match current {
            Some(asked) => asked,
            None => {
                let retry_at = complete(agent, &service, &token).await.err().map(|_| Instant::now() + RETRY);
                Asked { service, token, retry_at }
            }
        };
        all.insert(asked.service.id.clone(), asked);
    }
    all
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
    agent.tell_owner(Input::Defaults { written: Arc::clone(service), proxy: Box::new(proxy) }).await;
    Ok(())
}

/// Returns when the central defaults have changed since `index`.
async fn next_change(agent: &Agent, index: Index) -> Result<(Index, ()), Error> {
    let may = agent.acting()?;
    let options = ReadOptions::blocking(index, None, ReadMode::Stale, &mut rand::rng());
    let kinds = vec!["proxy-defaults".to_owned(), "service-defaults".to_owned()];
    Ok((agent.cluster().read(&ConfigEntryListAll { kinds }, &options, &may).await?.meta.index, ()))
}
