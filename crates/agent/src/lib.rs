//! The agent, which runs on every node. It stores the services and checks registered with it, runs the checks, and
//! keeps the catalog in sync.
//!
//! Invariants:
//! - An API registration is on disk before the response is sent, and is restored after a restart.
//! - Changes are synced to the catalog immediately; a periodic comparison catches any that were missed.
//! - A deregistered check no longer runs.

pub mod audit;
mod ca;
mod central;
pub mod check;
mod client;
mod coordinates;
mod datacenters;
mod deregistration;
pub mod enrollment;
mod events;
pub mod exec;
mod exposed;
pub mod file_names;
mod following;
pub mod host;
pub mod local;
pub mod logbook;
mod membership;
mod migration;
mod operator;
mod permits;
pub mod persist;
mod pool;
pub mod profile;
pub mod program;
mod registration;
mod rpc_methods;
mod server_versions;
mod servers;
pub mod service;
mod settings;
mod sidecar;
pub mod streams;
mod sync;
pub mod telemetry;
mod tokens;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use cluster::Cluster;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

pub use crate::ca::{LeafRequest, LeafSubject, Watched};
pub use crate::check::running::Counts;
pub use crate::datacenters::DatacenterMap;
pub use crate::pool::{GossipSettings, JoinSettings, KeyringOperation, KeyringResponse, Member, PoolSettings};
pub use crate::registration::Health;
pub use crate::settings::{Reloadable, Settings};
pub use crate::tokens::{OwnToken, OwnTokens};

use crate::check::Report;
use crate::check::running::Runners;
use crate::events::Events;
use crate::local::{Identity, Local};
use crate::persist::Persist;
use crate::pool::Pools;
use ::local::check::definition::CheckType;

/// How often to look for services that have been critical for too long.
const REAP_INTERVAL: Duration = Duration::from_secs(30);

/// A running agent. Clones are handles to the same one.
#[derive(Clone)]
pub struct Agent {
    shared: Arc<Shared>,
}

struct Shared {
    settings: Settings,
    reloadable: ArcSwap<Reloadable>,
    cluster: Cluster,
    /// A mutex, since registrations and check results are short changes of a few maps.
    local: Mutex<Local>,
    /// The definition of each running check, including the timeout for deregistering its service.
    definitions: Mutex<BTreeMap<String, CheckType>>,
    /// Locked before `definitions`, which is locked before `local`.
    exposed: Mutex<exposed::ExposedChecks>,
    runners: Runners,
    persist: Persist,
    tokens: tokens::Tokens,
    events: Events,
    streams: streams::Streams,
    certificates: ca::Certificates,
    /// Set once gossip has started.
    pools: OnceLock<Arc<Pools>>,
    /// Notified when a member joins, leaves or changes.
    servers_changed: Notify,
    /// Notified when a server comes up.
    server_up: Notify,
    /// Notified when this agent joins the LAN pool through an explicit address.
    joined: Notify,
    /// Notified when all retry-join attempts have failed.
    exhausted: Notify,
    /// Whether the services and checks of the configuration are registered.
    is_configured: watch::Sender<bool>,
    /// Notified when there are changes to write to the catalog.
    dirty: Notify,
    /// Requests an immediate comparison with the catalog.
    compare: Notify,
    /// Incremented on every change of local state, for hash-based blocking queries.
    version: watch::Sender<u64>,
    stop: watch::Sender<bool>,
}

impl Agent {
    /// Creates the agent and starts its tasks, except [`Agent::start_sync`] and [`Agent::start_checks`]. Persisted
    /// registrations are loaded.
    #[must_use]
    pub fn start(settings: Settings, reloadable: Reloadable, cluster: Cluster) -> Self {
        let persist = Persist::new(settings.data_dir.clone());
        let (runners, reports) = Runners::new(&settings);
        let shared = Shared {
            reloadable: ArcSwap::from_pointee(reloadable),
            persist,
            tokens: tokens::Tokens::new(settings.tokens.clone(), settings.tokens_file.clone()),
            cluster,
            local: Mutex::default(),
            definitions: Mutex::default(),
            exposed: Mutex::default(),
            runners,
            events: Events::default(),
            streams: streams::Streams::default(),
            certificates: ca::Certificates::default(),
            pools: OnceLock::new(),
            servers_changed: Notify::new(),
            server_up: Notify::new(),
            joined: Notify::new(),
            exhausted: Notify::new(),
            is_configured: watch::Sender::new(false),
            dirty: Notify::new(),
            compare: Notify::new(),
            version: watch::Sender::new(0),
            stop: watch::Sender::new(false),
            settings,
        };
        let agent = Agent { shared: Arc::new(shared) };
        agent.share_own_tokens();
        agent.load_persisted();
        if agent.settings().central_service_config {
            tokio::spawn(central::run(agent.clone()));
        }
        tokio::spawn(agent.clone().take_reports(reports));
        tokio::spawn(agent.clone().reap());
        agent
    }

    /// Starts anti-entropy. Call it once, when the services of the configuration are registered: it removes from the
    /// catalog what this agent does not have.
    pub fn start_sync(&self) {
        tokio::spawn(sync::run(self.clone()));
    }

    /// Lets checks run. Call it once, when the agent's ports are open: a check may call the agent itself.
    pub fn start_checks(&self) {
        self.shared.runners.allow_runs();
    }

    /// Stops all tasks. Registrations stay in the catalog.
    pub fn stop(&self) {
        self.shared.stop.send_replace(true);
        self.shared.runners.stop_all();
    }

    /// Returns when the LAN pool was joined, by `retry_join` or through the API.
    pub async fn joined(&self) {
        self.shared.joined.notified().await;
    }

