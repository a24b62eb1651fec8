//! The facts for `doctor` that come from this crate: calls to single servers, the agent's tokens, and the leader's tasks.
//!
//! Invariants: nothing here writes, or waits for longer than [`WAIT`]. The callers of [`Prober`] set its time limit.
//!
//! Not here: the rules (`doctor`), and putting the facts together (`agent::features::checkup`).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::{Authorizer, Need, Resource, Secret};
use ca::Certificate;
use doctor::Unchecked;
use doctor::facts::{self, Datacenter, Follower, Gateways, LeaderFacts};
use futures_util::future::{BoxFuture, join_all};
use replica::leader::Report;
use serde::de::DeserializeOwned;
use server::wall_clock;
use state::acl::Resolved;
use state::config_entry::{Body, ConfigEntryList};
use state::federation_state::server_gateways;
use state::health::HealthFilter;
use state::member::Obstacle;
use state::{Query as _, ReadSet, State};
use tokio::time::timeout;
use wire::rpc::Empty;

use crate::features::member::left_out;
use crate::route::handle::anonymous;
use crate::rpc::{self, Remote, RpcClient};
use crate::tokens::lookup::fetch_token;
use crate::tokens::remote::expanded_token;
use crate::{Cluster, Error, Features, MethodSpec};

/// How long one fact may take. Enough for a connection with TLS around the world.
const WAIT: Duration = Duration::from_millis(2500);
const NO_ANSWER: &str = "there was no answer in time";

/// Calls one server of this datacenter, without retries and without a leader.
pub struct Prober(RpcClient);

impl Prober {
    pub async fn ask<R: DeserializeOwned>(
        &self,
        address: SocketAddr,
        spec: &MethodSpec,
        may: &Arc<dyn Authorizer>,
    ) -> Result<R, Error> {
        Remote::new(self.0.clone(), address, Arc::clone(may)).ask(spec, &Empty {}).await
    }

    /// The address of the leader that a server names, or an empty one. Every version answers this.
    pub async fn leader_named_by(&self, address: SocketAddr) -> Result<String, Error> {
        self.ask(address, &rpc::LEADER, &anonymous()).await
    }
}

impl Cluster {
    /// A prober that uses the agent's connections.
    #[must_use]
    pub fn prober(&self) -> Prober {
        Prober(self.client.clone())
    }

    /// A prober with its own connections. Open ones would hide an expired certificate or a new rule of a firewall.
    #[must_use]
    pub fn connecting_prober(&self) -> Prober {
        // A separate pool would send its calls to the mesh gateways.
        if self.client.pool.gateways().is_some() {
            return self.prober();
        }
        Prober(self.client.of_datacenter(self.datacenter()))
    }

    /// Looks up one of the agent's own tokens, which must be allowed to write `node`. Caches and `acl.down_policy`
    /// play no part. The error says why nothing is known.
    pub async fn examine_token(&self, token: &Secret, node: Option<&str>) -> Result<facts::Token, String> {
        let lookup = async {
            let (answer, default) = match (self.tokens(), self.answering_server()) {
                (Some(tokens), _) => {
                    (fetch_token(&self.route.clone().admitted(), token).await?, tokens.default_policy())
                }
                (_, Some(server)) if server.has_caught_up() => {
                    (expanded_token(server, token).await?, server.config().acls.unwrap_or_default())
                }
                _ => return Err(Error::other("this server lacks the data")),
            };
            let stored = answer.token.clone();
            let resolved = Resolved::told(answer, self.datacenter(), wall_clock()).map_err(state::Error::from)?;
            let lacking = node.filter(|node| !resolved.authorizer(default).allows(Need::write(Resource::Node(node))));
            Ok(facts::Token {
                lacks: lacking.map(|node| format!("node:write on {node:?}")).unwrap_or_default(),
                created: stored.as_ref().map_or(0, |token| token.create_time.unix_seconds()),
                expires: stored.and_then(|token| token.expires()).map(|end| end.unix_seconds()),
                ..facts::Token::default()
            })
        };
        match timeout(WAIT, Box::pin(lookup)).await.map_err(|_| NO_ANSWER)? {
            Err(Error::Refused(state::Error::Denied(denied))) if denied.is_unknown_token() => {
                Ok(facts::Token { is_rejected: true, ..facts::Token::default() })
            }
            result => result.map_err(|error| error.to_string()),
        }
    }
}

