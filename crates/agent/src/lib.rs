//! The agent, which runs on every node. It stores the services and checks registered with it, runs the checks, and
//! keeps the catalog in sync.
//!
//! Each folder uses only those before it: `node`, `pool`, `trust`, `registrations`, `role`, `features`. ARCHITECTURE.md
//! has the two exceptions.
//!
//! Not here: the rules for services and checks (`local`). `registrations/owner.rs` runs them.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may block"))]

pub mod features;
pub mod node;
mod pool;
pub mod registrations;
mod role;
pub mod trust;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use acl::{AllowAll, Authorizer};
use arc_swap::ArcSwap;
use cluster::{Cluster, Error};
use local::Local;
use local::change::Change;
use local::check::definition::CheckDefinition;
use local::owner::Owner;
use local::service::ServiceDefinition;
use observe::logbook::Logbook;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

pub use crate::features::outage::OutageSettings;
pub use crate::node::settings::{Reloadable, Settings};
pub use crate::node::tokens::{OwnToken, OwnTokens};
pub use crate::pool::datacenters::DatacenterMap;
pub use crate::pool::{GossipSettings, JoinSettings, KeyringOperation, KeyringResponse, Member, PoolSettings};
pub use crate::trust::ca::{LeafRequest, LeafSubject, Watched};

use crate::features::events::Events;
use crate::features::{checkup, outage, streams};
use crate::node::persist::Writer;
use crate::node::tokens;
use crate::pool::Pools;
use crate::registrations::check::running::Runners;
use crate::registrations::{central, outputs, owner, sync, unsynced};
use crate::trust::{ca, member};

/// How long a stopping agent waits until its files are synced. The journal has what is left.
const CLOSE_WAIT: Duration = Duration::from_secs(3);

/// A running agent. Clones are handles to the same one.
#[derive(Clone)]
pub struct Agent {
    shared: Arc<Shared>,
}

struct Shared {
    settings: Settings,
    reloadable: ArcSwap<Reloadable>,
    cluster: Cluster,
    /// The services and checks, as their owner has last published them.
    local: ArcSwap<Local>,
    inbox: mpsc::Sender<owner::Message>,
    runners: Runners,
    /// `None` without a data directory.
    writer: Option<Writer>,
    tokens: tokens::Tokens,
    events: Events,
    streams: streams::Streams,
    certificates: ca::Certificates,
    own_certificates: Mutex<checkup::OwnCertificates>,
    /// Set once the agent runs as a process with a log.
    logbook: OnceLock<Arc<Logbook>>,
    has_failed_reload: AtomicBool,
    /// The findings of the regular examinations.
    confirmed: Mutex<checkup::Confirmed>,
    /// The members of the WAN pool that refuse connections, in datacenters with two sides.
    stopped_remote_servers: Mutex<BTreeSet<String>>,
    answers_file: Arc<outage::AnswersFile>,
    /// Set in a managed cluster.
    membership: OnceLock<Arc<member::Membership>>,
    /// Set once gossip has started.
    pools: OnceLock<Arc<Pools>>,
    /// Notified when a member joins, leaves or changes.
    servers_changed: Notify,
    /// Notified when a member of either pool changes, or a server of another datacenter has stopped or returned.
    datacenters_changed: Notify,
    /// Notified when a server comes up, or the leader has restored an archive.
    server_up: Notify,
    /// Notified when this agent joins the LAN pool through an explicit address.
    joined: Notify,
    /// Notified when all retry-join attempts have failed.
    exhausted: Notify,
    /// Requests an immediate comparison with the catalog.
    compare: Notify,
    /// For how long this agent has tried in vain to bring the catalog up to date.
    sync_lag: watch::Sender<Duration>,
    /// The numbers of the requests for outputs that other agents have served.
    output_receipts: tokio::sync::broadcast::Sender<u64>,
    /// Whether ACLs have filtered the last comparison.
    sees_too_little: AtomicBool,
    /// See [`cluster::rpc::Stamp::writer`].
    stamp_writer: u64,
    /// Changes when a service or its exposed checks may have changed.
    version: watch::Sender<u64>,
    /// The last such version whose proxies have got their central defaults, as far as the servers have answered.
    completed: watch::Sender<u64>,
    stop: watch::Sender<bool>,
}