    /// Returns when all retry-join attempts have failed. The agent should then exit.
    pub async fn join_exhausted(&self) {
        self.shared.exhausted.notified().await;
    }

    /// Returns when the agent is stopping.
    pub async fn stopped(&self) {
        let mut stop = self.shared.stop.subscribe();
        // The sender lives as long as this handle.
        let _ = stop.wait_for(|stop| *stop).await;
    }

    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.shared.settings
    }

    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.shared.cluster
    }

    /// The current values of the settings that a reload can change.
    #[must_use]
    pub fn reloadable(&self) -> Arc<Reloadable> {
        self.shared.reloadable.load_full()
    }

    /// Applies reloaded settings. New node metadata is written to the catalog at once.
    pub fn reconfigure(&self, reloadable: Reloadable) {
        let previous = self.shared.reloadable.swap(Arc::new(reloadable));
        if previous.node_meta != self.reloadable().node_meta {
            self.compare_soon();
        }
    }

    /// Runs a closure with the local state locked.
    pub fn with_local<T>(&self, look: impl FnOnce(&mut Local) -> T) -> T {
        look(&mut self.shared.local.lock())
    }

    /// Metadata of this node.
    #[must_use]
    pub fn node_meta(&self) -> BTreeMap<String, String> {
        self.reloadable().node_meta.clone()
    }

    /// This node as it is registered.
    #[must_use]
    pub fn identity(&self) -> Identity {
        Identity { node: self.shared.settings.node(self.node_meta()) }
    }

    /// Returns once the services and checks of the configuration are registered. The catalog still has them from the
    /// previous run, and must not lose them during startup.
    pub(crate) async fn configured(&self) {
        // The sender lives as long as this handle.
        let _ = self.shared.is_configured.subscribe().wait_for(|is_configured| *is_configured).await;
    }

    /// Returns when there are changes to write to the catalog.
    pub(crate) async fn changed(&self) {
        self.shared.dirty.notified().await;
    }

    /// Requests an immediate comparison with the catalog, since writes that were denied may now be allowed.
    pub fn compare_soon(&self) {
        self.shared.compare.notify_one();
    }

    /// Returns when an immediate comparison is requested.
    pub(crate) async fn comparison_wanted(&self) {
        self.shared.compare.notified().await;
    }

    /// Call after any change of services or checks. Re-evaluates alias checks and triggers a sync.
    pub(crate) fn note_change(&self) {
        self.expose_checks();
        self.shared.runners.changed.notify_waiters();
        self.wake_sync();
    }

    fn wake_sync(&self) {
        self.shared.dirty.notify_one();
        self.shared.version.send_modify(|version| *version = version.wrapping_add(1));
    }

    /// Marks a catalog write as done, or as skipped until the next comparison.
    pub(crate) fn settle(&self, step: &local::Step) {
        self.with_local(|local| local.settle(step));
        self.shared.version.send_modify(|version| *version = version.wrapping_add(1));
    }

    /// Subscribes to changes of the local state.
    #[must_use]
    pub fn versions(&self) -> watch::Receiver<u64> {
        self.shared.version.subscribe()
    }

    /// How much output of a check is kept.
    pub(crate) fn output_max(&self, check: &CheckType) -> usize {
        let agents = self.shared.settings.check_output_max;
        match usize::try_from(check.output_max_size) {
            Ok(own) if own > 0 => own.min(agents),
            _ => agents,
        }
    }

    async fn take_reports(self, mut reports: mpsc::Receiver<Report>) {
        loop {
            tokio::select! {
                report = reports.recv() => match report {
                    Some(report) => self.report(report),
                    None => return,
                },
                () = self.stopped() => return,
            }
        }
    }

    /// Records the result of a check.
    pub fn report(&self, report: Report) {
        let settings = &self.shared.settings;
        let output = if self.reloadable().discard_check_output { String::new() } else { report.output };
        let defer = settings.check_update_interval;
        let defer = defer / 2 + defer.mul_f64(rand::random::<f64>());
        let status = report.status.as_str();
        match self.with_local(|local| local.update_check(&report.check_id, status, &output, defer, Instant::now())) {
            local::CheckUpdate::None => {}
            local::CheckUpdate::Pending => self.shared.dirty.notify_one(),
            local::CheckUpdate::Changed => {
                tracing::debug!(check = %report.check_id, status, "check changed");
                self.shared.runners.changed.notify_waiters();
                self.wake_sync();
            }
        }
    }

    /// Removes services that have been critical for longer than their checks allow.
    async fn reap(self) {
        loop {
            tokio::select! {
                () = tokio::time::sleep(REAP_INTERVAL.min(self.shared.settings.check_reap_interval)) => {}
                () = self.stopped() => return,
            }
            for service_id in self.overdue(Instant::now()) {
                tracing::info!(service = %service_id, "deregistering a service that was critical for too long");
                if let Err(error) = self.deregister_service(&service_id) {
                    tracing::error!(service = %service_id, %error, "failed to deregister service");
                }
            }
        }
    }

    fn overdue(&self, now: Instant) -> Vec<String> {
        let floor = self.shared.settings.check_deregister_interval_min;
        let definitions = self.shared.definitions.lock();
        self.with_local(|local| {
            let overdue = local.checks().filter(|local| {
                let check = definitions.get(&local.check.check_id);
                let patience = check.and_then(|check| check.deregister_after(floor));
                match (local.critical_since, patience) {
                    (Some(since), Some(patience)) => now.duration_since(since) > patience,
                    _ => false,
                }
            });
            let mut services: Vec<String> = overdue
                .map(|local| local.check.service_id.clone())
                .filter(|service_id| !service_id.is_empty())
                .collect();
            services.dedup();
            services
        })
    }
}
