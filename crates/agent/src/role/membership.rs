//! Reports the members of the LAN pool to the leader's tasks (`server::leader`).
//!
//! Invariants: only Consul agents are reported. A plain Serf agent may be a member of the pool, but it is not a node
//! of the datacenter.
//!
//! Not here: what the members mean for the catalog and for raft, which the leader's tasks decide.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gossip::serf::consul;
use gossip::serf::member::{Member, MemberStatus};
use server::leader::{self, Admission, ServerMember, Status};
use server::{ClusterView, Server};
use tokio::task::JoinSet;

use crate::pool::server_versions::{runs_consul, supported_level};
use crate::role::absent::Absent;

/// Retry interval for a server that is not yet allowed to join.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// Reports members to the leader's tasks. The leader also asks new servers whether they may join.
#[derive(Default)]
pub(crate) struct Reporter {
    /// The members that were reported last.
    told: Option<Arc<Vec<Member>>>,
    was_migrating: bool,
    /// The node ids of expelled hosts. They are reported as having left, whatever gossip says.
    expelled: BTreeSet<String>,
    /// What servers outside of raft's configuration have answered, by node id, and when they were asked.
    admissions: BTreeMap<String, (Admission, Instant)>,
    asking: JoinSet<(String, Admission)>,
    /// They are reported as failed while gossip does not know them.
    absent: Absent,
}

impl Reporter {
    pub(crate) fn set_absent(&mut self, absent: Absent) {
        if self.absent != absent {
            self.absent = absent;
            self.told = None;
        }
    }

    /// Reports the members if they have changed. On the leader, also asks new servers whether they may join.
    pub(crate) fn report(&mut self, server: &Server, members: &Arc<Vec<Member>>, position: &ClusterView) {
        let is_migrating = position.stage.is_some();
        if std::mem::replace(&mut self.was_migrating, is_migrating) != is_migrating {
            self.told = None;
        }
        let state = server.state();
        let expelled: BTreeSet<_> = state.expelled_members().map(|gone| gone.node_id.clone()).collect();
        if expelled != self.expelled {
            self.expelled.clone_from(&expelled);
            self.told = None;
        }
        let is_expelled = |id: &str| !id.is_empty() && expelled.contains(&id.to_ascii_lowercase());

        let is_new =
            |server: &consul::Server| position.configuration.peer(&server.id).is_none() && !is_expelled(&server.id);
        let newcomers = || own_servers(members, is_migrating).filter(is_new);
        self.admissions.retain(|id, _| newcomers().any(|server| server.id == *id));
        for newcomer in newcomers().filter(|_| position.leads_raft()) {
            let now = Instant::now();
            let known = self.admissions.get_mut(&newcomer.id);
            if known.as_ref().is_some_and(|(_, asked)| now.duration_since(*asked) < ASK_AGAIN) {
                continue;
            }
            match known {
                Some((_, asked)) => *asked = now,
                None => {
                    self.admissions.insert(newcomer.id.clone(), (Admission::Unknown, now));
                }
            }
            let (server, address) = (server.clone(), newcomer.address.to_string());
            self.asking.spawn(async move {
                let admission = server.admission(&newcomer.id, &address).await;
                (newcomer.id, admission)
            });
        }
        if self.told.as_ref().is_some_and(|told| Arc::ptr_eq(told, members)) {
            return;
        }
        let mut translated: Vec<_> =
            members.iter().filter_map(|member| translate(member, &self.admissions, is_migrating)).collect();
        for member in translated.iter_mut().filter(|member| is_expelled(&member.id)) {
            member.status = Status::Left;
        }
        for member in members.iter() {
            self.absent.remove(&member.name);
        }
        // A server that is outside of the pool may be the one that is cut off.
        if members.len() > 1 || position.configuration.voters() <= 1 {
            translated.extend(self.absent.iter().map(|(name, address)| failed(name, address.ip())));
        }

        // If this fails, it is repeated at the next call.
        if server.set_members(translated).is_ok() {
            self.told = Some(Arc::clone(members));
        }
    }

