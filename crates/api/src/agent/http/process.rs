//! Routes for the agent process: version, configuration, reload, leave and maintenance.

use std::collections::{BTreeMap, BTreeSet};

use acl::{Access, Need, Resource};
use local::change::Change;
use local::check::definition::Kind;
use serde::Serialize;
use state::coordinate::Coord;
use wire::duration::GoDuration;

use super::members;
use crate::Api;
use crate::http::{Caller, FILTERED, Facts, Failure, Guard, Reply, Request, Route};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route {
            pattern: "/v1/agent/self",
            methods: &["GET"],
            guard: Guard::Handler("agent:read; a managed cluster shows a part without it"),
            facts: Facts::AGENT.ignoring_tenancy().for_owner(),
            handler: |api, req, caller| Box::pin(about(api, req, caller)),
        },
        Route {
            pattern: "/v1/agent/version",
            methods: &["GET"],
            guard: Guard::Open("the version is public in Consul"),
            facts: Facts::AGENT.ignoring_tenancy(),
            handler: |api, req, caller| Box::pin(version(api, req, caller)),
        },
        Route {
            pattern: "/v1/agent/maintenance",
            methods: &["PUT"],
            guard: Guard::Node(Access::Write),
            facts: Facts::AGENT.ignoring_tenancy().for_owner(),
            handler: |api, req, caller| Box::pin(maintenance(api, req, caller)),
        },
        Route {
            pattern: "/v1/agent/reload",
            methods: &["PUT"],
            guard: Guard::Agent(Access::Write),
            facts: Facts::AGENT.ignoring_tenancy().for_owner(),
            handler: |api, req, caller| Box::pin(reload(api, req, caller)),
        },
        Route {
            pattern: "/v1/agent/leave",
            methods: &["PUT"],
            guard: Guard::Agent(Access::Write),
            facts: Facts::AGENT.ignoring_tenancy().for_owner(),
            handler: |api, req, caller| Box::pin(leave(api, req, caller)),
        },
    ]
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShortConfig<'a> {
    datacenter: &'a str,
    primary_datacenter: &'a str,
    node_name: &'a str,
    #[serde(rename = "NodeID")]
    node_id: &'a str,
    revision: &'a str,
    server: bool,
    version: &'a str,
    build_date: &'a str,
    bind_addr: std::net::IpAddr,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct About<'a> {
    config: ShortConfig<'a>,
    debug_config: serde_json::Value,
    coord: Option<Coord>,
    member: Option<members::Member>,
    stats: BTreeMap<&'static str, BTreeMap<String, String>>,
    meta: BTreeMap<String, String>,
    #[serde(rename = "xDS", skip_serializing_if = "Option::is_none")]
    xds: Option<serde_json::Value>,
}

/// What the programs of a managed cluster's host learn without `agent:read`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Introduction<'a> {
    config: ShortConfig<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<members::Member>,
    #[serde(skip_serializing_if = "Option::is_none")]
    meta: Option<BTreeMap<String, String>>,
    #[serde(rename = "xDS", skip_serializing_if = "Option::is_none")]
    xds: Option<serde_json::Value>,
}

fn short_config(api: &Api) -> ShortConfig<'_> {
    let settings = &api.settings;
    ShortConfig {
        datacenter: &settings.datacenter,
        primary_datacenter: &settings.primary_datacenter,
        node_name: &settings.node_name,
        node_id: &settings.node_id,
        revision: "",
        server: api.cluster.server().is_some(),
        version: &settings.version,
        build_date: &settings.build_date,
        bind_addr: settings.bind_addr,
    }
}

/// Prometheus and `lock` ask for the datacenter and the node's name before anything else.
fn introduction(api: &Api, req: &Request, caller: &Caller) -> Option<Reply> {
    let sees_node = caller.may.allows(Need::read(Resource::Node(&api.settings.node_name)));
    let is_on_loopback = req.remote.is_none_or(|remote| remote.ip().is_loopback());
    if !api.agent.is_managed() || !(sees_node || is_on_loopback) {
        return None;
    }

    let reply = Reply::json(&Introduction {
        config: short_config(api),
        member: members::own(api).filter(|_| sees_node),
        meta: sees_node.then(|| api.agent.node_meta()),
        xds: xds_support(api.settings.grpc_ports),
    });
    Some(reply.with_header(FILTERED, "true"))
}

