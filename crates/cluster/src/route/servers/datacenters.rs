//! The servers of other datacenters, and the probes that find out whether they respond.
//!
//! Invariants: probes run in the background and in parallel, so no request waits for one dead server after another.
//! A datacenter is probed only while a server looks unhealthy or a call is slow.
//!
//! Not here: server discovery (the WAN pool), and choosing a server (`router.rs`).

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::join_all;
use parking_lot::RwLock;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::{PROBE_INTERVAL, Servers};
use crate::Error;
use crate::route::router::KnownServer;
use crate::rpc::{self, RpcClient};

/// A call that takes longer starts the probes.
const SLOW: Duration = Duration::from_millis(500);
/// Enough for a connection with TLS around the world.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Another datacenter.
pub(crate) struct Datacenter {
    pub client: RpcClient,
    pub servers: Servers,
    /// Each slow call holds a clone.
    slow_calls: Arc<()>,
}

impl Datacenter {
    /// Reports a server that did not answer.
    pub(crate) fn failed(&self, address: SocketAddr, error: &Error) {
        self.servers.failed(address);
        // An older server did answer. The next call tries another one, which may be newer.
        if matches!(error, Error::UnknownMethod(_)) {
            return;
        }
        let datacenter = &*self.client.datacenter;
        tracing::warn!(
            target: "agent.server.rpc", datacenter, %address, %error, "server in remote datacenter is not responding"
        );
        self.servers.0.doubt.notify_one();
    }

    /// Keeps the servers probed from the moment a call is slower than `expected` until this future is dropped.
    pub(crate) async fn probe_while_waiting(&self, expected: Duration) -> Infallible {
        sleep(expected + SLOW).await;
        let _slow = Arc::clone(&self.slow_calls);
        self.servers.0.doubt.notify_one();
        std::future::pending().await
    }

    fn follow(&self, servers: Vec<KnownServer>) {
        let (alive, count) = (self.servers.addresses(|server| server.is_alive), self.servers.with(<[_]>::len));
        for server in servers.iter().filter(|server| !server.is_alive && alive.contains(&server.address)) {
            // Connections to a dead server can stay open for a long time.
            self.client.pool.forget(server.address);
        }
        let has_grown = servers.len() > count;
        self.servers.follow(servers);
        if has_grown {
            // Otherwise all servers would use the one that joined the pool first.
            self.servers.reorder(|order| order.shuffle(&mut rand::rng()));
        }
        if !self.is_healthy() {
            self.servers.0.doubt.notify_one();
        }
    }

    fn is_healthy(&self) -> bool {
        self.servers.with(|servers| servers.iter().all(KnownServer::is_healthy))
    }

    /// `prober` has connections of its own, so that a ping does not wait behind a large response.
    async fn probe(self: Arc<Self>, prober: RpcClient) {
        loop {
            if self.is_healthy() && Arc::strong_count(&self.slow_calls) == 1 {
                self.servers.0.doubt.notified().await;
            }
            let ping = async |address| {
                let responds = prober.probe(address, &rpc::PING, PROBE_TIMEOUT).await.is_some();
                if !responds {
                    // After an outage, a new connection works sooner than TCP retransmits on the old one.
                    prober.pool.forget(address);
                    self.client.pool.forget(address);
                }
                self.servers.set_contact(address, responds);
            };
            join_all(self.servers.addresses(|_| true).into_iter().map(ping)).await;
            sleep(PROBE_INTERVAL).await;
        }
    }
}

/// A datacenter, and the task that probes it.
type Probed = (Arc<Datacenter>, AbortOnDropHandle<()>);

/// All other datacenters.
pub struct Datacenters {
    /// The client for the local datacenter.
    own: RpcClient,
    /// Only gossip writes here.
    known: RwLock<BTreeMap<String, Probed>>,
    /// The names of the other datacenters, nearest first.
    nearest: ArcSwap<Vec<String>>,
}

impl Datacenters {
    pub(crate) fn new(own: RpcClient) -> Self {
        Datacenters { own, known: RwLock::default(), nearest: ArcSwap::default() }
    }

    /// Updates the servers of each datacenter, ignoring the local one.
    pub fn follow(&self, mut servers: BTreeMap<String, Vec<KnownServer>>) {
        servers.remove(&*self.own.datacenter);
        let mut known = self.known.write();
        for (_, (removed, _)) in known.extract_if(.., |name, _| !servers.contains_key(name)) {
            // This ends the calls that still wait there.
            removed.follow(Vec::new());
        }
        for (name, servers) in servers {
            known.entry(name).or_insert_with_key(|name| self.start(name)).0.follow(servers);
        }
    }

    fn start(&self, name: &str) -> Probed {
        let client = self.own.of_datacenter(name);
        let datacenter = Arc::new(Datacenter { client, servers: Servers::default(), slow_calls: Arc::default() });
        let probing = tokio::spawn(Arc::clone(&datacenter).probe(self.own.of_datacenter(name)));
        (datacenter, AbortOnDropHandle::new(probing))
    }

    pub(crate) fn get(&self, name: &str) -> Option<Arc<Datacenter>> {
        self.known.read().get(name).map(|(datacenter, _)| Arc::clone(datacenter))
    }

    /// Updates the order of the datacenters by distance.
    pub fn sort(&self, mut nearest: Vec<String>) {
        nearest.retain(|datacenter| *datacenter != *self.own.datacenter);
        self.nearest.store(Arc::new(nearest));
    }

    /// The other datacenters, nearest first.
    #[must_use]
    pub fn nearest(&self) -> Arc<Vec<String>> {
        self.nearest.load_full()
    }

    /// The names of the other datacenters.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.known.read().keys().cloned().collect()
    }
}
