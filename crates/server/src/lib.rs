//! The runtime around a replica: the thread that drives it, reads that bypass that thread, and blocking watchers.
//!
//! Invariants:
//! - Readers work on a published state and take no lock that the writer holds while it writes.
//! - A state is published before watchers are woken and before writes are acknowledged.
//! - `default` reads are served only while this server is the leader.
//! - The write queue, the duration of a write and the response cache are all bounded.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may block"))]

mod answers;
mod any_query;
mod archive;
mod audience;
mod change_times;
#[cfg(test)]
mod cluster_tests;
mod continuity;
mod digest;
mod error;
mod feature_level;
mod founding;
mod growth;
mod history;
pub mod import;
mod inbox;
mod leadership;
mod mailbox;
mod migration;
mod monitoring;
mod queue;
mod raft_runtime;
mod read;
mod recovery;
mod replica_thread;
mod restore;
mod shared_body;
mod stall;
mod standing;
#[cfg(test)]
mod tests;
mod tokens;
mod transport;
mod troubles;
mod upkeep;
mod watch;
mod watchdog;
mod write;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use acl::{Authorizer, DefaultPolicy};
use arc_swap::{ArcSwap, ArcSwapOption};
use net::meter::record_ms;
use net::rpc::Dialer;
use parking_lot::Mutex;
pub use replica::Timing;
use replica::founding::BootstrapStatus;
use replica::{Change, Configuration, Lease, LogStore, MemoryLog, Moment, Replica};
use state::session::Session;
use state::{Limits, Outcome, State};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{oneshot, watch as changing};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub use crate::answers::{Basis, Encoded, ResponseCache};
pub use crate::any_query::{AnyAnswer, AnyQuery};
pub use crate::archive::{Archive, Extracted, extract_consul_archive, now_millis};
pub use crate::error::Error;
use crate::inbox::{Inbox, Locks, Request, Write};
pub use crate::leadership::RaftServer;
pub use crate::monitoring::TOKENS;
pub use crate::recovery::{commit_everything, is_sole_voter};
pub use crate::restore::Upload;
pub use replica::founding::BootstrapOutcome;
pub use replica::leader;
pub use replica::migration::Stage;
pub use replica::restore::read as read_archive;
pub use replica::{Identity, Peer, Role, Side, Stats, number_of};

pub use crate::shared_body::SharedBody;
pub use crate::tokens::{RemoteToken, TokenTable, wall_clock};
pub use crate::transport::FromConsul;
pub use crate::troubles::{Trouble, TroubleKind};

pub use crate::read::{CacheableResult, QueryResult, ReadOptions, WaitLimits};
pub use crate::watch::{Registration, Registry, Signal, Woken};
pub use state::{QueryMeta, ReadMode};

/// Compat: the raft protocol version shown to operators; the latest that Consul has.
const RAFT_PROTOCOL: &str = "3";
/// The timeout for a write.
const WRITE_WAIT: Duration = Duration::from_secs(30);
/// How often a waiting request checks whether the replica's thread is blocked.
const BLOCKED_CHECK: Duration = Duration::from_secs(1);
/// How often a membership change checks whether the one before it has been applied.
const CHANGE_RETRY: Duration = Duration::from_millis(20);

/// Server configuration.
#[derive(Debug, Clone)]
pub struct Config {
    pub node_name: String,
    pub node_id: String,
    pub datacenter: String,
    /// RPC address that peers and operators see, `ip:port`.
    pub address: String,
    /// Where the log and snapshots live; `None` keeps everything in memory.
    pub data_dir: Option<PathBuf>,
    /// The number of new log entries that triggers a snapshot.
    pub snapshot_threshold: u64,
    /// The minimum interval between snapshots.
    pub snapshot_interval: Duration,
    /// The number of log entries to retain after taking a snapshot.
    pub trailing_logs: u64,
    /// The size of the state at which writes that add data are refused.
    pub state_quota: Option<u64>,
    pub limits: Limits,
    /// The raft timeouts (`performance.raft_multiplier`).
    pub timing: Timing,
    /// The policy that applies if no rule matches; `None` if ACLs are disabled.
    pub acls: Option<DefaultPolicy>,
    /// Whether listing keys needs `key:list` (`acl.enable_key_list_policy`).
    pub key_list_policy: bool,
    /// Whether another datacenter is the primary one.
    pub is_secondary: bool,
    /// Bootstraps a single-server cluster if this server has none yet (`-bootstrap`, `-bootstrap-expect=1`, `-dev`).
    pub bootstrap: bool,
    /// It has addresses to join, so a cluster may exist. It looks for that before it leads alone.
    pub joins_others: bool,
    /// Opens raft's connections to other servers.
    pub dialer: Dialer,
    /// Settings for the leader's tasks.
    pub tasks: leader::Settings,
}

