//! Tells a client agent's cluster handle which servers gossip knows.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::Servers;
use cluster::route::KnownServer;
use gossip::serf::consul;
use gossip::serf::member::{Member, MemberStatus};

use crate::Agent;
use crate::server_versions::advertised;

/// The member list is read this often, even without a change notification.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

impl Agent {
    /// Keeps the list of servers in sync with gossip, and in a good order, until the agent stops.
    pub async fn keep_servers_known(self, servers: Servers) {
        tokio::select! {
            () = self.follow_servers(&servers) => {}
            () = self.cluster().tend_servers(|| self.lan_view().map_or(0, |members| members.len())) => {}
            () = self.stopped() => {}
        }
    }

    async fn follow_servers(&self, servers: &Servers) {
        let mut up = BTreeSet::new();
        loop {
            let members = self.lan_view().unwrap_or_default();
            let known = servers_among(members.iter(), &self.settings().datacenter);
            let names = known.iter().map(|server| server.name.clone()).collect();
            self.cluster().versions().follow(&members.iter().filter_map(advertised).collect::<Vec<_>>());
            servers.follow(known);
            self.note_servers_up(&mut up, names);
            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => {}
                () = self.shared.servers_changed.notified() => {}
            }
        }
    }
}

/// The servers of a datacenter among the members of a pool, without those that have failed or left.
fn servers_among<'m>(members: impl IntoIterator<Item = &'m Member>, datacenter: &str) -> Vec<KnownServer> {
    members
        .into_iter()
        .filter(|member| matches!(member.status, MemberStatus::Alive | MemberStatus::Leaving))
        .filter_map(consul::server)
        .filter(|server| server.datacenter == datacenter)
        .map(|server| KnownServer::new(server.name, server.address, true))
        .collect()
}