    /// Returns when a server has answered; never if none was asked.
    pub(crate) async fn answered(&mut self) {
        match self.asking.join_next().await {
            None => std::future::pending().await,
            Some(Err(_)) => {}
            Some(Ok((id, admission))) => {
                if let Some((known, _)) = self.admissions.get_mut(&id)
                    && *known != admission
                {
                    *known = admission;
                    self.told = None;
                }
            }
        }
    }
}

/// The live servers that may form a cluster with this one.
pub(crate) fn own_servers(members: &[Member], is_migrating: bool) -> impl Iterator<Item = consul::Server> {
    let alive = members.iter().filter(|member| member.status == MemberStatus::Alive);
    alive.filter(move |member| !(is_migrating && runs_consul(member))).filter_map(consul::any_server)
}

fn failed(name: &str, address: IpAddr) -> leader::Member {
    let name = name.to_owned();
    leader::Member { name, id: String::new(), address, version: String::new(), status: Status::Failed, server: None }
}

/// `None` for members that are not Consul agents.
fn translate(
    member: &Member,
    admissions: &BTreeMap<String, (Admission, Instant)>,
    is_migrating: bool,
) -> Option<leader::Member> {
    let server = consul::any_server(member);
    if server.is_none() && member.tag("role") != "node" {
        return None;
    }
    let status = match member.status {
        MemberStatus::Alive => Status::Alive,
        MemberStatus::Leaving => Status::Leaving,
        MemberStatus::Left => Status::Left,
        MemberStatus::Failed => Status::Failed,
        MemberStatus::None => return None,
    };
    Some(leader::Member {
        name: member.name.clone(),
        id: member.tag("id").to_owned(),
        address: member.address.ip(),
        version: member.tag("build").split(':').next().unwrap_or_default().to_owned(),
        status,
        server: server.map(|server| ServerMember {
            address: server.address,
            grpc_ports: leader::GrpcPorts { plaintext: server.grpc_port, tls: server.grpc_tls_port },
            read_replica: server.read_replica,
            bootstrap: server.bootstrap,
            level: supported_level(member, &server),
            build: member.tag(consul::CURULE_BUILD_TAG).to_owned(),
            admission: match admissions.get(&server.id) {
                _ if is_migrating && runs_consul(member) => Admission::Consul,
                _ if runs_consul(member) => Admission::FormerConsul,
                known => known.map(|(admission, _)| admission.clone()).unwrap_or_default(),
            },
        }),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use gossip::serf::member::{Member, MemberStatus};

    use super::translate;

    fn member(tags: &[(&str, &str)]) -> Member {
        Member {
            name: "m".to_owned(),
            address: "10.0.0.1:8301".parse().unwrap(),
            tags: tags.iter().map(|(tag, value)| ((*tag).to_owned(), (*value).to_owned())).collect(),
            status: MemberStatus::Alive,
            versions: [1, 5, 2, 2, 5, 4],
        }
    }

    #[test]
    fn only_agents_of_consul_are_nodes() {
        let client = [("role", "node"), ("dc", "dc1"), ("id", "i"), ("vsn", "2"), ("build", "1.22.0:")];
        let translated = translate(&member(&client), &BTreeMap::new(), false).unwrap();
        assert_eq!((translated.id.as_str(), translated.server), ("i", None));
        let server =
            [("role", "consul"), ("dc", "dc1"), ("id", "i"), ("vsn", "2"), ("build", "1.22.0:"), ("port", "8300")];
        let translated = translate(&member(&server), &BTreeMap::new(), false).unwrap();
        assert_eq!(translated.version, "1.22.0");
        assert_eq!(translated.server.unwrap().address, "10.0.0.1:8300".parse().unwrap());
        // Debian's `serf`, with a role of its own and without any.
        assert_eq!(translate(&member(&[("role", "foo")]), &BTreeMap::new(), false), None);
        assert_eq!(translate(&member(&[]), &BTreeMap::new(), false), None);
    }
}
