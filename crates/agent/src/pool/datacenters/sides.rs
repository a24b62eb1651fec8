//! Keeps the requests for another datacenter on one side, if its servers have two histories.
//!
//! Not here: the rule (`gossip::serf::identity::remote`).

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use gossip::serf::consul;
use gossip::serf::identity::remote;
use gossip::serf::member::{Member, MemberStatus};
use tokio::time::sleep;

use crate::Agent;
use crate::pool::probe::{PROBE_INTERVAL, has_stopped};

impl Agent {
    /// The servers to use, by datacenter.
    pub(super) fn usable_servers(&self, members: &[Member]) -> BTreeMap<String, Vec<consul::Server>> {
        let stopped = self.shared.stopped_remote_servers.lock().clone();
        let usable = |(datacenter, servers): (&str, Vec<&Member>)| {
            let servers = remote::usable(&servers, |server| stopped.contains(&server.name));
            (datacenter.to_owned(), servers.into_iter().filter_map(consul::server).collect())
        };

        by_datacenter(members).into_iter().map(usable).collect()
    }

    /// When a datacenter gets a second side, finds out which of its servers have stopped. A server that stops later
    /// may just be restarting, so gossip judges it. Runs until the agent stops.
    pub(crate) async fn watch_remote_sides(self) {
        let mut probed = BTreeSet::new();
        loop {
            tokio::select! {
                () = sleep(PROBE_INTERVAL) => {}
                () = self.stopped() => return,
            }
            let members = self.wan_view().unwrap_or_default();
            let mut datacenters = by_datacenter(&members);
            datacenters.retain(|name, servers| *name != self.settings().datacenter && remote::are_divided(servers));

            let mut servers: Vec<_> = datacenters.into_values().flatten().filter_map(consul::server).collect();
            let known = std::mem::replace(&mut probed, servers.iter().map(|server| server.name.clone()).collect());
            let before = self.shared.stopped_remote_servers.lock().clone();
            servers.retain(|server| before.contains(&server.name) || !known.contains(&server.name));

            let probe =
                |server: consul::Server| async move { has_stopped(server.address).await.then_some(server.name) };
            let stopped: BTreeSet<_> = join_all(servers.into_iter().map(probe)).await.into_iter().flatten().collect();

            if before != stopped {
                *self.shared.stopped_remote_servers.lock() = stopped;
                self.shared.datacenters_changed.notify_one();
            }
        }
    }
}

fn by_datacenter(members: &[Member]) -> BTreeMap<&str, Vec<&Member>> {
    let mut datacenters = BTreeMap::<_, Vec<_>>::new();

    for member in members.iter().filter(|it| it.status != MemberStatus::Left && consul::server(it).is_some()) {
        datacenters.entry(member.tag("dc")).or_default().push(member);
    }
    datacenters
}