impl Config {
    fn election_timeout(&self) -> Duration {
        Duration::from_nanos(self.timing.election_ns().unsigned_abs())
    }
}

/// A server's view of the cluster's leadership and membership.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ClusterView {
    /// Whether this server is the leader and has applied all previously committed entries. False while it relays.
    pub leads: bool,
    /// The term in which this server leads Curule's servers; zero if it does not.
    pub led_term: u64,
    pub leader: Option<Peer>,
    /// The servers in the cluster; empty until this server joins one.
    pub configuration: Configuration,
    /// `None` unless a migration is awaited or under way.
    pub stage: Option<Stage>,
    pub identity: Identity,
    /// The addresses of the servers that have moved, until the configuration has them.
    pub moved: BTreeMap<u64, String>,
}

impl ClusterView {
    /// Where a server is now.
    #[must_use]
    pub fn address_of<'a>(&'a self, peer: &'a Peer) -> &'a str {
        self.moved.get(&number_of(&peer.id)).unwrap_or(&peer.address)
    }

    /// Like `leads`, also while the cluster relays requests to Consul.
    #[must_use]
    pub fn leads_raft(&self) -> bool {
        self.led_term != 0
    }
}

/// A handle to a running server. The server stops when the last clone is dropped.
#[derive(Clone)]
pub struct Server {
    shared: Arc<Shared>,
    inbox: Inbox,
    reception: transport::RaftReceiver,
    _last: Arc<LastHandle>,
}

/// Stops the replica thread when the last handle is dropped. The inbox never closes by itself, because the thread's
/// transport holds a sender.
struct LastHandle(Inbox);

impl Drop for LastHandle {
    fn drop(&mut self) {
        let _ = self.0.requests.send(Request::Stop);
    }
}

/// State shared between the replica thread and readers.
pub(crate) struct Shared {
    config: Config,
    state: ArcSwap<State>,
    stats: ArcSwap<Stats>,
    leads: AtomicBool,
    relays: AtomicBool,
    journal_changes: changing::Sender<()>,
    /// Whether the state is complete enough to serve reads.
    has_caught_up: AtomicBool,
    /// Decides `leads`, `has_caught_up`, `is_out`, `is_withheld` and `position`. Readers do not take the lock.
    standing: Mutex<standing::Standing>,
    continuity: continuity::Continuity,
    /// The replica's thread is blocked, and other servers go on without it.
    is_out: AtomicBool,
    is_withheld: AtomicBool,
    /// The names of expelled servers with writes that this cluster lacks, and when each has last said so.
    stranded: Mutex<BTreeMap<String, Moment>>,
    /// See [`Replica::histories`].
    histories: Mutex<Vec<replica::History>>,
    /// Rises when a turn begins, and when it ends.
    turn_edges: AtomicU64,
    /// Cancelled when the replica has stopped for good.
    has_failed: CancellationToken,
    /// The size of a snapshot, as last measured.
    state_bytes: AtomicU64,
    /// On a leader: why writes that add data are refused.
    shortage: ArcSwapOption<String>,
    lease: Lease,
    position: changing::Sender<Arc<ClusterView>>,
    /// Failed members to force-leave from the gossip pool.
    force_leaves: changing::Sender<Vec<String>>,
    /// The time of the last contact with the leader, in nanoseconds; zero if there was none.
    heard: AtomicU64,
    /// This server was the leader at that time.
    heard_as_leader: AtomicBool,
    /// See [`Replica::doubted_from`]. `u64::MAX` stands for never.
    doubted_from: AtomicU64,
    registry: Arc<Registry>,
    answers: ResponseCache,
    tokens: tokens::Tokens,
    history: Arc<history::Published>,
    change_times: change_times::ChangeTimes,
    meters: monitoring::Meters,
    queued_bytes: Arc<AtomicUsize>,
    digests: digest::Digests,
    troubles: troubles::Troubles,
    /// Held while this server tries to bootstrap a cluster.
    founding: tokio::sync::Mutex<()>,
    /// Held while a restore writes to the log.
    restoring: tokio::sync::Mutex<()>,
    raft_runtime: raft_runtime::RaftRuntime,
    /// Joined at shutdown.
    thread: Mutex<Option<std::thread::JoinHandle<()>>>,
}

