//! Calls the servers that gossip knows, for their leader, their clock and their own facts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer, Need, Resource};
use cluster::serve::Call;
use cluster::serve::checkup::Prober;
use cluster::{Error, LocalServer, MethodSpec, Servers};
use doctor::facts::{AgentFacts, Answer, Clock, Contact, Gossip, Server};
use futures_util::future::join_all;
use gossip::serf::consul;
use gossip::serf::member::{Member, MemberStatus};
use serde::{Deserialize, Serialize};
use server::wall_clock;
use state::Level;
use tokio::time::{Instant, timeout};

use super::{Depth, EXAMINE, level_of};
use crate::Agent;
use crate::pool::server_versions::runs_consul;

/// Asks one server for its time.
pub(crate) const CLOCK: MethodSpec = MethodSpec::read("Status.Clock", Level::REPAIR)
    .sent_to_older_servers()
    .on_any_server()
    .exempt()
    .without_token()
    .never_audited()
    .never_relayed();

/// For the connection and the first call.
pub(super) const CONTACT_WAIT: Duration = Duration::from_secs(3);
const CLOCK_WAIT: Duration = Duration::from_secs(2);
/// Longer than the server itself waits for any of its facts.
const FACTS_WAIT: Duration = Duration::from_secs(4);
/// Far more than a datacenter has. Further ones are listed as unchecked.
const CALLED_MAX: usize = 64;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Time {
    /// The node ID of the server that has answered.
    server: String,
    unix_millis: i64,
}

pub(crate) async fn answer_clock(_agent: Agent, call: Call) -> Result<Time, Error> {
    Ok(Time { server: call.server().node_id().to_owned(), unix_millis: unix_millis() })
}

fn unix_millis() -> i64 {
    let now = wall_clock();
    now.unix_seconds() * 1000 + i64::from(now.subsec_nanos() / 1_000_000)
}

impl Agent {
    /// The server in this process is listed, but not called.
    pub(super) async fn call_servers(
        &self,
        members: &[Member],
        depth: Depth,
        may: &Arc<dyn Authorizer>,
    ) -> Vec<Server> {
        let cluster = self.cluster();
        let prober = &if depth == Depth::Full { cluster.connecting_prober() } else { cluster.prober() };
        let in_use = cluster.servers().and_then(Servers::pick);
        let is_operator = may.allows(Need::read(Resource::Operator));
        let mut known: Vec<_> = members.iter().filter_map(|it| Some((it, consul::any_server(it)?))).collect();
        known.retain(|(member, _)| !self.has_left_behind(member));
        known.sort_by_key(|(member, _)| member.status != MemberStatus::Alive);
        let calls = known.iter().enumerate().map(|(at, (member, tags))| async move {
            let mut server = described(member, tags);
            let is_own = server.id == self.settings().node_id;
            if !is_own && !is_operator && !may.allows(Need::read(Resource::Node(&server.name))) {
                server.name.clone_from(&server.address);
            }
            let is_current = level_of(member) >= Level::REPAIR;
            let is_wanted = match depth {
                Depth::OneServer => is_current && in_use == Some(tags.address),
                Depth::AllServers => is_current,
                Depth::Full => true,
            };
            let token = match depth {
                _ if !is_current => Err(format!("it runs {}", server.version)),
                Depth::Full if is_operator => Ok(may),
                Depth::Full => Err("the token lacks operator:read".to_owned()),
                Depth::OneServer | Depth::AllServers => Err("it checks them itself".to_owned()),
            };
            if is_wanted && !is_own && server.gossip != Gossip::Left && at < CALLED_MAX {
                let answer = Box::pin(call(prober, tags.address, &tags.id, is_current, token)).await;
                server.contact = answer.map_or_else(Contact::Failed, |answer| Contact::Answered(Box::new(answer)));
            }
            server
        });
        let calls: Vec<_> = calls.collect();
        let mut servers = join_all(calls).await;
        call_moved(prober, &mut servers, may).await;
        servers
    }
}

