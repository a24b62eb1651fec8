//! Tells a client agent's list of servers what gossip knows, and saves and announces the history that it chooses.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::Servers;
use cluster::route::servers::{Candidate, Selection, Source};
use futures_util::FutureExt as _;
use gossip::serf::consul;
use gossip::serf::identity::{Identity, Side};
use gossip::serf::member::{Member, MemberStatus};
use rand::seq::IteratorRandom as _;
use tokio::sync::watch;

use crate::Agent;
use crate::pool::pin::{Followed, Saved};
use crate::pool::probe::PROBE_INTERVAL;
use crate::pool::server_versions::advertised;

/// The member list is read this often, even without a change notification.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// How long a new agent that knows one server waits for the other addresses of `retry_join`.
const SECOND_SERVER_WAIT: Duration = Duration::from_millis(500);
/// A server may take connections and still not let the agent join.
const REJOIN_REST: Duration = Duration::from_secs(10);
/// After a rebuild, about 100 agents join the servers in a second.
const GREETING_SPREAD_PER_MEMBER: Duration = Duration::from_millis(10);

impl Agent {
    /// Keeps the list of servers in sync with gossip, and in a good order, until the agent stops. `joins_several`
    /// says whether `retry_join` has more than one address.
    pub async fn keep_servers_known(self, servers: Servers, joins_several: bool) {
        if joins_several && self.saved_pin().history.is_none() {
            self.await_second_server().await;
        }

        let saved = Saved { pin: self.saved_pin(), servers: Vec::new() };
        let followed = watch::Sender::new(Followed { saved, members_before: 0 });
        let saving = self.keep_pin_saved(followed.subscribe());
        let announcing = self.keep_pin_announced(followed.subscribe());

        tokio::select! {
            () = self.follow_servers(&servers, &followed) => {}
            () = self.greet_successors(&servers) => {}
            () = self.rejoin_failed_servers() => {}
            () = saving => {}
            () = announcing => {}
            () = self.cluster().tend_servers(|| self.lan_view().map_or(0, |members| members.len())) => {}
            () = self.stopped() => {}
        }
    }

    /// The first server that a new agent meets may have lost its cluster, and lead alone.
    async fn await_second_server(&self) {
        let count = || self.lan_view().unwrap_or_default().iter().filter_map(consul::server).count();
        let at_least = async |wanted| {
            while count() < wanted {
                self.shared.servers_changed.notified().await;
            }
        };

        tokio::select! {
            _ = at_least(1).then(|()| tokio::time::timeout(SECOND_SERVER_WAIT, at_least(2))) => {}
            () = self.stopped() => {}
        }
    }