/// Monotonic time that includes system suspend, so that leases expire during a suspend too.
#[must_use]
pub fn now() -> Moment {
    let now = platform::clocks::including_sleep().unwrap_or(Duration::MAX);
    Moment(u64::try_from(now.as_nanos()).unwrap_or(u64::MAX))
}

fn replica_settings(config: &Config, founding: Option<Configuration>) -> replica::Settings {
    replica::Settings {
        id: config.node_id.clone(),
        address: config.address.clone(),
        limits: config.limits,
        timing: config.timing,
        seed: rand::random(),
        founding,
        asks_first: config.joins_others,
    }
}

impl Server {
    /// Recovers the state from the data directory and starts the server. Returns once it accepts requests.
    pub fn start(mut config: Config) -> Result<Self, Error> {
        let activity = disk::Activity::default();
        let store: Box<dyn LogStore> = match &config.data_dir {
            None => Box::new(MemoryLog::default()),
            Some(dir) => {
                disk::refuse_consul_state(dir).map_err(|error| Error::CannotStart(error.to_string()))?;
                import::finish(dir, &config.node_id, &config.address)
                    .map_err(|error| Error::CannotStart(error.to_string()))?;
                config.joins_others |= recovery::recover(dir, &config.address, &replica_settings(&config, None))
                    .map_err(Error::CannotStart)?;
                disk::open_store(dir, activity.clone()).map_err(|error| Error::CannotStart(error.to_string()))?
            }
        };
        Self::start_watching(store, activity, config)
    }

    #[cfg(test)]
    fn start_on(store: Box<dyn LogStore>, config: Config) -> Result<Self, Error> {
        Self::start_watching(store, disk::Activity::default(), config)
    }

