//! The servers of a datacenter that this agent knows from gossip, and whether they respond.
//!
//! A client agent has one such list. A server has one for each other datacenter (`datacenters.rs`).

mod alternative;
mod block;
mod cut_off;
mod datacenters;
mod deposed;
mod hearsay;
mod leader;
mod order;
mod per_server;
mod silence;
mod strays;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

pub(crate) use self::datacenters::Datacenter;
pub use self::datacenters::Datacenters;
use self::deposed::Election;
pub(crate) use self::deposed::Pings;
pub(crate) use self::hearsay::Hearsay;
use self::leader::Demand;
use self::order::Order;
pub(crate) use self::strays::{Expected, PeersQuestion, Vetter, Vetting};
use super::router::{Contact, KnownServer};
use crate::{Route, rpc};

/// A server must answer a ping within this time to become the preferred server.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(5);
/// After an election, a client agent leaves its server unless that names a leader within this time.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two rounds of probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The servers of one datacenter. Clones share the same list.
#[derive(Debug, Clone)]
pub struct Servers(Arc<List>);

#[derive(Debug)]
struct List {
    /// Announces changes of the servers and their health, but not of their order.
    order: watch::Sender<Order>,
    /// Asks for a round of probes.
    doubt: Notify,
    demand: Demand,
    /// Each is held during a round of pings, so that slow calls share it.
    silence: tokio::sync::Mutex<silence::Rounds>,
    cut_off: tokio::sync::Mutex<Option<cut_off::Round>>,
    election: watch::Sender<Option<Election>>,
    pings: Pings,
    alternative: alternative::Probes,
    vetter: Vetter,
    /// The side that gossip shows for these servers.
    side: parking_lot::Mutex<Option<u64>>,
}

impl Default for Servers {
    fn default() -> Self {
        Servers(Arc::new(List {
            order: watch::Sender::new(Order::new(Instant::now())),
            doubt: Notify::new(),
            demand: Demand::default(),
            silence: tokio::sync::Mutex::default(),
            cut_off: tokio::sync::Mutex::default(),
            election: watch::Sender::new(None),
            pings: Pings::default(),
            alternative: alternative::Probes::default(),
            vetter: Vetter::default(),
            side: parking_lot::Mutex::default(),
        }))
    }
}

impl Servers {
    /// Updates the list from gossip.
    pub fn follow(&self, known: Vec<KnownServer>) {
        self.update(|order| order.follow(known, &mut rand::rng()));
    }

    /// Sets the side that new connections expect.
    pub fn expect_side(&self, side: Option<u64>) {
        *self.0.side.lock() = side;
    }

    /// Changes when a server turns out to have replaced the expected side.
    #[must_use]
    pub fn successors(&self) -> watch::Receiver<Option<SocketAddr>> {
        self.0.vetter.successor.subscribe()
    }

    pub(crate) fn expected(&self) -> Expected {
        Expected { servers: self.addresses(|_| true), side: *self.0.side.lock() }
    }

    /// The server for the next request.
    #[must_use]
    pub fn pick(&self) -> Option<SocketAddr> {
        self.with(|servers| servers.first().map(|server| server.address))
    }

    /// Moves a server to the end of the list, so that the next one is used.
    pub fn failed(&self, address: SocketAddr) {
        self.reorder(|order| order.failed(address));
    }

    /// Call this when the leader may have changed.
    pub fn doubt_leader(&self) {
        self.reorder(|order| order.set_leader(None));
        self.doubt_first();
    }

    /// Asks for a probe of the server in use. If that server names no leader in time, running reads move to another one.
    pub(crate) fn doubt_first(&self) {
        self.0.doubt.notify_one();
    }

    pub(crate) fn vetter(&self) -> &Vetter {
        &self.0.vetter
    }

    pub(crate) fn with<T>(&self, look: impl FnOnce(&[KnownServer]) -> T) -> T {
        look(self.0.order.borrow().servers())
    }

    pub(crate) fn changes(&self) -> watch::Receiver<impl Send + Sync + use<>> {
        self.0.order.subscribe()
    }

