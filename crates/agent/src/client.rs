//! The servers that a client agent knows from gossip, and the order in which it tries them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Agent;
use crate::routing::{RemoteServer, Routing, servers_among};
use crate::server_versions::advertised;

/// Timeout for the ping that a server must answer before it becomes the preferred server.
const PING_WAIT: Duration = Duration::from_secs(5);
/// The member list is read this often, even without a change notification.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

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

    fn follow(&self, known: Vec<RemoteServer>) {
        let addresses = known.iter().map(|server| server.address).collect();
        self.0.routing.lock().follow(known, &mut rand::rng());
        self.0.addresses.send_if_modified(|before| std::mem::replace(before, addresses) != *before);
    }
}

impl Agent {
    /// Keeps the list of servers in sync with gossip, and shuffles it from time to time, until the agent stops.
    pub async fn keep_servers_known(self, servers: Servers) {
        let mut up = BTreeSet::new();
        loop {
            let members = self.lan_view().unwrap_or_default();
            let known = servers_among(members.iter(), &self.settings().datacenter);
            let names = known.iter().map(|server| server.name.clone()).collect();
            self.cluster().far().versions.follow(&members.iter().filter_map(advertised).collect::<Vec<_>>());
            servers.follow(known);
            self.note_servers_up(&mut up, names);
            let rebalance_at = servers.0.routing.lock().rebalance_at();
            if rebalance_at <= Instant::now() {
                self.rebalance(&servers, members.len()).await;
                continue;
            }
            let pause = POLL_INTERVAL.min(rebalance_at.saturating_duration_since(Instant::now()));
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = self.shared.servers_changed.notified() => {}
                () = self.stopped() => return,
            }
        }
    }

    /// Shuffles the servers. The first one in the new order that answers a ping is used from then on.
    async fn rebalance(&self, servers: &Servers, members: usize) {
        let order = servers.0.routing.lock().propose(Instant::now(), members, &mut rand::rng());
        for (at, server) in order.iter().enumerate() {
            let args = wire::msgpack::to_vec(&wire::rpc::Empty {}).unwrap_or_default();
            let pinged = self.cluster().far().call(server.address, "Status.Ping", args, PING_WAIT).await;
            if pinged.is_ok() {
                servers.0.routing.lock().settle(order, at);
                return;
            }
        }
    }
}
