//! Tells a client agent's cluster handle which servers gossip knows.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::{RemoteServer, Servers};
use gossip::serf::consul;
use gossip::serf::member::{Member, MemberStatus};
use tokio::time::Instant;

use crate::Agent;
use crate::server_versions::advertised;

/// The member list is read this often, even without a change notification.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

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
            let rebalance_at = servers.rebalance_at();
            if rebalance_at <= Instant::now() {
                servers.rebalance(self.cluster().far(), members.len()).await;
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
}

/// The servers of a datacenter among the members of a pool, without those that have failed or left.
fn servers_among<'m>(members: impl IntoIterator<Item = &'m Member>, datacenter: &str) -> Vec<RemoteServer> {
    members
        .into_iter()
        .filter(|member| matches!(member.status, MemberStatus::Alive | MemberStatus::Leaving))
        .filter_map(consul::server)
        .filter(|server| server.datacenter == datacenter)
        .map(|server| RemoteServer { name: server.name, address: server.address })
        .collect()
}