    /// Returns as soon as a server is known.
    pub(crate) async fn any(&self) {
        // The sender lives as long as this list.
        let _ = self.0.order.subscribe().wait_for(|order| !order.servers().is_empty()).await;
    }

    /// Returns as soon as no server is known.
    pub(crate) async fn none(&self) {
        let _ = self.0.order.subscribe().wait_for(|order| order.servers().is_empty()).await;
    }

    pub(crate) fn addresses(&self, wanted: impl Fn(&KnownServer) -> bool) -> Vec<SocketAddr> {
        self.with(|servers| servers.iter().filter(|server| wanted(server)).map(|server| server.address).collect())
    }

    fn set_contact(&self, address: SocketAddr, responds: bool) {
        self.update(|order| order.set_contact(address, if responds { Contact::Responds } else { Contact::Silent }));
    }

    /// Wakes the running calls if the change concerns them.
    fn update(&self, change: impl FnOnce(&mut Order)) {
        self.0.order.send_if_modified(|order| {
            let before = order.servers().to_vec();
            change(order);
            before.len() != order.servers().len() || !before.iter().all(|server| order.servers().contains(server))
        });
    }

    fn reorder<T>(&self, change: impl FnOnce(&mut Order) -> T) -> Option<T> {
        let mut result = None;
        self.0.order.send_if_modified(|order| {
            result = Some(change(order));
            false
        });
        result
    }
}

impl Route {
    /// Keeps a client agent on a server that responds, and spreads agents over the servers. `members` returns the size
    /// of the gossip pool.
    pub(crate) async fn tend(&self, servers: &Servers, members: impl Fn() -> usize) {
        tokio::join!(
            self.rebalance(servers, members),
            self.check_doubted(servers),
            self.follow_leader(servers),
            servers.learn_first_leader(&self.client),
        );
    }

    /// Shuffles the servers regularly. The first one in the new order that answers a ping is used from then on.
    async fn rebalance(&self, servers: &Servers, members: impl Fn() -> usize) {
        loop {
            let due = servers.0.order.borrow().rebalance_at();
            sleep_until(due).await;
            let members = members();
            let proposed = servers.reorder(|order| order.propose(Instant::now(), members, &mut rand::rng()));
            let proposed = proposed.unwrap_or_default();
            for (at, server) in proposed.iter().enumerate() {
                if self.client.probe(server.address, &rpc::PING, REBALANCE_TIMEOUT).await.is_some() {
                    servers.reorder(|order| order.settle(proposed, at));
                    break;
                }
            }
        }
    }

    /// Gossip needs several seconds to notice a frozen server. So the agent probes its server after an election or a slow lookup.
    ///
    /// Each such event causes one probe, so that agents do not keep moving between overloaded servers.
    async fn check_doubted(&self, servers: &Servers) {
        loop {
            let mut changes = servers.changes();
            let silent = servers.addresses(|server| server.contact == Contact::Silent);
            let doubted = tokio::select! {
                () = servers.0.doubt.notified() => servers.pick().into_iter().collect(),
                () = sleep(PROBE_INTERVAL), if !silent.is_empty() => silent,
                _ = changes.changed(), if silent.is_empty() => continue,
            };
            let check = |address| async move {
                let leader = self.leader_named_by(address).await.unwrap_or_default();
                if leader.parse().is_ok_and(|leader: SocketAddr| leader != address) {
                    servers.note_follower(address);
                }

                let has_leader = !leader.is_empty();
                if !has_leader {
                    if servers.pick() == Some(address) && servers.addresses(KnownServer::is_healthy).contains(&address)
                    {
                        tracing::info!(target: "agent", %address, "the server in use names no leader in time; trying the others first");
                    }
                    servers.failed(address);
                }
                servers.set_contact(address, has_leader);
            };
            join_all(doubted.into_iter().map(check)).await;
        }
    }

    /// `None` if the server does not answer in time. Empty if it knows no leader.
    pub(super) async fn leader_named_by(&self, address: SocketAddr) -> Option<String> {
        self.client.leader_named_by(address, LEADER_TIMEOUT).await
    }
}
