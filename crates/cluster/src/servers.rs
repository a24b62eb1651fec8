//! The servers that a client agent knows from gossip, and the order in which it tries them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::routing::{RemoteServer, Routing};
use crate::rpc::RpcClient;

/// Timeout for the ping that a server must answer before it becomes the preferred server.
const PING_WAIT: Duration = Duration::from_secs(5);

/// The servers of this datacenter. Clones share the same list.
#[derive(Debug, Clone)]
pub struct Servers(Arc<ServerList>);

#[derive(Debug)]
struct ServerList {
    /// A mutex, since each access is a look-up or a short change.
    routing: Mutex<Routing>,
    /// The addresses of all known servers.
    addresses: watch::Sender<BTreeSet<SocketAddr>>,
}

impl Default for Servers {
    fn default() -> Self {
        let routing = Mutex::new(Routing::new(Instant::now()));
        Servers(Arc::new(ServerList { routing, addresses: watch::Sender::default() }))
    }
}

impl Servers {
    /// The server for the next request.
    #[must_use]
    pub fn pick(&self) -> Option<SocketAddr> {
        self.0.routing.lock().first().map(|server| server.address)
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.0.routing.lock().servers().len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Reports a failed server, so that the next one is used.
    pub fn failed(&self, server: SocketAddr) {
        let mut routing = self.0.routing.lock();
        let name = routing.servers().iter().find(|known| known.address == server).map(|known| known.name.clone());
        if let Some(name) = name {
            routing.failed(&name);
        }
    }

    /// Returns as soon as a server is known.
    pub(crate) async fn any(&self) {
        // The sender lives as long as this list.
        let _ = self.0.addresses.subscribe().wait_for(|known| !known.is_empty()).await;
    }

    /// Returns when gossip considers this server failed.
    pub(crate) async fn lost(&self, server: SocketAddr) {
        let _ = self.0.addresses.subscribe().wait_for(|known| !known.contains(&server)).await;
    }

    #[must_use]
    pub fn rebalance_at(&self) -> Instant {
        self.0.routing.lock().rebalance_at()
    }

    /// Shuffles the servers. The first one in the new order that answers a ping is used from then on.
    pub async fn rebalance(&self, client: &RpcClient, members: usize) {
        let order = self.0.routing.lock().propose(Instant::now(), members, &mut rand::rng());
        for (at, server) in order.iter().enumerate() {
            let args = wire::msgpack::to_vec(&wire::rpc::Empty {}).unwrap_or_default();
            let pinged = client.call(server.address, "Status.Ping", args, PING_WAIT).await;
            if pinged.is_ok() {
                self.0.routing.lock().settle(order, at);
                return;
            }
        }
    }

    pub fn follow(&self, known: Vec<RemoteServer>) {
        let addresses = known.iter().map(|server| server.address).collect();
        self.0.routing.lock().follow(known, &mut rand::rng());
        self.0.addresses.send_if_modified(|before| std::mem::replace(before, addresses) != *before);
    }
}
