//! The servers of other datacenters. Each datacenter has its own list, connections and prober.
//!
//! Not here: server discovery (the WAN pool), and choosing a server (`router.rs`).

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::RwLock;
use tokio_util::task::AbortOnDropHandle;

use super::{Prober, Scope, Servers};
use crate::Error;
use crate::route::router::KnownServer;
use crate::rpc::RpcClient;

/// Another datacenter.
pub(crate) struct Datacenter {
    pub client: RpcClient,
    pub servers: Servers,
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
        self.servers.tell(|detector, now| detector.doubt(address, now));
    }
}

/// A datacenter, and the task that probes it.
type Probed = (Arc<Datacenter>, AbortOnDropHandle<Infallible>);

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
            removed.servers.follow(Vec::new());
        }
        for (name, servers) in servers {
            known.entry(name).or_insert_with_key(|name| self.start(name)).0.servers.follow(servers);
        }
    }

    fn start(&self, name: &str) -> Probed {
        let client = self.own.of_datacenter(name);
        let servers = Servers::new(Scope::Wan);
        let prober = Prober { servers: servers.clone(), client: client.clone(), own_address: None };
        (Arc::new(Datacenter { client, servers }), AbortOnDropHandle::new(tokio::spawn(prober.run())))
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
