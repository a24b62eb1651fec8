//! Tells a client agent's cluster handle which servers to use: those of its side that gossip knows.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::Servers;
use cluster::route::KnownServer;
use gossip::serf::consul;
use gossip::serf::identity::Choice;
use gossip::serf::member::Member;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Agent;
use crate::allegiance::Followed;
use crate::server_versions::advertised;

/// The member list is read this often, even without a change notification.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// A restarted agent may hear of the other side first. For this long, it returns to the side that it has saved.
const STARTING: Duration = Duration::from_secs(10);

impl Agent {
    /// Keeps the list of servers in sync with gossip, and in a good order, until the agent stops.
    pub async fn keep_servers_known(self, servers: Servers) {
        let followed = watch::Sender::new(Followed { allegiance: self.saved_allegiance(), members_before: 0 });
        let saving = self.keep_allegiance_saved(followed.subscribe());
        let announcing = self.keep_cluster_announced(followed.subscribe());

        tokio::select! {
            () = self.follow_servers(&servers, &followed) => {}
            () = saving => {}
            () = announcing => {}
            () = self.cluster().tend_servers(|| self.lan_view().map_or(0, |members| members.len())) => {}
            () = self.stopped() => {}
        }
    }

    async fn follow_servers(&self, servers: &Servers, followed: &watch::Sender<Followed>) {
        let started = Instant::now();
        let saved = self.saved_allegiance();
        let mut members_before = 0;
        let mut sides_before = 0;
        let mut up = BTreeSet::new();
        loop {
            let members = self.lan_view().unwrap_or_default();
            let before = followed.borrow().allegiance;
            let choice = if started.elapsed() < STARTING {
                before.choose_after_restart(saved, &members)
            } else {
                before.choose(&members)
            };

            if choice.allegiance != before {
                followed.send_replace(Followed { allegiance: choice.allegiance, members_before });
            }
            if choice.sides > 1 && (choice.sides != sides_before || choice.allegiance != before) {
                log_sides(&choice);
            }
            members_before = members.len();
            sides_before = choice.sides;

            let known = servers_among(choice.servers, &self.settings().datacenter);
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

/// Not a warning: a cluster that grows from one voter has two sides for a moment.
fn log_sides(choice: &Choice<'_>) {
    let names: Vec<_> = choice.servers.iter().map(|server| server.name.as_str()).collect();
    tracing::info!(target: "agent", servers = names.join(","), "the servers are on different sides; using only these");
}

fn servers_among<'m>(members: impl IntoIterator<Item = &'m Member>, datacenter: &str) -> Vec<KnownServer> {
    members
        .into_iter()
        .filter_map(consul::server)
        .filter(|server| server.datacenter == datacenter)
        .map(|server| KnownServer::new(server.name, server.address, true))
        .collect()
}
