//! Tells a client agent's cluster handle which servers to use: those of its side that gossip knows.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use cluster::Servers;
use cluster::route::router::KnownServer;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use gossip::serf::consul;
use gossip::serf::identity::{Allegiance, Choice, Identity};
use gossip::serf::member::{Member, MemberStatus};
use rand::seq::IteratorRandom as _;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Agent;
use crate::pool::allegiance::{Followed, Saved};
use crate::pool::probe::{PROBE_INTERVAL, has_stopped};
use crate::pool::server_versions::advertised;

/// The member list is read this often, even without a change notification.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// A restarted agent may hear of the other side first. For this long, it returns to the side that it has saved.
const STARTING: Duration = Duration::from_secs(10);
/// A side that has served beside another gets its agents back if it returns within this time.
const HOME_PATIENCE: Duration = Duration::from_secs(300);
/// How long a new agent that knows one server waits for the other addresses of `retry_join`.
const SECOND_SERVER_WAIT: Duration = Duration::from_millis(500);
/// A server may take connections and still not let the agent join.
const REJOIN_REST: Duration = Duration::from_secs(10);
/// After a rebuild, about 100 agents join the servers in a second.
const GREETING_SPREAD_PER_MEMBER: Duration = Duration::from_millis(10);

/// What an agent finds out about its side when a second one appears.
enum Fate {
    /// The other side is a recovery.
    Stopped,
    /// The other side may be a mistake.
    Serves,
}

