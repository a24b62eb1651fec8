//! `/v1/operator`: raft configuration, autopilot, usage and the gossip keyring.

mod discard_history;
mod keyring;

use std::collections::BTreeMap;

use acl::{Access, Need, Resource};
use agent::Agent;
use cluster::MirrorList;
use cluster::features::raft::{RaftConfiguration, Transferred};
use cluster::serve::Methods;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use server::ReadMode;
use server::leader::{CuruleReport, ServerReport};
use state::autopilot::{AutopilotGet, AutopilotSetConfigRequest, Config};
use state::catalog::NodesQuery;
use state::usage::{OperatorUsage, ServiceUsage};
use state::{Command, Index, Outcome};
use wire::duration::GoDuration;
use wire::http_api::NO_UTILIZATION;
use wire::time::GoTime;

use crate::Api;
use crate::http::{
    BodyMeta, Caller, Facts, Failure, Guard, Reply, Request, Route, decode, failed, read_options, set_meta,
};

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    vec![
        keyring::route(),
        discard_history::route(),
        Route {
            pattern: "/v1/operator/raft/configuration",
            methods: &["GET"],
            guard: Guard::Executed,
            facts: Facts::PLAIN.ignoring_tenancy(),
            handler: |api, req, caller| Box::pin(raft_configuration(api, req, caller)),
        },
        Route {
            pattern: "/v1/operator/raft/peer",
            methods: &["DELETE"],
            guard: Guard::Handler("operator:write, checked after parsing"),
            facts: Facts::PLAIN.ignoring_tenancy(),
            handler: |api, req, caller| Box::pin(remove_peer(api, req, caller)),
        },
        Route {
            pattern: "/v1/operator/raft/transfer-leader",
            methods: &["POST"],
            guard: Guard::Executed,
            facts: Facts::PLAIN.ignoring_namespace(),
            handler: |api, req, caller| Box::pin(transfer_leader(api, req, caller)),
        },
        Route {
            pattern: "/v1/operator/autopilot/configuration",
            methods: &["GET", "PUT"],
            guard: Guard::Executed,
            facts: Facts::PLAIN.ignoring_tenancy(),
            handler: |api, req, caller| Box::pin(autopilot_configuration(api, req, caller)),
        },
        Route {
            pattern: "/v1/operator/autopilot/health",
            methods: &["GET"],
            guard: Guard::Executed,
            facts: Facts::PLAIN.ignoring_tenancy(),
            handler: |api, req, caller| Box::pin(autopilot_health(api, req, caller)),
        },
        Route {
            pattern: "/v1/operator/autopilot/state",
            methods: &["GET"],
            guard: Guard::Executed,
            facts: Facts::PLAIN.ignoring_tenancy(),
            handler: |api, req, caller| Box::pin(autopilot_state(api, req, caller)),
        },
        Route {
            pattern: "/v1/operator/backups",
            methods: &["GET"],
            guard: Guard::Executed,
            facts: Facts::PLAIN,
            handler: |api, _req, caller| Box::pin(backups(api, caller)),
        },
        Route {
            pattern: "/v1/operator/doctor",
            methods: &["GET"],
            guard: Guard::Bearer("the handler resolves it with a time limit, because servers may hang"),
            facts: Facts::PLAIN.for_monitoring().for_owner(),
            handler: |api, req, caller| Box::pin(doctor(api, req, caller)),
        },
        Route {
            pattern: "/v1/operator/kv-mirrors",
            methods: &["GET"],
            guard: Guard::Executed,
            facts: Facts::PLAIN,
            handler: |api, _req, caller| Box::pin(kv_mirrors(api, caller)),
        },
        Route {
            pattern: "/v1/operator/usage",
            methods: &["GET"],
            guard: Guard::Executed,
            facts: Facts::AGENT.showing_mode().with_error_meta(),
            handler: |api, req, caller| Box::pin(usage(api, req, caller)),
        },
        Route {
            pattern: "/v1/operator/utilization",
            methods: &["GET"],
            guard: Guard::Open("it only says that the report needs Consul Enterprise"),
            facts: Facts::PLAIN,
            handler: |_api, _req, _asker| Box::pin(async { Err(Failure::not_found(NO_UTILIZATION)) }),
        },
        Route {
            pattern: "/v1/internal/rpc/methods",
            methods: &["GET"],
            guard: Guard::Operator(Access::Read),
            facts: Facts::AGENT,
            handler: |api, _req, _asker| Box::pin(rpc_methods(api)),
        },
    ]
}