impl Agent {
    /// Creates the agent and starts its tasks, except [`Agent::start_sync`] and [`Agent::start_checks`]. Persisted
    /// registrations are loaded.
    pub fn start(settings: Settings, reloadable: Reloadable, cluster: Cluster) -> Result<Self, String> {
        let opened = settings.data_dir.as_deref().map(Writer::start).transpose();
        let (writer, loaded) = opened.map_err(|error| format!("Failed to load services and checks: {error}"))?.unzip();
        let (runners, started) = (Runners::new(&settings), Instant::now());
        let rules = settings.of_local(&reloadable, &cluster, runners.unavailable());
        let owner = Owner::new(rules, loaded.unwrap_or_default(), owner::now(started));
        let (inbox, messages) = mpsc::channel(owner::INBOX_MAX);
        let shared = Shared {
            reloadable: ArcSwap::from_pointee(reloadable),
            writer,
            tokens: tokens::Tokens::new(settings.tokens.clone(), settings.tokens_file.clone()),
            cluster,
            local: ArcSwap::from_pointee(owner.local().clone()),
            inbox,
            runners,
            events: Events::default(),
            streams: streams::Streams::default(),
            certificates: ca::Certificates::default(),
            own_certificates: Mutex::default(),
            logbook: OnceLock::new(),
            has_failed_reload: AtomicBool::new(false),
            confirmed: Mutex::default(),
            stopped_remote_servers: Mutex::default(),
            answers_file: Arc::default(),
            membership: OnceLock::new(),
            pools: OnceLock::new(),
            servers_changed: Notify::new(),
            datacenters_changed: Notify::new(),
            server_up: Notify::new(),
            joined: Notify::new(),
            exhausted: Notify::new(),
            sync_lag: watch::Sender::default(),
            output_receipts: tokio::sync::broadcast::Sender::new(outputs::ASKED_MAX),
            sees_too_little: AtomicBool::new(false),
            stamp_writer: rand::random(),
            compare: Notify::new(),
            version: watch::Sender::new(0),
            completed: watch::Sender::new(0),
            stop: watch::Sender::new(false),
            settings,
        };
        let agent = Agent { shared: Arc::new(shared) };
        agent.share_own_tokens();
        if agent.settings().central_service_config {
            tokio::spawn(central::run(agent.clone()));
        }
        tokio::spawn(owner::Task::new(agent.clone(), owner, started).run(messages));
        Ok(agent)
    }

    /// Starts anti-entropy. Call it once, when the services of the configuration are registered: it removes from the
    /// catalog what this agent does not have.
    pub fn start_sync(&self) {
        tokio::spawn(sync::run(self.clone()));
        tokio::spawn(unsynced::run(self.clone()));
    }

    /// Lets checks run. Call it once, when the agent's ports are open: a check may call the agent itself.
    pub fn start_checks(&self) {
        self.shared.runners.allow_runs();
        tokio::spawn(self.clone().run_external_checks());
    }

    /// Leaves the cluster. A server hands over its leadership first.
    pub async fn leave(&self) {
        self.leave_servers().await;
        self.tell_owner(local::owner::Input::StopSync).await;

        if self.leave_pools().await {
            self.await_removal().await;
        }
    }

    /// Stops all tasks, and syncs the files. Registrations stay in the catalog.
    pub async fn stop(&self) {
        self.shared.stop.send_replace(true);
        let _ = tokio::time::timeout(CLOSE_WAIT, self.save_answers(true)).await;
        if let Some(writer) = &self.shared.writer {
            let closed = async {
                // The owner ends first, so that it gives the writer no more work.
                self.owner_ended().await;
                writer.close().await;
            };
            let _ = tokio::time::timeout(CLOSE_WAIT, closed).await;
        }
    }

    /// Returns when the LAN pool was joined, in whichever way.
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

    /// Applies reloaded settings. New node metadata is written to the catalog.
    pub async fn reconfigure(&self, reloadable: Reloadable) -> Result<(), Error> {
        let Reloadable { node_meta, discard_check_output, .. } = reloadable.clone();
        self.shared.reloadable.store(Arc::new(reloadable));
        self.change_itself(Change::Reconfigure { node_meta, discard_check_output }).await
    }

    /// Replaces the services and checks of the configuration files with their new definitions, all or none.
    pub async fn reload_configured(
        &self,
        services: Vec<ServiceDefinition>,
        checks: Vec<CheckDefinition>,
    ) -> Result<(), Error> {
        self.shared.runners.reload_certificates();
        self.change_itself(Change::Reload { services, checks }).await
    }

    /// Makes a change that needs no permission.
    pub(crate) async fn change_itself(&self, change: Change) -> Result<(), Error> {
        self.change(change, &(Arc::new(AllowAll) as Arc<dyn Authorizer>)).await
    }

    /// The services and checks as they are now.
    #[must_use]
    pub fn local(&self) -> Arc<Local> {
        self.shared.local.load_full()
    }

    /// Metadata of this node.
    #[must_use]
    pub fn node_meta(&self) -> BTreeMap<String, String> {
        self.reloadable().node_meta.clone()
    }

    /// Requests an immediate comparison with the catalog, since writes that were denied may now be allowed.
    pub fn compare_soon(&self) {
        self.shared.compare.notify_one();
    }

    /// Subscribes to changes of the services and of their exposed checks.
    #[must_use]
    pub fn versions(&self) -> watch::Receiver<u64> {
        self.shared.version.subscribe()
    }
}