    fn start_watching(store: Box<dyn LogStore>, activity: disk::Activity, config: Config) -> Result<Self, Error> {
        let began = Instant::now();
        let raft_runtime = raft_runtime::RaftRuntime::start().map_err(|error| Error::CannotStart(error.to_string()))?;
        let (requests, received) = mailbox::channel();
        let queued_bytes = Arc::new(AtomicUsize::new(0));
        let inbox = Inbox { requests, queued_bytes: Arc::clone(&queued_bytes) };
        let links = transport::Links::default();
        let position = changing::Sender::default();
        let handle = raft_runtime.handle().clone();
        let post = transport::RaftSender::new(handle.clone(), &config, links.clone(), inbox.clone());
        let founding = config.bootstrap.then(|| {
            let this = (config.node_id.clone(), config.address.clone());
            Configuration::founding(rand::random_range(1..u64::MAX), [this])
        });
        let settings = replica_settings(&config, founding);
        let recorder = history::Recorder::default();
        let history = recorder.published();
        let (mut replica, _) =
            Replica::open(store, settings, now(), Box::new(monitoring::ReplicaMeter::new(recorder)), Box::new(post))
                .map_err(|error| Error::CannotStart(error.to_string()))?;
        replica.set_tasks(config.tasks.clone());
        leadership::settle(&mut replica).map_err(|error| Error::CannotStart(error.to_string()))?;
        monitoring::record_restore(began);
        let registry = Arc::new(Registry::default());
        let reception = transport::RaftReceiver {
            inbox: inbox.clone(),
            view: position.subscribe(),
            data_dir: config.data_dir.clone(),
            limits: config.limits,
            links: links.clone(),
            snapshots: Arc::default(),
            dialer: config.dialer.clone(),
        };
        let change_times = change_times::ChangeTimes::default();
        if replica_thread::is_readable(&replica) {
            change_times.record(replica.state().applied(), wall_clock().unix_seconds());
        }
        let shared = Arc::new(Shared {
            state: ArcSwap::from_pointee(replica.state().clone()),
            stats: ArcSwap::from_pointee(replica.stats()),
            leads: AtomicBool::new(false),
            relays: AtomicBool::new(replica.stage().is_some_and(Stage::relays)),
            journal_changes: changing::Sender::new(()),
            has_caught_up: AtomicBool::new(false),
            standing: Mutex::default(),
            continuity: continuity::Continuity::default(),
            is_out: AtomicBool::new(false),
            is_withheld: AtomicBool::new(false),
            stranded: Mutex::default(),
            histories: Mutex::default(),
            turn_edges: AtomicU64::new(0),
            has_failed: CancellationToken::new(),
            state_bytes: AtomicU64::new(0),
            shortage: ArcSwapOption::empty(),
            lease: replica.lease(),
            position,
            force_leaves: changing::Sender::new(Vec::new()),
            heard: AtomicU64::new(0),
            heard_as_leader: AtomicBool::new(false),
            doubted_from: AtomicU64::new(u64::MAX),
            answers: ResponseCache::new(Arc::clone(&registry), answers::BYTES_MAX),
            tokens: tokens::Tokens::new(&config.datacenter, config.is_secondary, config.acls),
            history,
            change_times,
            meters: monitoring::Meters::default(),
            registry,
            queued_bytes,
            digests: digest::Digests::default(),
            troubles: troubles::Troubles::default(),
            founding: tokio::sync::Mutex::new(()),
            restoring: tokio::sync::Mutex::new(()),
            raft_runtime,
            thread: Mutex::new(None),
            config,
        });
        let turning =
            replica_thread::ReplicaLoop::new(replica, Arc::clone(&shared), activity.clone(), reception.clone());
        handle.spawn(watchdog::watch(Arc::downgrade(&shared), activity, links));
        let thread = std::thread::Builder::new()
            .name("replica".to_owned())
            .spawn(move || turning.run(&received))
            .map_err(|error| Error::CannotStart(error.to_string()))?;
        *shared.thread.lock() = Some(thread);
        let last = Arc::new(LastHandle(inbox.clone()));
        Ok(Server { shared, inbox, reception, _last: last })
    }

    /// Waits for in-flight requests, then stops the thread.
    pub async fn shutdown(&self) {
        let thread = self.shared.thread.lock().take();
        if let Some(thread) = thread {
            let inbox = self.inbox.clone();
            let stopped = tokio::task::spawn_blocking(move || {
                if inbox.requests.send(Request::Stop).is_ok() { thread.join().is_ok() } else { true }
            });
            if !matches!(stopped.await, Ok(true)) {
                tracing::error!("the replica's thread did not stop cleanly");
            }
        }
    }

    /// Returns once the replica has stopped because of an error, which it has logged. The process should exit then.
    pub async fn stopped_for_good(&self) {
        self.shared.has_failed.cancelled().await;
    }

