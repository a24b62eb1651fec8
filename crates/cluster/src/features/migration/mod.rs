//! A live migration from Consul's servers, as one of Curule's servers runs it.
//!
//! Until Curule is in charge, every server relays its requests to Consul (`route/relay.rs`). The leader of Curule's
//! servers also runs the bridge (`driver`, `connection`), compares records and answers (`records`, `answers`), and
//! carries out the operator's commands (`operations`).
//!
//! Invariants: nothing here runs unless a migration is awaited or under way.
//!
//! Not here: the protocol (`bridge`), and applying Consul's log (`replica::migration`).

mod answers;
mod blockers;
mod connection;
mod driver;
mod endpoint;
mod leader;
mod operations;
mod records;
mod status;
mod support;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use acl::{ForwardedToken, Secret};
use arc_swap::ArcSwap;
use bridge::Journal;
use parking_lot::Mutex;
use state::consul::Version;
use tokio::sync::{mpsc, watch};

pub use self::endpoint::{Action, MigrationOptions, MigrationRequest};
pub use self::status::{AnswerCounts, ConsulServerStatus, OperationStatus, RecordComparison, Status};
pub(crate) use self::support::require_consul_support;
use crate::route::router::KnownServer;
use crate::rpc::Remote;
use crate::{Error, LocalServer};

/// A Consul server of this datacenter, as gossip shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsulServer {
    pub id: String,
    pub name: String,
    /// The RPC address.
    pub address: SocketAddr,
    pub version: Version,
    pub is_alive: bool,
    pub has_acls: bool,
    pub is_enterprise: bool,
}

/// What a migration needs to know about the LAN pool.
#[derive(Debug, Default)]
pub struct Pool {
    /// Without those that have left.
    pub consul: Vec<ConsulServer>,
    /// The names of Curule's live servers, by node ID.
    pub curule: BTreeMap<String, String>,
    /// The names of all live members, in lower case.
    pub alive: BTreeSet<String>,
}

/// What a server keeps about a migration outside the replicated state.
pub struct Migration {
    server: LocalServer,
    pool: ArcSwap<Pool>,
    /// Counts the times that Consul's leader must be reminded of this server.
    reminders: watch::Sender<u32>,
    /// How many of Consul's servers have answered the last exchange of gossip. `None` asks for another one.
    gossiping: watch::Sender<Option<usize>>,
    /// Set while the bridge runs here.
    inbox: Mutex<Option<mpsc::Sender<driver::Event>>>,
    report: Mutex<driver::Report>,
    pub(crate) answers: answers::Shadow,
    /// The last comparison with each Consul server, by its name.
    records: Mutex<BTreeMap<String, records::Compared>>,
    operation: Mutex<Option<operations::Operation>>,
}

impl Migration {
    pub(crate) fn new(server: LocalServer) -> Self {
        Migration {
            server,
            pool: ArcSwap::default(),
            reminders: watch::Sender::default(),
            gossiping: watch::Sender::new(Some(0)),
            inbox: Mutex::default(),
            report: Mutex::default(),
            answers: answers::Shadow::default(),
            records: Mutex::default(),
            operation: Mutex::default(),
        }
    }
}

impl Migration {
    /// Call this whenever the LAN pool changes during a migration.
    pub fn set_migration_pool(&self, pool: Pool) {
        let alive = pool.consul.iter().filter(|server| server.is_alive);
        let known = alive.map(|server| KnownServer::new(server.name.clone(), server.address, true));
        self.server.set_consul_servers(known.collect());
        self.pool.store(Arc::new(pool));
    }

    /// Consul's leader adds missing servers when a member changes. So the agent puts this number into a gossip tag.
    #[must_use]
    pub fn migration_reminders(&self) -> watch::Receiver<u32> {
        self.reminders.subscribe()
    }

    /// Calls `exchange` whenever an operation needs current gossip about Consul's servers. That returns the pool, and how
    /// many of them have answered.
    pub async fn refresh_migration_pool<F: Future<Output = (Pool, usize)>>(&self, exchange: impl Fn() -> F) {
        let mut gossiping = self.gossiping.subscribe();
        while gossiping.wait_for(Option::is_none).await.is_ok() {
            let (pool, answered) = exchange().await;
            self.set_migration_pool(pool);
            self.gossiping.send_replace(Some(answered));
        }
    }

    /// Runs this server's part in a migration, whenever there is one. Run it in a task that can be stopped.
    pub async fn run_migration(self: Arc<Self>) {
        let mut views = self.server.position();
        while views.wait_for(|view| view.stage.is_some()).await.is_ok() {
            tokio::select! {
                () = self.track_consul_leader() => {}
                () = self.lead_migration() => return,
                () = async { drop(views.wait_for(|view| view.stage.is_none()).await) } => {}
            }
        }
    }

    fn pool(&self) -> Arc<Pool> {
        self.pool.load_full()
    }

    fn journal(&self) -> Result<Journal, Error> {
        let journal = self.server.state().migration().map(|migration| migration.journal.clone());
        journal.ok_or_else(|| refused("no migration has begun. Run `migrate follow` first"))
    }

    pub(crate) fn remote(&self, address: SocketAddr, token: &Secret) -> Remote {
        Remote::new(self.server.client().clone(), address, Arc::new(ForwardedToken::granting(token.clone())))
    }
}

fn refused(text: impl Into<String>) -> Error {
    Error::Refused(state::Error::failed(text.into()))
}