impl Features {
    /// Names are left out if `may` cannot read them. Unless `calls_out`, only gossip judges other datacenters.
    #[inline(never)]
    pub fn leader_facts<'a>(
        &'a self,
        may: &'a dyn Authorizer,
        calls_out: bool,
    ) -> BoxFuture<'a, (LeaderFacts, Option<Unchecked>)> {
        Box::pin(async move {
            let datacenters =
                self.server.datacenters().names().into_iter().map(|name| self.datacenter_facts(name, calls_out));
            let (servers, datacenters) = tokio::join!(self.server_facts(), join_all(datacenters));
            let unchecked = servers.as_ref().err().map(|reason| Unchecked {
                subject: "the logs and states of the followers".to_owned(),
                reason: reason.clone(),
                ..Unchecked::default()
            });
            let (state, mut replications) = (self.server.state(), self.replicator.status.facts());
            replications.extend(self.mirrors.mirror_facts());
            let (followers, refused_servers) = servers.unwrap_or_default();
            let facts = LeaderFacts {
                level: state.level().0,
                followers,
                refused_servers,
                certificates: stored_certificates(&state, may),
                backups: self.backups.backup_facts(),
                replications,
                datacenters,
                peerings: self.peerings.peering_facts(&state, may.allows(Need::read(Resource::Peering))),
                gateways: self.gateway_facts(&state),
                unattended_checks: self.external.unattended_checks(may).await,
                unsynced_agents: self.unsynced.unsynced_agents(may),
                members: member_facts(self, &state, may),
            };
            (facts, unchecked)
        })
    }

    /// The followers, and why other servers are not added.
    async fn server_facts(&self) -> Result<(Vec<Follower>, BTreeMap<String, String>), String> {
        let report = timeout(WAIT, self.server.servers_report()).await.map_err(|_| NO_ANSWER)?;
        let Report { servers, refused, .. } = report.map_err(|error| error.to_string())?;
        let last_index = servers.iter().map(|server| server.last_index).max().unwrap_or(0);
        let followers = servers.into_iter().map(|server| Follower {
            id: server.id,
            is_unhealthy: !server.healthy && !server.leader,
            entries_behind: last_index - server.last_index,
            differences: server.curule.state_digest.map(|compared| compared.differences).unwrap_or_default(),
        });
        Ok((followers.collect(), refused))
    }

    async fn datacenter_facts(&self, name: String, calls_out: bool) -> Datacenter {
        let known = self.server.datacenters().get(&name);
        let error = if known.is_some_and(|it| it.servers.with(|all| all.iter().all(|server| !server.is_alive))) {
            "none of its servers is alive in the WAN pool".to_owned()
        } else if calls_out {
            match timeout(WAIT, self.server.in_datacenter(&name).prompt().ask_public::<String>(&rpc::LEADER)).await {
                Ok(Ok(leader)) if leader.is_empty() => "it has no leader".to_owned(),
                Ok(Ok(_)) => String::new(),
                Ok(Err(error)) => error.to_string(),
                Err(_) => NO_ANSWER.to_owned(),
            }
        } else {
            String::new()
        };
        Datacenter { name, error }
    }

    fn gateway_facts(&self, state: &State) -> Gateways {
        let seen = &mut ReadSet::default();
        let gateways = state.mesh_gateways(seen);
        let has_peers = state.peerings(seen).any(|peering| peering.is_active());
        Gateways {
            registered: gateways.len(),
            healthy: gateways.iter().filter(|gateway| gateway.passes(HealthFilter::NotCritical, &[])).count(),
            for_servers: server_gateways(&gateways, false).len(),
            carry_federation: self.server.gateways().is_some(),
            carry_peerings: has_peers && state.peers_through_gateways(seen),
        }
    }
}

fn member_facts(features: &Features, state: &State, may: &dyn Authorizer) -> facts::Members {
    const NAMES_MAX: usize = 10;
    let now = wall_clock().unix_seconds();
    let overdue: Vec<_> = state.members().filter(|member| state.status_of(member, now).renewal_overdue).collect();
    let readable = overdue.iter().filter(|member| may.allows(Need::read(Resource::Node(&member.name))));
    let clients = || state.members().filter(|member| !member.is_server);
    let is_replaced = |id: &str| state.members().any(|member| member.node_id == id);
    let expelled = state.expelled_members().filter(|member| member.is_server && !is_replaced(&member.node_id));

    let mut refused_joins = features.joins.refused_lately();
    for hidden in refused_joins.iter_mut().filter(|it| !may.allows(Need::read(Resource::Node(&it.node)))) {
        hidden.node.clear();
        hidden.reason.clear();
    }
    let stalled = state.groups_stalled(now).into_iter().map(|(invitation, obstacle)| facts::StalledGroup {
        group: invitation.terms.group.clone(),
        invitation: invitation.id.clone(),
        is_used_up: obstacle == Obstacle::UsedUp,
    });

    facts::Members {
        refused_joins,
        stalled_groups: stalled.collect(),
        servers: state.members().filter(|member| member.is_server).count(),
        expelled_servers: expelled.map(|member| member.node_id.clone()).collect(),
        left_out_servers: left_out(&features.server, state).into_iter().map(|member| member.name.clone()).collect(),
        lasting_clients: clients().filter(|member| member.group.is_empty()).count(),
        running_clients: clients().filter(|member| state.is_running(member)).count(),
        overdue: overdue.len(),
        overdue_names: readable.take(NAMES_MAX).map(|member| member.name.clone()).collect(),
        ending_groups: state.groups_ending(now).into_iter().collect(),
    }
}

/// The mesh's root and signing certificate, and those of API gateways.
fn stored_certificates(state: &State, may: &dyn Authorizer) -> Vec<facts::Certificate> {
    let mut found = Vec::new();
    let mut add = |name: String, certificate: Option<Certificate>, is_of_mesh| {
        let Some(Certificate { not_before, not_after, .. }) = certificate else { return };
        found.push(facts::Certificate { name, not_before, not_after, is_of_mesh });
    };
    if let Some(active) = state.ca().active_root() {
        let root = Certificate::from_pem(&active.root_cert).ok();
        let signer = active.signer().ok().filter(|signer| Some(signer) != root.as_ref());
        add("the mesh's root certificate".to_owned(), root, true);
        add("the mesh's intermediate certificate".to_owned(), signer, true);
    }
    let entries = ConfigEntryList { kind: "inline-certificate".to_owned() }.run(state, &mut ReadSet::default());
    for entry in entries.map(|entries| entries.answer).unwrap_or_default() {
        let Body::InlineCertificate(inline) = &entry.body else { continue };
        let name = if may.allows(Need::read(Resource::Mesh)) {
            format!("the inline-certificate {:?}", inline.name)
        } else {
            "an inline-certificate".to_owned()
        };
        add(name, Certificate::from_pem(&inline.certificate).ok(), false);
    }
    found
}