    /// The newest published state.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        self.shared.state.load_full()
    }

    /// Whether this server is the leader. Reads must also check the lease.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.shared.leads.load(Ordering::Acquire)
    }

    /// Whether this server has caught up since it started. Until then it must not serve any reads, even `stale` ones,
    /// because its state may be empty or far out of date. It is false again while the server is
    /// repaired, or cannot store what the others have committed.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        self.shared.has_caught_up.load(Ordering::Acquire)
    }

    /// Stops all reads for good, even `stale` ones, and ends this server's part in raft.
    pub fn withhold_state(&self) {
        self.shared.stand(|standing| standing.is_withheld = true);
    }

    #[must_use]
    pub fn withholds_state(&self) -> bool {
        self.shared.is_withheld.load(Ordering::Acquire)
    }

    /// Whether this server may answer `default` reads at this moment without asking its peers.
    #[must_use]
    pub(crate) fn holds_lease(&self) -> bool {
        self.is_leader() && self.shared.lease.holds(now())
    }

    /// Subscribes to changes in leadership and membership.
    #[must_use]
    pub fn position(&self) -> changing::Receiver<Arc<ClusterView>> {
        self.shared.position.subscribe()
    }

    /// Whether the cluster has other servers.
    #[must_use]
    pub fn has_peers(&self) -> bool {
        self.shared.position.borrow().configuration.peers.len() != 1
    }

    #[must_use]
    pub fn config(&self) -> &Config {
        &self.shared.config
    }

    /// This server's node id.
    #[must_use]
    pub fn node_id(&self) -> &str {
        &self.shared.config.node_id
    }

    /// A server's current RPC address.
    #[must_use]
    pub fn address_of(&self, peer: &Peer) -> String {
        self.shared.position.borrow().address_of(peer).to_owned()
    }

    /// The leader, if one is known.
    #[must_use]
    pub fn leader(&self) -> Option<Peer> {
        self.shared.position.borrow().leader.clone()
    }

    /// The leader's RPC address, if there is a leader.
    #[must_use]
    pub fn leader_address(&self) -> Option<String> {
        self.leader().map(|peer| self.address_of(&peer))
    }

    /// The time since the last contact with the leader. Zero on a leader whose leadership is confirmed.
    #[must_use]
    pub fn last_contact(&self) -> Duration {
        if self.holds_lease() {
            return Duration::ZERO;
        }
        Duration::from_nanos(now().0.saturating_sub(self.shared.heard.load(Ordering::Acquire)))
    }

    /// Whether this server itself was the leader at its last contact.
    #[must_use]
    pub fn led_last(&self) -> bool {
        self.shared.heard_as_leader.load(Ordering::Acquire)
    }

    /// For how long this leader has had reason to think that it is cut off.
    #[must_use]
    pub fn doubted_for(&self) -> Option<Duration> {
        let nanos = now().0.checked_sub(self.shared.doubted_from.load(Ordering::Acquire));
        nanos.filter(|_| self.is_leader()).map(Duration::from_nanos)
    }

    /// Raft's configuration.
    #[must_use]
    pub fn raft_configuration(&self) -> Vec<RaftServer> {
        let (config, stats) = (&self.shared.config, self.stats());
        let position = self.shared.position.borrow().clone();
        let leader = position.leader.as_ref().map(|peer| peer.id.as_str());
        let peers = position.configuration.peers.values().map(|peer| {
            let is_this = peer.id == config.node_id;
            RaftServer {
                id: peer.id.clone(),
                node: if is_this { config.node_name.clone() } else { String::new() },
                address: peer.address.clone(),
                leader: leader == Some(peer.id.as_str()),
                protocol_version: RAFT_PROTOCOL.to_owned(),
                voter: peer.voter,
                last_index: if is_this { stats.last_log_index } else { 0 },
            }
        });
        peers.collect()
    }

    /// Handles an incoming raft connection whose first byte has been read. Returns when the connection ends, with the
    /// reason. A connection of a Consul server is handed back.
    pub async fn receive_raft<S>(&self, stream: S) -> Result<Option<FromConsul<S>>, Error>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let shared = Arc::clone(&self.shared);
        let standing = move || BootstrapStatus::of(&shared.position.borrow().configuration);
        let own = transport::Introduction::of(&self.shared);
        let receiving = self.shared.raft_runtime.handle().spawn(self.reception.clone().receive(stream, standing, own));
        AbortOnDropHandle::new(receiving).await.map_err(|error| Error::Connection(error.to_string()))?
    }

    /// Tells where gossip has heard of servers. One moves there only if its configured address does not answer.
    pub fn set_gossiped(&self, servers: Vec<Peer>) -> Result<(), Error> {
        self.inbox.send(Request::Gossiped(servers))
    }

    /// Tells the other servers that this one was told to stop. They may miss that.
    pub fn announce_stop(&self) {
        self.inbox.offer(Request::AnnounceStop);
    }

    /// Adds a server to the cluster, or updates an existing server's address or voter status.
    pub async fn put_peer(&self, peer: Peer) -> Result<(), Error> {
        self.change(Change::Put(peer)).await
    }

    /// Removes the server with this node id from the cluster.
    pub async fn remove_peer(&self, id: &str) -> Result<(), Error> {
        self.change(Change::Remove(id.to_owned())).await
    }

    /// The operator's order to remove a server. It stays out until it restarts, or for seconds below feature level 13.
    pub async fn dismiss_peer(&self, id: &str) -> Result<(), Error> {
        if self.state().level() < state::Level::TIMELINE {
            return self.remove_peer(id).await;
        }
        self.change(Change::Dismiss(id.to_owned())).await
    }

    /// Changes the Raft configuration. If autopilot or another caller is changing it, this waits for its turn.
    async fn change(&self, change: Change) -> Result<(), Error> {
        let deadline = Instant::now() + WRITE_WAIT;

        while Instant::now() < deadline {
            let (answer, done) = oneshot::channel();
            self.inbox.send(Request::Change { change: change.clone(), answer })?;
            match self.await_answer(done).await? {
                Err(Error::Busy) => tokio::time::sleep(CHANGE_RETRY).await,
                result => return result,
            }
        }
        Err(state::Error::failed(replica::Error::ChangePending.to_string()).into())
    }

    /// Starts transferring leadership to the voter with this node id, or to the most up-to-date one.
    pub async fn hand_over(&self, id: Option<&str>) -> Result<(), Error> {
        let (answer, done) = oneshot::channel();
        self.inbox.send(Request::HandOver { id: id.map(str::to_owned), answer })?;
        self.await_answer(done).await?
    }

    /// Raft statistics.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let stats = Stats::clone(&self.shared.stats.load());
        if self.is_out() { Stats { is_leader: false, role: Role::Follower, ..stats } } else { stats }
    }

    fn is_out(&self) -> bool {
        self.shared.is_out.load(Ordering::Acquire)
    }

    /// The response cache.
    #[must_use]
    pub fn answers(&self) -> &ResponseCache {
        &self.shared.answers
    }

    /// The registry of watchers.
    #[must_use]
    pub fn registry(&self) -> &Arc<Registry> {
        &self.shared.registry
    }

    /// Resets the expiry of a session; `None` when it does not exist.
    pub async fn renew_session(&self, id: &str, may: &dyn Authorizer) -> Result<Option<Arc<Session>>, Error> {
        let started = Instant::now();
        {
            let state = self.state();
            let Some(session) = state.session_by_id(id) else { return Ok(None) };
            may.require(acl::Need::write(acl::Resource::Session(&session.node))).map_err(state::Error::from)?;
        }
        let (answer, renewed) = oneshot::channel();
        self.inbox.send(Request::Renew { id: id.to_owned(), answer })?;
        let renewed = self.await_answer(renewed).await?;
        if !self.holds_lease() {
            // A new leader may have been elected, and its timer would not have been reset.
            self.confirm().await?;
        }
        record_ms("consul.session.renew", started);
        renewed
    }

    /// Confirms that this server still leads and has applied everything that was committed.
    pub(crate) async fn confirm(&self) -> Result<(), Error> {
        self.confirm_raft().await?;
        if self.relays() { Err(Error::NoLeader) } else { Ok(()) }
    }

    async fn confirm_raft(&self) -> Result<(), Error> {
        let (answer, confirmed) = oneshot::channel();
        self.inbox.send(Request::Confirm { answer })?;
        // Nothing was written, so the caller may ask another server.
        self.await_answer(confirmed)
            .await
            .map_err(|error| if error == Error::LeadershipLost { Error::NoLeader } else { error })?
    }

    /// Returns an archive of the whole state, with the consistency of a read in this mode.
    pub async fn save_snapshot(&self, mode: ReadMode) -> Result<Archive, Error> {
        let is_proven = self.prove(mode).await?;
        let (state, stats) = (self.state(), self.stats());
        if !is_proven && !self.holds_lease() {
            self.confirm().await?;
        }
        Ok(Archive { state, configuration: self.shared.position.borrow().configuration.clone(), term: stats.term })
    }

    /// Replicates a log entry that is not a command.
    async fn append(&self, data: Vec<u8>) -> Result<Outcome, Error> {
        let (answer, outcome) = oneshot::channel();
        self.inbox.send(Request::Write(Write { data, locks: Locks::None, answer }))?;
        self.await_answer(outcome).await?
    }

    async fn await_answer<T>(&self, mut answer: oneshot::Receiver<T>) -> Result<T, Error> {
        for _ in 0..WRITE_WAIT.as_secs() / BLOCKED_CHECK.as_secs() {
            match tokio::time::timeout(BLOCKED_CHECK, &mut answer).await {
                Ok(answer) => return answer.map_err(|_| Error::NoLeader),
                Err(_) if self.is_out() => return Err(Error::LeadershipLost),
                Err(_) => {}
            }
        }
        Err(Error::TimedOut)
    }
}
