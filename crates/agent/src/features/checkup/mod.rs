//! Collects the facts for `doctor`. The agent that is asked calls every server itself, so no leader is needed.
//!
//! Invariants: all servers are called at once, and each call has a time limit. Client agents are never called: they
//! report their findings by gossip (`rounds.rs`). A server checks the caller's token before it tells its facts.
//!
//! Not here: the rules (`doctor`).

mod own;
mod ready;
mod rounds;
mod servers;

use std::sync::Arc;
use std::time::Duration;

use acl::{Authorizer, Need, Resource, Secret};
use cluster::serve::Call;
use cluster::{Cluster, Error, MethodSpec};
use doctor::facts::{Client, Facts};
use doctor::{Exclusion, Report};
use gossip::serf::consul;
use gossip::serf::identity::{Identity, Side};
use gossip::serf::member::{Member, MemberStatus};
use state::Level;
use state::member::Refusal;
use wire::rpc::Empty;

pub(crate) use self::own::{EXAMINE, OwnCertificates, answer_examine};
pub(crate) use self::rounds::Confirmed;
pub(crate) use self::servers::{CLOCK, answer_clock};
use crate::Agent;

/// Asks a server of another datacenter for its report.
pub(crate) const DOCTOR: MethodSpec = MethodSpec::read("Operator.Doctor", Level::REPAIR)
    .only_in_curule("doctor")
    .on_any_server()
    .exempt()
    .never_relayed();

/// A client agent's gossip tag with the codes of its findings, separated by commas.
const FINDINGS_TAG: &str = "curule_findings";
/// How long a server may take to resolve the caller's token, before the next one is asked.
const TOKEN_WAIT: Duration = Duration::from_secs(2);
const TOKEN_ATTEMPTS: usize = 3;

/// How much one examination does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Depth {
    /// A client agent's regular round: its own facts, and the clock of one server.
    OneServer,
    /// A server's regular round: its own facts, and the clocks of all servers.
    AllServers,
    /// For an operator: new connections, the facts of all servers, and calls to other datacenters.
    Full,
}

impl Agent {
    /// Examines this datacenter. With `agent:read` but without `operator:read`, the report has only what this agent
    /// sees by itself. The recovery token has that permission, and works while no server does.
    pub async fn doctor(&self, token: &Secret) -> Result<Report, Error> {
        // No server would resolve the token, and each failed request tells as much.
        if let Some(report) = self.exclusion_report() {
            return Ok(report);
        }

        let may = self.resolve_promptly(token).await?;
        if !may.allows(Need::read(Resource::Agent(&self.settings().node_name))) {
            may.require(Need::read(Resource::Operator)).map_err(state::Error::from)?;
        }
        Ok(self.examine(Depth::Full, &may).await)
    }

    /// The same with [`Agent::owners_rights`].
    pub async fn doctor_for_owner(&self, rights: &Arc<dyn Authorizer>) -> Report {
        self.examine(Depth::Full, rights).await
    }

    /// Asks a server of another datacenter to examine it.
    pub async fn doctor_in(datacenter: &Cluster, may: &Arc<dyn Authorizer>) -> Result<Report, Error> {
        datacenter.ask(&DOCTOR, &Empty {}, may).await
    }

    /// A hung server would otherwise hold the request until gossip notices it, which may be never.
    async fn resolve_promptly(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        for _ in 0..TOKEN_ATTEMPTS {
            let asked = self.cluster().servers().and_then(|servers| Some((servers, servers.pick()?)));
            match tokio::time::timeout(TOKEN_WAIT, self.authorizer(token)).await {
                // Its state may just lack the token.
                Ok(Err(_)) if self.cluster().server().is_some_and(|server| !server.has_caught_up()) => break,
                Ok(resolved) => return resolved,
                Err(_) => {}
            }
            if let Some((servers, address)) = asked {
                servers.failed(address);
            }
        }
        Err(Error::Other(
            "no server has resolved the token in time; use the agent's recovery token (acl.tokens.agent_recovery)"
                .to_owned(),
        ))
    }

    /// To a host that is expelled or left out, the whole cluster seems to be down. The remedies for that would be wrong.
    fn exclusion_report(&self) -> Option<Report> {
        let exclusion = match self.exclusion()? {
            Refusal::LeftOut(_) => Exclusion::LeftOut,
            Refusal::ExpelledWithWrites => Exclusion::ExpelledWithWrites,
            _ => Exclusion::Expelled,
        };
        Some(doctor::excluded(&self.settings().datacenter, &self.settings().node_name, exclusion))
    }

    async fn examine(&self, depth: Depth, may: &Arc<dyn Authorizer>) -> Report {
        if let Some(report) = self.exclusion_report() {
            return report;
        }

        let members = self.lan_view().unwrap_or_default();
        let (own, mut servers) = tokio::join!(self.own_facts(depth, &**may), self.call_servers(&members, depth, may));
        let settings = self.settings();
        let mut facts =
            Facts { datacenter: settings.datacenter.clone(), node: settings.node_name.clone(), ..Facts::default() };
        match self.cluster().server() {
            Some(server) => servers::add_own(&mut servers, server, own),
            None => facts.client = Some(own),
        }
        facts.servers = servers;
        self.add_clients(&mut facts, &members, &**may);
        doctor::examine(&facts)
    }

    fn add_clients(&self, facts: &mut Facts, members: &[Member], may: &dyn Authorizer) {
        let is_client = |member: &&Member| member.tag("role") == "node" && consul::any_server(member).is_none();
        for member in members.iter().filter(is_client).filter(|member| member.status == MemberStatus::Alive) {
            if let Side::Of(history) = Identity::read(&member.tags).side {
                *facts.agents_by_history.entry(format!("{history:016x}")).or_default() += 1;
            }
        }

        for member in members.iter().filter(is_client).filter(|member| member.name != self.settings().node_name) {
            let (has_failed, codes) = (member.status == MemberStatus::Failed, member.tag(FINDINGS_TAG));
            let is_alive = member.status == MemberStatus::Alive;
            facts.older_clients += usize::from(is_alive && level_of(member) < Level::REPAIR);
            if has_failed || (is_alive && !codes.is_empty()) {
                facts.clients.push(Client {
                    name: may.allows(Need::read(Resource::Node(&member.name))).then(|| member.name.clone()),
                    has_failed,
                    codes: codes.split_terminator(',').map(str::to_owned).collect(),
                });
            }
        }
    }
}

/// Zero for Consul, and for the releases that have no tag for it.
fn level_of(member: &Member) -> Level {
    Level(member.tag(consul::CURULE_LEVEL_TAG).parse().unwrap_or(0))
}

pub(crate) async fn answer_doctor(agent: Agent, call: Call) -> Result<Report, Error> {
    call.may.require(Need::read(Resource::Operator)).map_err(state::Error::from)?;
    Ok(agent.examine(Depth::Full, &call.may).await)
}