/// Gossip may have a server's old address for a minute after a move. Raft's configuration has the new one.
async fn call_moved(prober: &Prober, servers: &mut [Server], may: &Arc<dyn Authorizer>) {
    let peers: Vec<_> = servers.iter().filter_map(Server::facts).flat_map(|facts| facts.peers.clone()).collect();
    let peers = &peers;

    let silent = servers.iter_mut().filter(|server| matches!(server.contact, Contact::Failed(_)));
    let calls = silent.filter(|server| Level(server.level) >= Level::REPAIR).map(|server| async move {
        let moved =
            peers.iter().find(|peer| peer.id.eq_ignore_ascii_case(&server.id) && peer.address != server.address)?;
        let answer = Box::pin(call(prober, moved.address.parse().ok()?, &server.id, true, Ok(may))).await.ok()?;

        answer.id.as_ref().filter(|id| id.eq_ignore_ascii_case(&server.id))?;
        server.moved_to = Some(moved.address.clone());
        server.contact = Contact::Answered(Box::new(answer));
        Some(())
    });
    let calls: Vec<_> = calls.collect();
    join_all(calls).await;
}

/// Fills in the server in this process.
pub(super) fn add_own(servers: &mut Vec<Server>, server: &LocalServer, facts: AgentFacts) {
    let leader = server.leader_address().unwrap_or_default();
    let answer = Answer { id: None, leader, clock: Some(Clock::default()), facts: Ok(facts) };
    let contact = Contact::Answered(Box::new(answer));
    let server::Config { node_id, node_name, address, .. } = server.config();
    match servers.iter_mut().find(|known| known.id == *node_id) {
        Some(known) => known.contact = contact,
        // Gossip has not started yet.
        None => {
            let (id, name, address) = (node_id.clone(), node_name.clone(), address.clone());
            servers.push(Server { id, name, address, contact, ..Server::default() });
        }
    }
}

fn described(member: &Member, tags: &consul::Server) -> Server {
    let first_part = |tag, end| member.tag(tag).split(end).next().unwrap_or_default();
    Server {
        id: tags.id.clone(),
        name: member.name.clone(),
        address: tags.address.to_string(),
        moved_to: None,
        gossip: match member.status {
            MemberStatus::Alive => Gossip::Alive,
            MemberStatus::Failed => Gossip::Failed,
            MemberStatus::None | MemberStatus::Leaving | MemberStatus::Left => Gossip::Left,
        },
        version: match first_part(consul::CURULE_BUILD_TAG, '+') {
            _ if runs_consul(member) => format!("Consul {}", first_part("build", ':')),
            "" => "an early version of Curule".to_owned(),
            version => format!("Curule {version}"),
        },
        level: level_of(member).0,
        expected_servers: usize::try_from(tags.expect).unwrap_or(0),
        is_read_replica: tags.read_replica,
        contact: Contact::NotCalled,
    }
}

/// Older servers are only asked for their leader. They would forward the other methods to it, or log an error.
async fn call(
    prober: &Prober,
    address: SocketAddr,
    expected_id: &str,
    is_current: bool,
    token: Result<&Arc<dyn Authorizer>, String>,
) -> Result<Answer, String> {
    let leader = within(CONTACT_WAIT, prober.leader_named_by(address)).await?;
    // The connection is open now, so its setup does not count towards the round trip.
    let time = if is_current { within(CLOCK_WAIT, ask_time(prober, address)).await.ok() } else { None };
    let (id, clock) = time.unzip();

    // The address may belong to another cluster now, which must not get the caller's token.
    let is_other = id.as_ref().is_some_and(|id| !id.eq_ignore_ascii_case(expected_id));
    let facts = match token {
        _ if is_other => Err("it is another server".to_owned()),
        Ok(may) => within(FACTS_WAIT, prober.ask(address, &EXAMINE, may)).await,
        Err(reason) => Err(reason),
    };
    Ok(Answer { id, leader, clock, facts })
}

async fn ask_time(prober: &Prober, address: SocketAddr) -> Result<(String, Clock), Error> {
    let no_token: Arc<dyn Authorizer> = Arc::new(AllowAll);
    let (sent_at, began) = (unix_millis(), Instant::now());
    let time: Time = prober.ask(address, &CLOCK, &no_token).await?;
    let error_ms = i64::try_from(began.elapsed().as_millis() / 2).unwrap_or(0);
    Ok((time.server, Clock { ahead_ms: time.unix_millis.saturating_sub(sent_at + error_ms), error_ms }))
}

async fn within<T>(limit: Duration, call: impl Future<Output = Result<T, Error>>) -> Result<T, String> {
    let result = timeout(limit, call).await.map_err(|_| format!("no answer within {}s", limit.as_secs()))?;
    result.map_err(|error| error.to_string())
}
