//! The order in which an agent tries the servers of a datacenter. Each agent has its own random order.
//!
//! The first server of the list is used until it fails or the agent rebalances. So connections are reused, while the
//! agents of a cluster are still spread over its servers.
//!
//! Invariants: the list has exactly the servers that [`Order::follow`] was given last, each once.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::time::Duration;

use rand::Rng;
use rand::seq::{IteratorRandom as _, SliceRandom as _};

use crate::route::router::{Contact, KnownServer};

/// The shortest time between two rebalances.
const REBALANCE_MIN: Duration = Duration::from_secs(120);
/// A random part of this is added, so that agents started together do not change servers together.
const REBALANCE_JITTER: Duration = Duration::from_secs(60);
/// The shortest time between them is also this times the agents, divided by the servers. So a server gets at most
/// 64 new connections a second, however many agents there are.
const REBALANCE_PER_NODE: Duration = Duration::from_micros(15_625);

/// The servers in the order in which they are tried.
#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    servers: Vec<KnownServer>,
}

impl Order {
    pub(crate) fn servers(&self) -> &[KnownServer] {
        &self.servers
    }

    pub(crate) fn servers_mut(&mut self) -> &mut [KnownServer] {
        &mut self.servers
    }

    pub(crate) fn get(&self, address: SocketAddr) -> Option<&KnownServer> {
        self.servers.iter().find(|server| server.address == address)
    }

    /// Updates the list. Known servers keep their position. New ones are added at the end in random order, so that not
    /// all agents turn to a new server at once.
    pub(crate) fn follow(&mut self, mut now_known: Vec<KnownServer>, rng: &mut impl Rng) {
        let mut seen = HashSet::new();
        now_known.retain(|server| seen.insert(server.name.clone()));
        self.servers.retain_mut(|server| {
            let Some(place) = now_known.iter().position(|known| known.name == server.name) else { return false };
            let known = now_known.swap_remove(place);
            let leads = server.leads && known.address == server.address;
            *server = KnownServer { leads, ..known };
            true
        });
        now_known.shuffle(rng);
        self.servers.append(&mut now_known);
    }

    /// Moves a failed server to the end.
    pub(crate) fn failed(&mut self, address: SocketAddr) {
        self.servers.sort_by_key(|server| server.address == address);
        self.servers.iter_mut().for_each(|server| server.leads &= server.address != address);
    }

    pub(crate) fn set_leader(&mut self, address: Option<SocketAddr>) {
        self.servers.iter_mut().for_each(|server| server.leads = Some(server.address) == address);
    }

    pub(crate) fn set_contact(&mut self, address: SocketAddr, contact: Contact) {
        for server in self.servers.iter_mut().filter(|server| server.address == address) {
            server.contact = contact;
        }
    }

    pub(crate) fn shuffle(&mut self, rng: &mut impl Rng) {
        self.servers.shuffle(rng);
    }

    pub(crate) fn any_healthy(&self, rng: &mut impl Rng) -> Option<SocketAddr> {
        self.servers.iter().filter(|server| server.is_healthy()).choose(rng).map(|server| server.address)
    }

    /// Moves a server to the front.
    pub(crate) fn prefer(&mut self, address: SocketAddr) {
        self.servers.sort_by_key(|server| server.address != address);
    }
}

/// `nodes` is the number of members in the pool, and `jitter` a random number from 0 to 1.
pub(super) fn rebalance_pause(nodes: usize, servers: usize, jitter: f64) -> Duration {
    let nodes_per_server = u32::try_from(nodes.checked_div(servers).unwrap_or(0)).unwrap_or(u32::MAX);
    (REBALANCE_PER_NODE * nodes_per_server).max(REBALANCE_MIN + REBALANCE_JITTER.mul_f64(jitter))
}
