//! The servers that this agent can call, and which one it asks.
//!
//! A client agent has one such list. A server has one for its peers, and one for each other datacenter. `history.rs`,
//! `detector.rs` and `waiting.rs` have the rules, and `prober.rs` sends the probes. This file is the lock around them.

mod datacenters;
mod detector;
mod history;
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

use futures_util::future::join_all;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

pub(crate) use self::datacenters::Datacenter;
pub use self::datacenters::Datacenters;
pub use self::detector::{Detector, Effect, Probe, Reply, SLOW, Scope, Tick};
use self::history::Selector;
pub use self::history::{Candidate, ELECTION_MAX, Pin, Selection, Source};
pub(crate) use self::prober::Prober;
pub use self::prober::{FORWARD_TIMEOUT, PORT_TIMEOUT, PROBE_TIMEOUT};
use self::strays::has_history;
pub(crate) use self::strays::{Expected, PeersQuestion, Vetter, Vetting};
pub use self::waiting::{Verdict, Waiting};
use super::router::KnownServer;
use crate::rpc::RpcClient;

/// How often a client agent looks at its choice of a history, without news.
const SELECT_INTERVAL: Duration = Duration::from_secs(2);
const RIVAL_TIMEOUT: Duration = Duration::from_secs(1);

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
    /// Only a client agent chooses a history. The lock keeps the selections in order.
    selector: parking_lot::Mutex<Option<Selector>>,
    selection: watch::Sender<Selection>,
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
            selector: parking_lot::Mutex::default(),
            selection: watch::Sender::default(),
        }))
    }

    /// Updates the list from gossip.
    pub fn follow(&self, known: Vec<KnownServer>) {
        self.tell(|detector, _| detector.follow(known, &mut rand::rng()));
    }

    /// Makes this the list of a client agent, which has used that history before. Returns its selections.
    #[must_use]
    pub fn resume(&self, saved: Pin) -> watch::Receiver<Selection> {
        *self.0.selector.lock() = Some(Selector::new(saved, self.now()));
        self.select(|_, _| {});
        self.0.selection.subscribe()
    }

    /// Gives a client agent the servers that gossip knows.
    pub fn choose_among(&self, candidates: Vec<Candidate>) {
        self.select(|selector, _| selector.follow(candidates));
    }

    /// Call it after the operator's `join`.
    pub fn obey_join(&self) {
        self.select(Selector::obey_join);
    }

    fn select(&self, input: impl FnOnce(&mut Selector, Duration)) {
        let mut locked = self.0.selector.lock();
        let Some(selector) = &mut *locked else { return };
        input(selector, self.now());
        selector.select(self.now());

        let selection = selector.selection();
        if *self.0.selection.borrow() != *selection {
            self.0.selection.send_replace(selection.clone());
            self.follow(
                selection.servers.iter().map(|it| KnownServer::new(it.name.clone(), it.address, true)).collect(),
            );
            self.ping_if_divided();
        }
    }

    /// Beside another history, the choice depends on the replies of the own servers.
    fn ping_if_divided(&self) {
        if self.0.selection.borrow().is_divided {
            let used = self.addresses(|_| true);
            self.tell(|detector, now| used.into_iter().for_each(|server| detector.doubt(server, now)));
        }
    }

    async fn ask_rivals(&self, client: &RpcClient) {
        let rivals = self.0.selector.lock().as_ref().map(Selector::doubtful_rivals).unwrap_or_default();
        let ask = async |(server, history)| {
            if has_history(client, server, history, RIVAL_TIMEOUT).await == Some(true) {
                self.select(|selector, _| selector.note_rival(history));
            }
        };
        join_all(rivals.into_iter().map(ask)).await;
    }

    /// The leader that a server names, or an empty one. `None` if no server of the expected history answers there.
    pub(crate) async fn leader_at(&self, client: &RpcClient, server: SocketAddr, timeout: Duration) -> Option<String> {
        let history = self.0.selection.borrow().expected_history();
        let is_own = async { has_history(client, server, history?, timeout).await };

        let (leader, is_own) = tokio::join!(client.leader_named_by(server, timeout), is_own);
        leader.filter(|_| is_own != Some(false))
    }

    /// Sets the history that a server expects of its peers.
    pub(crate) fn expect_history(&self, history: Option<u64>) {
        self.0.selection.send_modify(|selection| selection.pin.history = history);
    }

    /// A server that may have replaced the expected history. Join it, so that gossip tells what it is.
    #[must_use]
    pub fn successor(&self) -> watch::Receiver<Option<SocketAddr>> {
        self.0.vetter.successor.subscribe()
    }

    #[must_use]
    pub fn selection(&self) -> Selection {
        self.0.selection.borrow().clone()
    }

    pub(crate) fn expected(&self) -> Expected {
        let mut servers = self.addresses(|_| true);
        let selection = self.0.selection.borrow();
        let history = selection.expected_history();

        // As in the selector, a server without a vote does not keep a history alive.
        let has_no_vote = |address| selection.servers.iter().any(|it| it.address == address && it.history.is_none());
        servers.retain(|server| history.is_none() || !has_no_vote(*server));
        Expected { servers, history, chooses_history: history.is_some() }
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
        let selecting = async {
            loop {
                sleep(SELECT_INTERVAL).await;
                self.select(|_, _| {});
                self.ask_rivals(client).await;
                self.ping_if_divided();
            }
        };
        tokio::select! {
            () = selecting => {}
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