/// The RPC methods that servers of this version answer.
async fn rpc_methods(api: &Api) -> Result<Reply, Failure> {
    Ok(Reply::json(&Methods::new(api.agent.rpc_methods()).names()))
}

async fn raft_configuration(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let is_stale = options.read.mode == ReadMode::Stale;
    let mut servers = match caller.cluster(api).server().filter(|_| is_stale) {
        Some(server) => {
            caller.may.require(Need::read(Resource::Operator))?;
            server.raft_configuration()
        }
        None if is_stale => caller.cluster(api).stale_raft_configuration(&caller.may).await?,
        None => caller.cluster(api).raft_configuration(&caller.may).await?,
    };
    if caller.elsewhere.is_none() {
        let names = api.agent.server_names();
        // Compat: Consul's placeholder name for a server that is not in the gossip pool.
        for server in &mut servers {
            server.node = names.get(&server.id).cloned().unwrap_or_else(|| "(unknown)".to_owned());
        }
    }
    Ok(Reply::json(&RaftConfiguration { servers, index: 0 }))
}

async fn remove_peer(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let id = match (req.param("id"), req.param("address")) {
        (None, None) => {
            return Err(Failure::bad_request(
                "Must specify either ?id with the server's ID or ?address with IP:port of peer to remove",
            ));
        }
        (Some(_), Some(_)) => return Err(Failure::bad_request("Must specify only one of ?id or ?address")),
        (Some(id), None) => Ok(id.to_owned()),
        (None, Some(address)) => Err(address.to_owned()),
    };
    caller.may.require(Need::write(Resource::Operator))?;
    let servers = caller.cluster(api).raft_configuration(&caller.may).await?;
    let found = servers.iter().find(|server| match &id {
        Ok(id) => server.id == *id,
        Err(address) => server.address == *address,
    });
    let Some(server) = found else {
        let asked = match &id {
            Ok(id) => format!("id {id:?}"),
            Err(address) => format!("address {address:?}"),
        };
        return Err(Failure::internal(format!("{asked} was not found in the Raft configuration")));
    };
    caller.cluster(api).remove_server(server.id.clone(), &caller.may).await?;
    Ok(Reply::empty())
}

async fn transfer_leader(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    caller.cluster(api).transfer_leadership(req.filled("id"), &caller.may).await?;
    Ok(Reply::json(&Transferred { success: true }))
}

async fn autopilot_configuration(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    if req.method == http::Method::PUT {
        return set_autopilot(api, req, caller).await;
    }
    let options = read_options(api, req)?;
    let found = caller.cluster(api).read(&AutopilotGet {}, &options.read, &caller.may).await?;
    Ok(Reply::json(&found.answer.unwrap_or_default()))
}

/// `api.AutopilotConfiguration` as a client sends it: omitted fields get their defaults.
#[derive(Debug, Deserialize)]
#[serde(default, rename = "api.AutopilotConfiguration", rename_all = "PascalCase")]
struct ApiAutopilotConfig {
    cleanup_dead_servers: bool,
    #[serde(deserialize_with = "readable")]
    last_contact_threshold: GoDuration,
    max_trailing_logs: u64,
    min_quorum: u64,
    #[serde(deserialize_with = "readable")]
    server_stabilization_time: GoDuration,
    redundancy_zone_tag: String,
    disable_upgrade_migration: bool,
    upgrade_version_tag: String,
    create_index: u64,
    modify_index: u64,
}

/// `api.ReadableDuration`: must be a string or a number. Other duration fields treat other types as zero.
fn readable<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<GoDuration, D::Error> {
    let value = serde_json::Value::deserialize(deserializer)?;
    if !value.is_string() && !value.is_number() {
        let text = format!("strconv.ParseFloat: parsing {:?}: invalid syntax", value.to_string());
        return Err(serde::de::Error::custom(text));
    }
    GoDuration::deserialize(value).map_err(serde::de::Error::custom)
}