async fn about(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let settings = &api.settings;
    if let Err(refusal) = Guard::Agent(Access::Read).check(&*caller.may, &settings.node_name) {
        return introduction(api, req, caller).ok_or(refusal);
    }

    Ok(Reply::json(&About {
        config: short_config(api),
        debug_config: (api.hooks.debug_config)(),
        coord: api.agent.own_coordinate(false).await.filter(|_| !settings.disable_coordinates),
        member: members::own(api),
        stats: stats(api).await,
        meta: api.agent.node_meta(),
        xds: xds_support(settings.grpc_ports),
    }))
}

/// Where proxies connect, and which ones are supported; `None` without a gRPC port.
fn xds_support(ports: crate::GrpcPorts) -> Option<serde_json::Value> {
    let shown = |port: Option<u16>| port.map_or(-1, i32::from);
    Some(serde_json::json!({
        "SupportedProxies": {"envoy": xds::ENVOY_RELEASES.map(|release| release.to_string())},
        "Port": ports.preferred()?,
        "Ports": {"Plaintext": shown(ports.plaintext), "TLS": shown(ports.tls)},
    }))
}

async fn stats(api: &Api) -> BTreeMap<&'static str, BTreeMap<String, String>> {
    let owned =
        |figures: BTreeMap<&str, String>| figures.into_iter().map(|(name, figure)| (name.to_owned(), figure)).collect();
    let parts = process_stats(api).into_iter().chain(server_stats(api).await);
    let mut stats: BTreeMap<_, _> = parts.map(|(part, figures)| (part, owned(figures))).collect();
    for (part, wan) in [("serf_lan", false), ("serf_wan", true)] {
        if let Some(figures) = api.agent.pool_stats(wan).await {
            stats.insert(part, figures);
        }
    }
    stats
}

/// The number of datacenters with known servers, this one included.
fn known_datacenters(api: &Api) -> usize {
    /// The status of a member that has left.
    const LEFT: u8 = 3;
    let servers = api.agent.members(true).unwrap_or_default();
    let mut datacenters: BTreeSet<&str> = servers
        .iter()
        .filter(|server| server.status != LEFT)
        .filter_map(|server| server.tags.get("dc"))
        .map(String::as_str)
        .collect();
    datacenters.insert(&api.settings.datacenter);
    datacenters.len()
}

/// The statistics of a server, or of a client agent.
async fn server_stats(api: &Api) -> Vec<(&'static str, BTreeMap<&'static str, String>)> {
    let settings = &api.settings;
    let acl = if settings.acls { "enabled" } else { "disabled" };
    let Some(server) = api.cluster.server() else {
        let known = api.cluster.known_servers().to_string();
        let figures = [("acl", acl.to_owned()), ("known_servers", known), ("server", "false".to_owned())];
        return vec![("consul", BTreeMap::from(figures))];
    };

    let mut raft = server.stats();
    let mut leader = server.leader_address().unwrap_or_default();
    if server.is_cut_off_leader().await {
        raft.is_leader = false;
        raft.role = server::Role::Follower;
        leader.clear();
    }

    // Compat: these can be compared with the indexes of responses, also after a restore.
    let shown = |index: u64| if index == 0 { 0 } else { index + raft.ahead }.to_string();
    let configuration: Vec<String> = server
        .raft_configuration()
        .iter()
        .map(|peer| {
            let suffrage = if peer.voter { "Voter" } else { "Nonvoter" };
            format!("{{Suffrage:{suffrage} ID:{} Address:{}}}", peer.id, peer.address)
        })
        .collect();
    let others = configuration.len().saturating_sub(1).to_string();
    let last_contact = server.last_contact();
    let last_contact = if last_contact.is_zero() { "0".to_owned() } else { GoDuration::from(last_contact).to_string() };
    vec![
        (
            "consul",
            BTreeMap::from([
                ("acl", acl.to_owned()),
                ("bootstrap", settings.bootstrap.to_string()),
                ("known_datacenters", known_datacenters(api).to_string()),
                ("leader", raft.is_leader.to_string()),
                ("leader_addr", leader),
                ("server", "true".to_owned()),
            ]),
        ),
        (
            "raft",
            BTreeMap::from([
                ("applied_index", shown(raft.applied_index)),
                ("commit_index", shown(raft.commit_index)),
                ("fsm_pending", "0".to_owned()),
                ("last_contact", last_contact),
                ("last_log_index", shown(raft.last_log_index)),
                ("last_log_term", raft.last_log_term.to_string()),
                ("last_snapshot_index", shown(raft.last_snapshot_index)),
                ("last_snapshot_term", raft.last_snapshot_term.to_string()),
                ("latest_configuration", format!("[{}]", configuration.join(" "))),
                ("latest_configuration_index", "0".to_owned()),
                ("num_peers", others),
                ("protocol_version", "3".to_owned()),
                ("protocol_version_max", "3".to_owned()),
                ("protocol_version_min", "0".to_owned()),
                ("snapshot_version_max", "1".to_owned()),
                ("snapshot_version_min", "0".to_owned()),
                ("state", format!("{:?}", raft.role)),
                ("term", raft.term.to_string()),
            ]),
        ),
    ]
}

