//! Connects gossip with Raft's rule for addresses: a server moves only to an address that gossip has heard.
//!
//! Gossip refuses a new address until the old one has been dead for a while, and does not pass it on. So the refused
//! addresses count too, and a server that has moved tells each of the others.

use std::time::Duration;

use gossip::serf::consul;
use gossip::serf::member::Member;
use server::{ClusterView, Peer, Server, number_of};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::Agent;
use crate::role::membership::own_servers;

const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Moves {
    /// What the server was told last.
    told: Vec<Peer>,
    announcing: JoinSet<()>,
}

impl Moves {
    pub(super) async fn follow(&mut self, agent: &Agent, server: &Server, members: &[Member], view: &ClusterView) {
        let claimants = agent.claimants().await;
        let heard = own_servers(members, false).chain(claimants.iter().filter_map(consul::any_server));
        let heard: Vec<_> =
            heard.map(|server| Peer { id: server.id, address: server.address.to_string(), voter: false }).collect();

        // If this fails, the next call repeats it.
        if heard != self.told && server.set_gossiped(heard.clone()).is_ok() {
            self.told = heard;
        }

        while self.announcing.try_join_next().is_some() {}
        let has_moved = view.moved.contains_key(&number_of(server.node_id())) && !view.identity.is_copy;
        if has_moved && self.announcing.is_empty() {
            let is_peer = |other: &consul::Server| other.id != server.node_id();
            let addresses = own_servers(members, false).filter(is_peer).map(|it| (it.address.ip(), it.lan_join_port));
            addresses.for_each(|address| drop(self.announcing.spawn(announce(agent.clone(), address.into()))));
        }
    }
}

async fn announce(agent: Agent, peer: std::net::SocketAddr) {
    // A peer that is down gets the next one.
    let _ = agent.join(&[peer.to_string()], false).await;
    sleep(ANNOUNCE_INTERVAL).await;
}
