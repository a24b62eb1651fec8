//! Expels a host or a group, or retires a host.
//!
//! Invariants: a server leaves Raft's configuration before the new keys enter the log, so it never receives them. The
//! healthy voters that remain are a majority. The leader runs one removal at a time.

use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use server::leader::ServerReport;
use state::member::{Expulsion, Member, MemberCommand, NewKeys, Obstacle};
use state::{Level, State};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use wire::rpc::Empty;

use super::{change, method, new_gossip_key, new_keys, now};
use crate::route::endpoint::Endpoint;
use crate::route::handle::anonymous;
use crate::rpc::audit::{Object, either};
use crate::rpc::{PING, Remote};
use crate::{Error, LocalServer, MethodSpec};

/// A rotation may overtake an expulsion, or autopilot may add the server again in between.
const ATTEMPTS_MAX: usize = 4;
const PING_WAIT: Duration = Duration::from_secs(3);
/// A leader that has just taken over from the expelled one does not know yet that its followers are healthy.
const HEALTH_WAIT: Duration = Duration::from_secs(5);
const HEALTH_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Expel {
    /// A name or a node ID.
    pub node: String,
    pub group: String,
    /// The node ID that gossip has for this name. A cluster that is not managed has no list of its own.
    #[serde(rename = "GossipedID")]
    pub gossiped_id: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Expelled {
    pub managed: bool,
    pub nodes: Vec<String>,
    pub server: bool,
    /// The group of a single host. Its invitation may still be open.
    pub group: String,
    /// Whether the agent that was asked is one of them. That agent sets it.
    pub own_agent: bool,
    /// The groups whose invitations name no server that is left.
    pub stranded_groups: Vec<String>,
}

/// Removes a host that is trusted. The root and the invitations stay.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Retire {
    /// A name or a node ID.
    pub node: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Removal {
    Expulsion,
    Retirement,
}

/// A server's part in expulsions and retirements.
pub struct Removals {
    server: LocalServer,
    /// After a change of leader, two copies of one request can arrive. The second waits here, and finds the work done.
    turn: Mutex<()>,
}

impl Removals {
    pub(crate) fn new(server: LocalServer) -> Self {
        Removals { server, turn: Mutex::default() }
    }

    async fn run(&self, request: Expel, removal: Removal) -> Result<Expelled, Error> {
        let _turn = self.turn.lock().await;
        request.remove(&self.server, removal).await
    }
}

impl Endpoint for Retire {
    const SPEC: MethodSpec = MethodSpec { level: Level::TIMELINE, ..method("Cluster.Retire").repeatable() };
    type Part = Arc<Removals>;
    type Answer = Expelled;

    fn object(&self) -> Option<Object> {
        Some(Object::delete("member", &self.node))
    }

    async fn run(self, removals: &Arc<Removals>, may: &Arc<dyn Authorizer>) -> Result<Expelled, Error> {
        MemberCommand::authorize(&**may)?;
        removals.server.state().require_authority()?;
        removals.server.require_level(Level::TIMELINE).await?;
        removals.run(Expel { node: self.node, ..Expel::default() }, Removal::Retirement).await
    }
}

impl Endpoint for Expel {
    const SPEC: MethodSpec = method("Cluster.Expel").repeatable();
    type Part = Arc<Removals>;
    type Answer = Expelled;

    fn object(&self) -> Option<Object> {
        Some(Object::delete("member", either(&self.node, &self.group)))
    }

    async fn run(self, removals: &Arc<Removals>, may: &Arc<dyn Authorizer>) -> Result<Expelled, Error> {
        MemberCommand::authorize(&**may)?;
        removals.server.require_level(Level::MEMBERS).await?;
        removals.run(self, Removal::Expulsion).await
    }
}

impl Expel {
    async fn remove(&self, server: &LocalServer, removal: Removal) -> Result<Expelled, Error> {
        let state = server.state();
        let members = self.find(&state, &server.servers_report().await?.servers)?;
        if removal == Removal::Expulsion {
            self.require_unambiguous(&state)?;
        }

        let expelled = Expelled {
            managed: state.authority().is_some(),
            nodes: members.iter().map(|member| member.name.clone()).collect(),
            server: members.iter().any(|member| member.is_server),
            group: members.first().filter(|_| self.group.is_empty()).map(|it| it.group.clone()).unwrap_or_default(),
            ..Expelled::default()
        };
        // A retired host may turn out not to be trusted.
        let is_gone = |it: &Member| it.expelled_at.is_some() && (removal == Removal::Retirement || !it.is_retired);
        let is_done = match self.group.as_str() {
            "" => members.iter().all(is_gone),
            group => state.has_group_ended(group),
        };
        if !is_done || is_in_raft(server, &members) {
            self.carry_out(server, &members, removal).await?;
            let nodes = expelled.nodes.join(",");
            match removal {
                Removal::Expulsion => tracing::warn!(target: "agent.server.cluster", nodes, "expelled"),
                Removal::Retirement => tracing::info!(target: "agent.server.cluster", nodes, "retired"),
            }
        }

        let state = server.state();
        let stranded = state.groups_stalled(now()).into_iter().filter(|(_, obstacle)| *obstacle == Obstacle::NoServer);
        Ok(Expelled { stranded_groups: stranded.map(|(it, _)| it.terms.group.clone()).collect(), ..expelled })
    }

    fn find(&self, state: &State, servers: &[ServerReport]) -> Result<Vec<Member>, state::Error> {
        if self.node.is_empty() == self.group.is_empty() {
            return Err(state::Error::invalid("name either a node or a group"));
        }
        if !self.group.is_empty() {
            state.require_group(&self.group)?;
            return Ok(state.members().filter(|member| member.group == self.group).cloned().collect());
        }

        let current = match state.authority() {
            Some(_) => state.members().find(|member| member.is_called(&self.node)).cloned(),
            None => self.unlisted(state, servers),
        };
        let former = state.expelled_members().filter(|gone| gone.is_called(&self.node));
        let found = current.or_else(|| former.max_by_key(|gone| gone.expelled_at).cloned());
        found.map(|member| vec![member]).ok_or_else(|| state::Error::not_found(format!("no member is {:?}", self.node)))
    }

    /// The operator may mean a retired server, whose replacement has its name.
    fn require_unambiguous(&self, state: &State) -> Result<(), state::Error> {
        let Some(current) = state.members().find(|member| member.is_called(&self.node)) else { return Ok(()) };
        let retired = state.expelled_members().filter(|gone| gone.is_retired && gone.is_server);
        let namesakes = retired.filter(|gone| gone.is_called(&self.node) && gone.node_id != current.node_id);

        namesakes.max_by_key(|gone| gone.expelled_at).map_or(Ok(()), |gone| {
            Err(state::Error::invalid(format!(
                "two hosts are called {:?}. Name the retired one as {}, or the current one as {}",
                self.node, gone.node_id, current.node_id
            )))
        })
    }

    /// A host of a cluster that is not managed.
    fn unlisted(&self, state: &State, servers: &[ServerReport]) -> Option<Member> {
        let is_meant = |text: &str| text.eq_ignore_ascii_case(&self.node);
        let in_raft = servers.iter().find(|server| is_meant(&server.name) || is_meant(&server.id));
        let ids = [
            in_raft.map(|server| server.id.clone()),
            Some(self.gossiped_id.clone()),
            state.node_by_name(&self.node).map(|node| node.id.to_string()),
            Some(self.node.clone()),
        ];

        let node_id = ids.into_iter().flatten().find_map(|id| uuid::Uuid::try_parse(&id).ok())?.to_string();
        let name = in_raft.map(|server| server.name.clone()).filter(|name| !name.is_empty());
        let name = name.unwrap_or_else(|| self.node.clone());
        Some(Member { key: node_id.clone(), node_id, name, is_server: in_raft.is_some(), ..Member::default() })
    }

    async fn carry_out(&self, server: &LocalServer, members: &[Member], removal: Removal) -> Result<(), Error> {
        let replaces_root = removal == Removal::Expulsion && members.iter().any(|member| member.is_server);
        let mut result = Err(Error::Busy);

        for _ in 0..ATTEMPTS_MAX {
            for member in members.iter().filter(|member| member.is_server) {
                remove_vote(server, member).await?;
            }
            let keys = match server.state().authority() {
                Some(authority) if replaces_root => Some(new_keys(authority).await?),
                Some(_) => Some(NewKeys { gossip: new_gossip_key(), root: None }),
                None => None,
            };

            // `apply` finds the members of a group, also one that has joined meanwhile.
            let members_named = if self.group.is_empty() { members.to_vec() } else { Vec::new() };
            let expulsion = Expulsion { members: members_named, group: self.group.clone(), keys, now: now() };
            let command = match removal {
                Removal::Expulsion => MemberCommand::Expel(Box::new(expulsion)),
                Removal::Retirement => MemberCommand::Retire(Box::new(expulsion)),
            };
            result = match change(server, command).await {
                Ok(()) if is_in_raft(server, members) => Err(Error::Busy),
                Err(error @ Error::Refused(_)) => Err(error),
                done => return done,
            };
        }
        result
    }
}

fn is_in_raft(server: &LocalServer, members: &[Member]) -> bool {
    server.raft_configuration().iter().any(|peer| members.iter().any(|member| member.is_called(&peer.id)))
}

/// Autopilot takes a second to notice that a server has died.
async fn answers(server: &LocalServer, peer: &ServerReport) -> bool {
    let Ok(address) = peer.address.parse() else { return false };
    let remote = Remote::new(server.client().clone(), address, anonymous());

    peer.leader || matches!(timeout(PING_WAIT, remote.ask::<_, Empty>(&PING, &Empty {})).await, Ok(Ok(_)))
}

/// How many voters beside this one are healthy, and how many there are.
async fn other_voters(server: &LocalServer, id: &str) -> Result<(usize, usize), Error> {
    let servers = server.servers_report().await?.servers;
    let others = servers.iter().filter(|peer| peer.voter && peer.id != id);

    let answering = join_all(others.clone().filter(|peer| peer.healthy).map(|peer| answers(server, peer))).await;
    Ok((answering.into_iter().filter(|answers| *answers).count(), others.count()))
}

async fn require_majority_without(server: &LocalServer, own: &ServerReport, name: &str) -> Result<(), Error> {
    let deadline = Instant::now() + HEALTH_WAIT;
    loop {
        let (healthy, voters) = other_voters(server, &own.id).await?;
        if 2 * healthy > voters {
            return Ok(());
        }
        if voters == 0 {
            let text = format!(
                "{name:?} is the only voter, so no majority would remain. Add a server first. Nothing was changed"
            );
            return Err(state::Error::invalid(text).into());
        }
        if Instant::now() >= deadline {
            let text = format!(
                "without {name:?}, {healthy} of {voters} voters would be healthy, which is no majority. Add or repair a \
                 server first. Nothing was changed"
            );
            return Err(state::Error::failed(text).into());
        }
        sleep(HEALTH_INTERVAL).await;
    }
}

async fn remove_vote(server: &LocalServer, member: &Member) -> Result<(), Error> {
    let servers = server.servers_report().await?.servers;
    let Some(own) = servers.iter().find(|peer| member.is_called(&peer.id)) else { return Ok(()) };
    if own.voter {
        require_majority_without(server, own, &member.name).await?;
    }

    if own.leader {
        // The route repeats the call at the next leader.
        server.transfer_leadership(None).await?;
        return Err(Error::NoLeader);
    }

    match server.remove_peer(&own.id).await {
        // Autopilot or `remove-peer` came first.
        Err(server::Error::Refused(_)) if !is_in_raft(server, std::slice::from_ref(member)) => Ok(()),
        removed => Ok(removed?),
    }
}