    /// Rebuilt servers do not know this agent, and answer its probes. It would keep their old identity for a minute, and
    /// follow any old server that returns. With another gossip key, the join fails.
    async fn greet_successors(&self, servers: &Servers) {
        let mut successors = servers.successor();
        while successors.changed().await.is_ok() {
            let members = self.lan_view().unwrap_or_default();
            tokio::time::sleep(GREETING_SPREAD_PER_MEMBER.mul_f64(members.len() as f64 * rand::random::<f64>())).await;

            let successor = *successors.borrow_and_update();
            let is_successor =
                |member: &&Member| consul::server(member).is_some_and(|it| Some(it.address) == successor);
            if let Some(member) = members.iter().find(is_successor) {
                let _ = self.join_lan(&member.address.to_string()).await;
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
        }
    }

    /// Once gossip has given up all voters, it tries one only every 30 s, and less often in a large pool.
    async fn rejoin_failed_servers(&self) {
        let mut pause = PROBE_INTERVAL;
        loop {
            tokio::time::sleep(pause).await;
            let members = self.lan_view().unwrap_or_default();
            pause = PROBE_INTERVAL + GREETING_SPREAD_PER_MEMBER.mul_f64(members.len() as f64 * rand::random::<f64>());

            let servers = || members.iter().filter(|it| it.tag("role") == "consul" && !consul::is_read_replica(it));
            let failed = servers().filter(|member| member.status == MemberStatus::Failed).choose(&mut rand::rng());
            let is_needed = servers().all(|member| member.status != MemberStatus::Alive);
            let Some(failed) = failed.filter(|_| is_needed) else { continue };

            let Some(member) = self.to_reconnect(failed).await else { continue };
            let Some(server) = consul::server(&member) else { continue };
            tracing::debug!(target: "agent", server = %member.name, "trying a failed server");
            if net::dial::tcp(&server.address.to_string(), Some(PROBE_INTERVAL)).await.is_ok() {
                let _ = self.join(&[member.address.to_string()], false).await;
                pause += REJOIN_REST;
            }
        }
    }

    async fn follow_servers(&self, servers: &Servers, followed: &watch::Sender<Followed>) {
        let mut selections = servers.resume(self.saved_pin());
        let mut before = selections.borrow().clone();
        let mut members_before = 0;
        let mut up = BTreeSet::new();

        loop {
            let members = self.lan_view().unwrap_or_default();
            self.cluster().versions().follow(&members.iter().filter_map(advertised).collect::<Vec<_>>());

            // Calls would be repeated at servers that refuse this host.
            let candidates = members
                .iter()
                .filter_map(|member| candidate(member, &self.settings().datacenter, || self.source_of(member.address)));
            servers.choose_among(if self.is_expelled() { Vec::new() } else { candidates.collect() });

            let selection = selections.borrow_and_update().clone();
            if let Some((answers, id)) = self.cluster().client_answers().zip(selection.pin.cluster) {
                answers.handle(answers::Input::Cluster(id.to_string()));
            }
            log_change(&before, &selection);

            let mut names: BTreeSet<_> = selection.servers.iter().map(|server| server.name.clone()).collect();
            let used = members.iter().filter(|member| names.contains(&member.name)).map(|member| member.address);
            followed.send_if_modified(|followed| followed.update(selection.pin, used.collect(), members_before));

            // Rebuilt servers keep their names, but lack this agent's services.
            let all = members.iter().filter(|member| consul::server(member).is_some());
            names.extend(all.filter_map(|server| Identity::read(&server.tags).cluster).map(|id| id.to_string()));
            self.note_servers_up(&mut up, names);

            members_before = members.len();
            before = selection;
            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => {}
                () = self.shared.servers_changed.notified() => {}
                Ok(()) = selections.changed() => {}
            }
        }
    }
}

fn candidate(member: &Member, datacenter: &str, source: impl FnOnce() -> Source) -> Option<Candidate> {
    let server = consul::server(member).filter(|it| it.datacenter == datacenter && it.status != MemberStatus::Left)?;
    let Identity { cluster, side } = Identity::read(&member.tags);
    let history = match side {
        Side::Out => return None,
        Side::Unknown => None,
        Side::Of(history) => Some(history),
    };

    let is_live = server.status != MemberStatus::Failed;
    Some(Candidate { name: server.name, address: server.address, is_live, cluster, history, source: source() })
}

fn log_change(before: &Selection, now: &Selection) {
    if before.pin.cluster.is_some() && now.pin.cluster != before.pin.cluster {
        tracing::warn!(target: "agent", "this agent now uses the servers of another cluster, or of a rebuilt one");
    }
    if now.refuses_stand_in && !before.refuses_stand_in {
        tracing::warn!(
            target: "agent",
            "an empty server leads alone. This agent waits 5 minutes for its own servers; `curule join` ends that"
        );
    }

    // Not a warning: a cluster that grows from one voter has two IDs for a moment.
    if now.is_divided && (!before.is_divided || now.pin.history != before.pin.history) {
        let names: Vec<_> = now.servers.iter().map(|server| server.name.as_str()).collect();
        tracing::info!(target: "agent", servers = names.join(","), "the servers have different histories; using only these");
    }
    if now.pin.has_rival && !before.pin.has_rival {
        tracing::info!(target: "agent", "this agent stays: its history has a leader beside the other");
    }
    if now.awaits_history && !before.awaits_history {
        tracing::warn!(
            target: "agent",
            "the servers of this agent's history are off. It waits 5 minutes before it uses another history; \
             `curule join` ends that"
        );
    }

    let waits = |selection: &Selection| selection.awaits_history || selection.refuses_stand_in;
    if waits(before) && !waits(now) {
        tracing::info!(target: "agent", "this agent no longer waits for its own servers");
    }
}