impl Default for ApiAutopilotConfig {
    fn default() -> Self {
        let config = Config::default();
        ApiAutopilotConfig {
            cleanup_dead_servers: config.cleanup_dead_servers,
            last_contact_threshold: config.last_contact_threshold,
            max_trailing_logs: config.max_trailing_logs,
            min_quorum: config.min_quorum,
            server_stabilization_time: config.server_stabilization_time,
            redundancy_zone_tag: String::new(),
            disable_upgrade_migration: false,
            upgrade_version_tag: String::new(),
            create_index: 0,
            modify_index: 0,
        }
    }
}

async fn set_autopilot(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let body = decode::whole(req).await?;
    let sent: ApiAutopilotConfig = decode::strict(&body)
        .map_err(|error| Failure::bad_request(format!("Error parsing autopilot config: {error}")))?;
    let mut config = Config {
        cleanup_dead_servers: sent.cleanup_dead_servers,
        last_contact_threshold: sent.last_contact_threshold,
        max_trailing_logs: sent.max_trailing_logs,
        min_quorum: sent.min_quorum,
        server_stabilization_time: sent.server_stabilization_time,
        redundancy_zone_tag: sent.redundancy_zone_tag,
        disable_upgrade_migration: sent.disable_upgrade_migration,
        upgrade_version_tag: sent.upgrade_version_tag,
        create_index: Index(0),
        modify_index: Index(0),
    };
    let cas = req.param("cas").map(str::to_owned);
    if let Some(text) = &cas {
        let index = go::parse_decimal(text)
            .map_err(|error| Failure::bad_request(format!("Error parsing cas value: {error}")))?;
        config.modify_index = Index(index);
    }
    let request = AutopilotSetConfigRequest { datacenter: api.settings.datacenter.clone(), config, cas: cas.is_some() };
    match caller.cluster(api).write(Command::Autopilot(request), &caller.may).await? {
        Outcome::Decided(done) => Ok(Reply::json(&done)),
        _ => Ok(Reply::json(&true)),
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServerHealth {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    address: String,
    serf_status: String,
    version: String,
    leader: bool,
    last_contact: String,
    last_term: u64,
    last_index: u64,
    healthy: bool,
    voter: bool,
    stable_since: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct OperatorHealth {
    healthy: bool,
    failure_tolerance: u64,
    servers: Vec<ServerHealth>,
}

/// The time since the last contact with a server; `""` if there was none.
fn last_contact(server: &ServerReport) -> String {
    server.last_contact.map(|ago| GoDuration(ago).to_string()).unwrap_or_default()
}

fn since_epoch(nanos: i64) -> GoTime {
    GoTime::from_unix(nanos / 1_000_000_000, u32::try_from(nanos % 1_000_000_000).unwrap_or(0))
}

async fn autopilot_health(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    read_options(api, req)?;
    let report = caller.cluster(api).servers_report(&caller.may).await?;
    let servers = report.servers.iter().map(|server| ServerHealth {
        id: server.id.clone(),
        name: server.name.clone(),
        address: server.address.clone(),
        serf_status: server.serf_status.clone(),
        version: server.version.clone(),
        leader: server.leader,
        last_contact: last_contact(server),
        last_term: server.last_term,
        last_index: server.last_index,
        healthy: server.healthy,
        voter: server.voter,
        // Compat: truncated to seconds here; the autopilot state has full precision.
        stable_since: GoTime::from_unix(since_epoch(server.stable_since).unix_seconds(), 0).to_string(),
    });
    let (healthy, failure_tolerance) = (report.healthy, report.failure_tolerance);
    let reply = Reply::json(&OperatorHealth { healthy, failure_tolerance, servers: servers.collect() });
    Ok(if healthy { reply } else { reply.with_status(StatusCode::TOO_MANY_REQUESTS) })
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct StateServer {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    address: String,
    node_status: String,
    version: String,
    last_contact: String,
    last_term: u64,
    last_index: u64,
    healthy: bool,
    stable_since: String,
    read_replica: bool,
    status: &'static str,
    meta: BTreeMap<String, String>,
    node_type: &'static str,
    #[serde(skip_serializing_if = "CuruleReport::is_empty")]
    curule: CuruleReport,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct AutopilotState {
    healthy: bool,
    failure_tolerance: u64,
    optimistic_failure_tolerance: u64,
    servers: BTreeMap<String, StateServer>,
    leader: String,
    voters: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    read_replicas: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    feature_level: Option<state::Level>,
}

async fn autopilot_state(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    read_options(api, req)?;
    let report = caller.cluster(api).servers_report(&caller.may).await?;
    let leader = report.servers.iter().find(|server| server.leader);
    let voters = report.servers.iter().filter(|server| server.voter).map(|server| server.id.clone()).collect();
    let servers = report.servers.iter().map(|server| {
        let kind = if server.voter { "voter" } else { "non-voter" };
        let shown = StateServer {
            id: server.id.clone(),
            name: server.name.clone(),
            address: server.address.clone(),
            node_status: server.serf_status.clone(),
            version: server.version.clone(),
            last_contact: last_contact(server),
            last_term: server.last_term,
            last_index: server.last_index,
            healthy: server.healthy,
            stable_since: since_epoch(server.stable_since).to_string(),
            read_replica: server.read_replica,
            status: if server.leader { "leader" } else { kind },
            meta: server.meta.clone(),
            node_type: if server.read_replica { "read-replica" } else { kind },
            curule: server.curule.clone(),
        };
        (server.id.clone(), shown)
    });
    Ok(Reply::json(&AutopilotState {
        healthy: report.healthy,
        failure_tolerance: report.failure_tolerance,
        optimistic_failure_tolerance: report.failure_tolerance,
        servers: servers.collect(),
        leader: leader.map(|server| server.id.clone()).unwrap_or_default(),
        voters,
        read_replicas: report
            .servers
            .iter()
            .filter(|server| server.read_replica)
            .map(|server| server.id.clone())
            .collect(),
        feature_level: report.level,
    }))
}

/// The status is 200 whatever the report says. A Curule extension.
async fn doctor(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let report = match &caller.elsewhere {
        Some(datacenter) => Agent::doctor_in(datacenter, &caller.may).await?,
        None if crate::http::owners_rights(api, req).is_some() => api.agent.doctor_for_owner(&caller.may).await,
        None => api.agent.doctor(&caller.may.secret().cloned().unwrap_or_default()).await?,
    };
    Ok(Reply::json(&report))
}

/// The status of the leader's scheduled backups. A Curule extension.
async fn backups(api: &Api, caller: &Caller) -> Result<Reply, Failure> {
    Ok(Reply::json(&caller.cluster(api).run(&cluster::features::backups::BackupList {}, &caller.may).await?))
}

/// The status of key replication from other datacenters. A Curule extension.
async fn kv_mirrors(api: &Api, caller: &Caller) -> Result<Reply, Failure> {
    Ok(Reply::json(&caller.cluster(api).run(&MirrorList {}, &caller.may).await?))
}

/// `structs.Usage`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Usage {
    usage: BTreeMap<String, ServiceUsage>,
    #[serde(flatten)]
    meta: BodyMeta,
}

async fn usage(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    // Compat: the datacenter is ignored.
    let options = read_options(api, req)?;
    let found = caller.cluster(api).read(&OperatorUsage(NodesQuery::default()), &options.read, &caller.may).await;
    let found = found.map_err(|error| failed(req, error.into()))?;
    let mut usage = BTreeMap::from([(api.settings.datacenter.clone(), found.answer)]);
    if req.has("global") {
        for datacenter in api.agent.datacenters().await?.into_iter().filter(|name| *name != api.settings.datacenter) {
            let there = api.resolve_for(&datacenter, &caller.token);
            let found = there.cluster(api).read(&OperatorUsage(NodesQuery::default()), &options.read, &there.may).await;
            usage.insert(datacenter, found.map_err(|error| failed(req, error.into()))?.answer);
        }
    }
    let mut reply = Reply::json(&Usage { usage, meta: BodyMeta::new(&found.meta) });
    set_meta(&mut reply.headers, &found.meta, true);
    Ok(reply)
}
