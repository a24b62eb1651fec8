//! The servers that this agent can call, and which one it asks.
//!
//! A client agent has one such list. A server has one for its peers, and one for each other datacenter. `detector.rs` and
//! `waiting.rs` have the rules, and `prober.rs` sends the probes. This file is the lock around the detector.

mod datacenters;
mod detector;
mod order;
mod prober;
mod strays;
#[cfg(test)]
mod tests;
mod waiting;

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

pub(crate) use self::datacenters::Datacenter;
pub use self::datacenters::Datacenters;
pub use self::detector::{Detector, Effect, Probe, Reply, SLOW, Scope, Tick};
pub(crate) use self::prober::Prober;
pub use self::prober::{FORWARD_TIMEOUT, PORT_TIMEOUT, PROBE_TIMEOUT};
pub(crate) use self::strays::{Expected, PeersQuestion, Vetter, Vetting};
pub use self::waiting::{Verdict, Waiting};
use super::router::KnownServer;
use crate::rpc::RpcClient;

/// The servers of one datacenter. Clones share the same list.
#[derive(Debug, Clone)]
pub struct Servers(Arc<List>);

#[derive(Debug)]
struct List {
    /// Announces only what concerns the waiting calls.
    detector: watch::Sender<Detector>,
    /// The detector's times count from here.
    created: Instant,
    /// Wakes the prober.
    has_input: Notify,
    leader_calls: AtomicU64,
    vetter: Vetter,
    /// The side that these servers should be on.
    side: parking_lot::Mutex<Option<u64>>,
}

impl Default for Servers {
    fn default() -> Self {
        Servers::new(Scope::Lan)
    }
}

impl Servers {
    pub(crate) fn new(scope: Scope) -> Self {
        Servers(Arc::new(List {
            detector: watch::Sender::new(Detector::new(scope)),
            created: Instant::now(),
            has_input: Notify::new(),
            leader_calls: AtomicU64::new(1),
            vetter: Vetter::default(),
            side: parking_lot::Mutex::default(),
        }))
    }

    /// Updates the list from gossip.
    pub fn follow(&self, known: Vec<KnownServer>) {
        self.tell(|detector, _| detector.follow(known, &mut rand::rng()));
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

    pub(crate) fn vetter(&self) -> &Vetter {
        &self.0.vetter
    }

    /// The server for the next request.
    #[must_use]
    pub fn pick(&self) -> Option<SocketAddr> {
        self.with(|servers| servers.iter().min_by_key(|server| server.contact.rank()).map(|server| server.address))
    }

    /// Moves a server to the end of the list, so that the next one is used.
    pub fn failed(&self, address: SocketAddr) {
        self.update(|detector, _| detector.failed(address));
    }

    /// Call this when the leader may have changed. Gossip needs several seconds to notice that the old one is frozen.
    pub fn doubt_leader(&self) {
        self.update(|detector, _| detector.forget_leader());
        self.doubt_first();
    }

    /// Asks for a ping of the server in use.
    pub(crate) fn doubt_first(&self) {
        if let Some(first) = self.pick() {
            self.tell(|detector, now| detector.doubt(first, now));
        }
    }

    pub(crate) fn count_leader_call(&self) {
        if self.0.leader_calls.fetch_add(1, Ordering::Relaxed).is_multiple_of(detector::BUSY_CALLS) {
            self.tell(Detector::count_leader_calls);
        }
    }

    /// Probes the servers of a client agent, and spreads agents over them. `members` returns the size of the gossip pool.
    pub(crate) async fn tend(&self, client: &RpcClient, members: impl Fn() -> usize) {
        let rebalancing = async {
            loop {
                sleep(order::rebalance_pause(members(), self.with(<[_]>::len), rand::random())).await;
                self.tell(|detector, now| detector.rebalance(now, &mut rand::rng()));
            }
        };
        tokio::select! {
            never = Prober { servers: self.clone(), client: client.clone(), own_address: None }.run() => match never {},
            () = rebalancing => {}
        }
    }

    pub(crate) fn with<T>(&self, look: impl FnOnce(&[KnownServer]) -> T) -> T {
        look(self.detector().servers())
    }

    pub(crate) fn addresses(&self, wanted: impl Fn(&KnownServer) -> bool) -> Vec<SocketAddr> {
        self.with(|servers| servers.iter().filter(|server| wanted(server)).map(|server| server.address).collect())
    }

    /// It holds the lock.
    pub(crate) fn detector(&self) -> watch::Ref<'_, Detector> {
        self.0.detector.borrow()
    }

    pub(crate) fn changes(&self) -> watch::Receiver<Detector> {
        self.0.detector.subscribe()
    }

    /// Returns as soon as a server is known.
    pub(crate) async fn any(&self) {
        // The sender lives as long as this list.
        let _ = self.changes().wait_for(|detector| !detector.servers().is_empty()).await;
    }

    /// Returns as soon as no server is known.
    pub(crate) async fn none(&self) {
        let _ = self.changes().wait_for(|detector| detector.servers().is_empty()).await;
    }

    /// The detector's time.
    pub(crate) fn now(&self) -> Duration {
        self.0.created.elapsed()
    }

    /// Without a time, it never returns.
    pub(crate) async fn sleep_until(&self, time: Option<Duration>) {
        match time {
            Some(time) => sleep_until(self.0.created + time).await,
            None => pending().await,
        }
    }

    /// Gives the detector an input that may call for a probe.
    pub(crate) fn tell(&self, input: impl FnOnce(&mut Detector, Duration)) {
        self.update(input);
        self.0.has_input.notify_one();
    }

    pub(crate) fn update<T: Default>(&self, change: impl FnOnce(&mut Detector, Duration) -> T) -> T {
        let mut result = T::default();
        self.0.detector.send_if_modified(|detector| {
            result = change(detector, self.now());
            detector.take_news()
        });
        result
    }
}