impl Agent {
    /// Keeps the list of servers in sync with gossip, and in a good order, until the agent stops. `joins_several`
    /// says whether `retry_join` has more than one address.
    pub async fn keep_servers_known(self, servers: Servers, joins_several: bool) {
        if joins_several && self.saved_allegiance().side.is_none() {
            self.await_second_server().await;
        }

        let saved = Saved { allegiance: self.saved_allegiance(), servers: Vec::new() };
        let followed = watch::Sender::new(Followed { saved, members_before: 0 });
        let saving = self.keep_allegiance_saved(followed.subscribe());
        let announcing = self.keep_cluster_announced(followed.subscribe());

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
    /// follow any old server that returns.
    async fn greet_successors(&self, servers: &Servers) {
        let mut successors = servers.successors();
        while successors.changed().await.is_ok() {
            let members = self.lan_view().unwrap_or_default();
            tokio::time::sleep(GREETING_SPREAD_PER_MEMBER.mul_f64(members.len() as f64 * rand::random::<f64>())).await;

            let successor = *successors.borrow_and_update();
            let is_successor =
                |member: &&Member| consul::server(member).is_some_and(|it| Some(it.address) == successor);
            if let Some(member) = members.iter().find(is_successor) {
                // The next push/pull does the same.
                let _ = self.join(&[member.address.to_string()], false).await;
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
        }
    }

    /// Once gossip has given up all servers, it tries one only every 30 s, and less often in a large pool.
    async fn rejoin_failed_servers(&self) {
        let mut pause = PROBE_INTERVAL;
        loop {
            tokio::time::sleep(pause).await;
            let members = self.lan_view().unwrap_or_default();
            pause = PROBE_INTERVAL + GREETING_SPREAD_PER_MEMBER.mul_f64(members.len() as f64 * rand::random::<f64>());

            let servers = || members.iter().filter(|member| member.tag("role") == "consul");
            let failed = servers().filter(|member| member.status == MemberStatus::Failed).choose(&mut rand::rng());
            let is_needed = servers().all(|member| member.status != MemberStatus::Alive);
            let Some(failed) = failed.filter(|_| is_needed) else { continue };

            let Some(member) = self.to_reconnect(failed).await else { continue };
            let Some(server) = consul::server(&member) else { continue };
            if net::dial::tcp(&server.address.to_string(), Some(PROBE_INTERVAL)).await.is_ok() {
                let _ = self.join(&[member.address.to_string()], false).await;
                pause += REJOIN_REST;
            }
        }
    }

    async fn follow_servers(&self, servers: &Servers, followed: &watch::Sender<Followed>) {
        let started = Instant::now();
        let mut saved = self.saved_allegiance();
        let mut members_before = 0;
        let mut sides_before = 0;
        let mut home: Option<(Allegiance, Instant)> = None;
        let mut up = BTreeSet::new();
        let mut chosen = Vec::new();
        loop {
            let members = self.lan_view().unwrap_or_default();
            let before = followed.borrow().saved.allegiance.renumbered(&chosen, &members);
            home.take_if(|(side, used_at)| used_at.elapsed() > HOME_PATIENCE || !side.is_announced_by(&members));

            let choice = match home {
                Some((side, _)) => before.choose_preferring(side, &members),
                None if started.elapsed() < STARTING => before.choose_preferring(saved, &members),
                None => before.choose(&members),
            };
            if choice.sides > 0 && home.is_some_and(|(side, _)| side == choice.allegiance) {
                // Once the other side is gone, the next one may be a real recovery.
                home = (choice.sides > 1).then(|| (choice.allegiance, Instant::now()));
            }

            if before.cluster.is_some() && choice.allegiance.cluster != before.cluster {
                tracing::warn!(target: "agent", "this agent now uses the servers of another cluster, or of a rebuilt one");
            }
            chosen = choice.servers.iter().map(|server| server.address).collect();
            followed.send_if_modified(|followed| followed.update(choice.allegiance, chosen.clone(), members_before));
            if choice.sides > 1 && (choice.sides != sides_before || choice.allegiance != before) {
                log_sides(&choice);
            }
            members_before = members.len();
            sides_before = choice.sides;

            let known = servers_among(choice.servers, &self.settings().datacenter);
            let used: Vec<_> = known.iter().map(|server| server.address).collect();
            let mut names: BTreeSet<_> = known.iter().map(|server| server.name.clone()).collect();
            // Rebuilt servers keep their names, but lack this agent's services.
            let all = members.iter().filter(|member| consul::server(member).is_some());
            names.extend(all.filter_map(|server| Identity::read(&server.tags).cluster).map(|id| id.to_string()));
            self.cluster().versions().follow(&members.iter().filter_map(advertised).collect::<Vec<_>>());
            if let Some((answers, id)) = self.cluster().client_answers().zip(choice.allegiance.cluster) {
                answers.handle(answers::Input::Cluster(id.to_string()));
            }
            servers.expect_side(choice.allegiance.side);
            // Calls would be repeated at servers that refuse this host.
            servers.follow(if self.is_expelled() { Vec::new() } else { known });
            self.note_servers_up(&mut up, names);
            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => {}
                () = self.shared.servers_changed.notified() => {}
                fate = self.fate_of(&used), if sides_before > 1 && home.is_none() => {
                    if matches!(fate, Fate::Serves) {
                        tracing::info!(target: "agent", "this agent stays: its side has a leader beside the other");
                        home = Some((choice.allegiance, Instant::now()));
                        continue;
                    }
                    let is_used = |member: &Member| consul::server(member).is_some_and(|it| used.contains(&it.address));
                    let rest: Vec<_> = members.iter().filter(|member| !is_used(member)).cloned().collect();
                    saved = choice.allegiance.choose(&rest).allegiance;
                    chosen.clear();
                    followed.send_if_modified(|followed| followed.update(saved, Vec::new(), members_before));
                }
            }
        }
    }

    async fn fate_of(&self, servers: &[SocketAddr]) -> Fate {
        let prober = &self.cluster().prober();
        let has_leader = |server| async move {
            let named = tokio::time::timeout(PROBE_INTERVAL, prober.leader_named_by(server)).await;
            matches!(named, Ok(Ok(leader)) if !leader.is_empty())
        };

        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            if !join_all(servers.iter().copied().map(has_stopped)).await.contains(&false) {
                return Fate::Stopped;
            }
            if join_all(servers.iter().copied().map(has_leader)).await.contains(&true) {
                return Fate::Serves;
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