/// All statistics except those of gossip.
fn process_stats(api: &Api) -> BTreeMap<&'static str, BTreeMap<&'static str, String>> {
    let settings = &api.settings;
    let local = api.agent.local();
    let (services, checks) = (local.services().count(), local.checks().count());
    let ttls = local.checks().filter(|own| own.kind() == Some(Kind::Ttl)).count();
    let scripts = local.checks().filter(|own| matches!(own.kind(), Some(Kind::Script | Kind::Docker))).count();
    let version = settings.version.clone();
    let mut stats = BTreeMap::from([
        (
            "agent",
            BTreeMap::from([
                ("check_monitors", scripts.to_string()),
                ("check_ttls", ttls.to_string()),
                ("checks", checks.to_string()),
                ("services", services.to_string()),
            ]),
        ),
        (
            "build",
            BTreeMap::from([
                ("prerelease", String::new()),
                ("revision", String::new()),
                ("version", version),
                ("version_metadata", String::new()),
            ]),
        ),
        (
            "runtime",
            BTreeMap::from([
                ("arch", arch().to_owned()),
                ("cpu_count", cpus().to_string()),
                ("goroutines", tokio::runtime::Handle::current().metrics().num_alive_tasks().to_string()),
                ("max_procs", tokio::runtime::Handle::current().metrics().num_workers().to_string()),
                ("os", std::env::consts::OS.to_owned()),
                ("version", concat!("rust ", env!("CARGO_PKG_RUST_VERSION")).to_owned()),
            ]),
        ),
    ]);
    stats.insert("curule", curule_stats(api));
    stats
}

/// Curule's own version. Only servers know the level of the cluster.
fn curule_stats(api: &Api) -> BTreeMap<&'static str, String> {
    let mut stats = BTreeMap::from([
        ("version", api.settings.curule.version.to_owned()),
        ("commit", api.settings.curule.commit.to_owned()),
        ("supported_feature_level", state::Level::LATEST.to_string()),
    ]);
    stats.extend(api.cluster.server().map(|server| ("feature_level", server.state().level().to_string())));
    stats
}

/// The architecture as Go names it; scripts compare it.
fn arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

fn cpus() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

#[derive(Serialize)]
struct Version<'a> {
    #[serde(rename = "SHA")]
    sha: &'a str,
    #[serde(rename = "BuildDate")]
    build_date: &'a str,
    #[serde(rename = "HumanVersion")]
    human_version: &'a str,
    #[serde(rename = "FIPS")]
    fips: &'a str,
}

async fn version(api: &Api, _req: &mut Request, _asker: &Caller) -> Result<Reply, Failure> {
    let settings = &api.settings;
    Ok(Reply::json(&Version { sha: "", build_date: &settings.build_date, human_version: &settings.version, fips: "" }))
}

/// The change that `?enable` asks for, of a service or of the node.
pub(super) fn maintenance_change(
    req: &Request,
    caller: &Caller,
    service_id: Option<String>,
) -> Result<Change, Failure> {
    let text = req.param("enable").ok_or_else(|| Failure::bad_request("Missing value for enable"))?;
    if !go::parse_bool(text).map_err(|_| Failure::bad_request(format!("Invalid value for enable: {text:?}")))? {
        return Ok(Change::LeaveMaintenance { service_id });
    }
    let reason = req.param("reason").unwrap_or("").to_owned();
    Ok(Change::EnterMaintenance { service_id, reason, token: caller.token.clone() })
}

async fn maintenance(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    super::apply(api, caller, maintenance_change(req, caller, None)?).await
}

async fn reload(api: &Api, _req: &mut Request, _asker: &Caller) -> Result<Reply, Failure> {
    (api.hooks.reload)().await.map_err(Failure::internal)?;
    Ok(Reply::empty())
}

async fn leave(api: &Api, _req: &mut Request, _asker: &Caller) -> Result<Reply, Failure> {
    (api.hooks.leave)().await.map_err(Failure::internal)?;
    Ok(Reply::empty())
}
