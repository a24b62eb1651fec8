//! A live migration from Consul's servers, as one of Curule's servers runs it.
//!
//! Until Curule is in charge, every server relays its requests to Consul (`relay`). The leader of Curule's servers also
//! runs the bridge (`driver`, `connection`), compares records and answers (`records`, `answers`), and carries out the
//! operator's commands (`operations`).
//!
//! Invariants: nothing here runs unless a migration is awaited or under way.
//!
//! Not here: the protocol (`bridge`), and applying Consul's log (`replica::migration`).

mod answers;
mod blockers;
mod connection;
mod driver;
mod endpoint;
mod operations;
mod records;
mod relay;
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
use crate::route::call::Remote;
use crate::route::router::KnownServer;
use crate::tokens::lookup::TokenCache;
use crate::{Error, LocalServer, Servers};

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
pub(crate) struct Migration {
    pool: ArcSwap<Pool>,
    /// Consul's live servers.
    consul: Servers,
    /// Only this server. Its agent's requests are relayed like those of other agents.
    itself: Servers,
    /// The Consul server that has recently said that it leads.
    leader: watch::Sender<Option<SocketAddr>>,
    /// Tokens that Consul has resolved.
    tokens: TokenCache,
    /// Counts the times that Consul's leader must be reminded of this server.
    reminders: watch::Sender<u32>,
    /// How many of Consul's servers have answered the last exchange of gossip. `None` asks for another one.
    gossiping: watch::Sender<Option<usize>>,
    /// Set while the bridge runs here.
    inbox: Mutex<Option<mpsc::Sender<driver::Event>>>,
    report: Mutex<driver::Report>,
    answers: answers::Shadow,
    /// The last comparison with each Consul server, by its name.
    records: Mutex<BTreeMap<String, records::Compared>>,
    operation: Mutex<Option<operations::Operation>>,
}

impl Migration {
    pub(crate) fn new(own: &server::Config, tokens: TokenCache) -> Self {
        let itself = Servers::default();
        let known = own.address.parse().map(|address| KnownServer::new(own.node_name.clone(), address, true));
        itself.follow(known.into_iter().collect());
        Migration {
            pool: ArcSwap::default(),
            consul: Servers::default(),
            itself,
            leader: watch::Sender::default(),
            tokens,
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

impl LocalServer {
    /// Call this whenever the LAN pool changes during a migration.
    pub fn set_migration_pool(&self, pool: Pool) {
        let alive = pool.consul.iter().filter(|server| server.is_alive);
        let known = alive.map(|server| KnownServer::new(server.name.clone(), server.address, true));
        self.migration().consul.follow(known.collect());
        self.migration().pool.store(Arc::new(pool));
    }

    /// Consul's leader adds missing servers when a member changes. So the agent puts this number into a gossip tag.
    #[must_use]
    pub fn migration_reminders(&self) -> watch::Receiver<u32> {
        self.migration().reminders.subscribe()
    }

    /// Calls `exchange` whenever an operation needs current gossip about Consul's servers. That returns the pool, and how
    /// many of them have answered.
    pub async fn refresh_migration_pool<F: Future<Output = (Pool, usize)>>(&self, exchange: impl Fn() -> F) {
        let mut gossiping = self.migration().gossiping.subscribe();
        while gossiping.wait_for(Option::is_none).await.is_ok() {
            let (pool, answered) = exchange().await;
            self.set_migration_pool(pool);
            self.migration().gossiping.send_replace(Some(answered));
        }
    }

    /// Runs this server's part in a migration, whenever there is one. Run it in a task that can be stopped.
    pub async fn run_migration(self) {
        let mut views = self.position();
        while views.wait_for(|view| view.stage.is_some()).await.is_ok() {
            tokio::select! {
                () = self.track_consul_leader() => {}
                () = self.lead_migration() => return,
                () = async { drop(views.wait_for(|view| view.stage.is_none()).await) } => {}
            }
        }
    }

    fn migration(&self) -> &Migration {
        &self.parts.migration
    }

    fn pool(&self) -> Arc<Pool> {
        self.migration().pool.load_full()
    }

    fn journal(&self) -> Result<Journal, Error> {
        let journal = self.state().migration().map(|migration| migration.journal.clone());
        journal.ok_or_else(|| refused("no migration has begun. Run `migrate follow` first"))
    }

    fn remote(&self, address: SocketAddr, token: &Secret) -> Remote {
        Remote { client: self.parts.client.clone(), address, may: Arc::new(ForwardedToken::granting(token.clone())) }
    }
}

fn refused(text: impl Into<String>) -> Error {
    Error::Refused(state::Error::failed(text.into()))
}
