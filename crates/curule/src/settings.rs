//! Converts the resolved configuration to each crate's settings.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::{Duration, SystemTime};

use acl::DefaultPolicy;
use api::http::SocketOwner;
use cluster::rpc::RpcClient;
use cluster::tokens::lookup::{DownPolicy, LookupSettings};
use config::runtime::{Gossip, Join, RecursorStrategy, Runtime, Tls, UnixSockets};
use go::Cidr;
use gossip::memberlist;
use gossip::serf::consul::{self, AgentTags, PoolKind, ServerTags};
use http::header::{HeaderName, HeaderValue};
use net::gateways::Gateways;
use net::rpc::{Dialer, Pool, PoolLimits};
use net::tls;
use net::tls::enrolled::IssuedIdentity;
use net::tls::rpc::{Outgoing, Policy};
use observe::{logbook, telemetry};
use state::Limits;
use state::catalog::Locality;
use state::intention::DefaultIntention;
use state::peering::RemoteLocality;
use wire::duration::GoDuration;

use crate::{BUILD, BUILD_DATE, COMPATIBLE_VERSION, files};

/// The default for `http_config.max_header_bytes`, as in Go.
const HEADER_BYTES: usize = 1 << 20;

/// The data directory; `None` for -dev agents.
pub(crate) fn data_dir(runtime: &Runtime) -> Option<PathBuf> {
    (!runtime.dev_mode).then(|| runtime.data_dir.clone())
}

pub(crate) fn server(runtime: &Runtime, node_id: &str, tls: Policy) -> server::Config {
    server::Config {
        node_name: runtime.node_name.clone(),
        node_id: node_id.to_owned(),
        datacenter: runtime.datacenter.clone(),
        address: runtime.addresses.rpc_advertise.to_string(),
        data_dir: data_dir(runtime),
        snapshot_threshold: number(runtime.raft.snapshot_threshold),
        snapshot_interval: runtime.raft.snapshot_interval.to_std(),
        trailing_logs: number(runtime.raft.trailing_logs),
        state_quota: runtime.merged.unsigned("limits.state_quota_bytes").filter(|bytes| *bytes > 0),
        limits: limits(runtime),
        timing: timing(runtime),
        acls: acls(runtime),
        key_list_policy: runtime.acl.enable_key_list_policy,
        is_secondary: follows_primary(runtime),
        bootstrap: runtime.dev_mode || runtime.bootstrap || runtime.bootstrap_expect == 1,
        joins_others: !runtime.dev_mode && !runtime.joining.lan.addresses.is_empty(),
        dialer: dialer(runtime, tls),
        tasks: Default::default(),
    }
}

fn timing(runtime: &Runtime) -> server::Timing {
    let timing = server::Timing::of_multiplier(u32::try_from(runtime.performance.raft_multiplier).unwrap_or(1));
    if runtime.performance.adapts_raft_timeouts { timing.adaptive() } else { timing }
}

fn mirror(written: &config::runtime::KvMirror) -> cluster::Mirror {
    let config::runtime::KvMirror { datacenter, prefix, token } = written.clone();
    cluster::Mirror { datacenter, prefix, token }
}

/// The default ACL policy; `None` if ACLs are disabled.
fn acls(runtime: &Runtime) -> Option<DefaultPolicy> {
    runtime.acl.enabled.then(|| default_policy(runtime))
}

/// The cache for tokens that are resolved remotely. An unknown down policy fails with Consul's error.
pub(crate) fn lookups(runtime: &Runtime) -> Result<cluster::tokens::lookup::TokenCache, String> {
    let down = match runtime.acl.down_policy.as_str() {
        "allow" => DownPolicy::Allow,
        "deny" => DownPolicy::Deny,
        "extend-cache" => DownPolicy::ExtendCache,
        "async-cache" => DownPolicy::AsyncCache,
        other => return Err(format!("Unsupported down ACL policy: {other}")),
    };
    let role_ttl = if runtime.merged.has("acl.role_ttl") { runtime.acl.role_ttl } else { runtime.acl.policy_ttl };
    Ok(cluster::tokens::lookup::TokenCache::new(LookupSettings {
        enabled: runtime.acl.enabled,
        default: default_policy(runtime),
        down,
        ttl: role_ttl.min(runtime.acl.policy_ttl).min(runtime.acl.token_ttl).to_std(),
    }))
}

/// Only the exact string "allow" means allow.
fn default_policy(runtime: &Runtime) -> DefaultPolicy {
    if runtime.acl.default_policy == "allow" { DefaultPolicy::Allow } else { DefaultPolicy::Deny }
}

pub(crate) fn own_tokens(runtime: &Runtime) -> agent::OwnTokens {
    let tokens = runtime.acl.tokens.clone();
    agent::OwnTokens {
        default: tokens.default,
        agent: tokens.agent,
        agent_recovery: tokens.agent_recovery,
        replication: tokens.replication,
        config_file_registration: tokens.config_file_registration,
        dns: tokens.dns,
    }
}

/// Compat: an unset `session_ttl_min` is shown as none and means the default.
fn limits(runtime: &Runtime) -> Limits {
    let session_ttl_min_ns = match runtime.session_ttl_min.nanos() {
        0 => Limits::default().session_ttl_min_ns,
        configured => configured,
    };
    let mesh_enabled = runtime.connect_enabled();
    let peering_enabled = runtime.peering_enabled();
    Limits { session_ttl_min_ns, mesh_enabled, peering_enabled, default_intention: default_intention(runtime) }
}

/// Without `default_intention_policy`, the default policy of ACLs applies. Without ACLs, connections are allowed.
pub(crate) fn default_intention(runtime: &Runtime) -> DefaultIntention {
    match runtime.merged.text("default_intention_policy").unwrap_or_default() {
        "" => DefaultIntention {
            allows: !runtime.acl.enabled || runtime.acl.default_policy == "allow",
            is_explicit: false,
        },
        policy => DefaultIntention { allows: policy == "allow", is_explicit: true },
    }
}

pub(crate) fn dialer(runtime: &Runtime, tls: Policy) -> Dialer {
    Dialer { source: Some(runtime.addresses.bind), tls, gateways: None }
}

/// The RPC client for calls to servers.
pub(crate) fn rpc_client(runtime: &Runtime, tls: Policy) -> RpcClient {
    let direct = dialer(runtime, tls);
    let gateways = runtime.federates_through_gateways().then(|| {
        Arc::new(Gateways::new(&runtime.datacenter, &runtime.primary_datacenter, &runtime.dns.domain, direct.clone()))
    });
    let pool = Pool::dialing(PoolLimits::default(), Dialer { gateways, ..direct });
    RpcClient::new(pool, &runtime.datacenter, runtime.performance.rpc_hold_timeout.to_std())
}

/// The settings of a server's part in the cluster.
pub(crate) fn cluster(runtime: &Runtime, for_peers: Option<IssuedIdentity>) -> Result<cluster::Settings, String> {
    let federation = cluster::FederationSettings {
        primary: follows_primary(runtime).then(|| runtime.primary_datacenter.clone()),
        replicates_tokens: runtime.acl.enable_token_replication,
        replaces_own: runtime.acl.replace_on_join,
    };
    Ok(cluster::Settings {
        federation,
        lookups: lookups(runtime)?,
        mirrors: runtime.kv_mirrors.iter().map(mirror).collect(),
        ca: crate::authority::settings(runtime)?,
        coordinates: coordinates(runtime),
        backups: crate::backups::settings(runtime)?,
        peering: cluster::features::peering::PeeringSettings {
            identity: for_peers,
            locality: locality(runtime).map(|Locality { region, zone }| RemoteLocality { region, zone }),
        },
    })
}

/// Whether another datacenter owns policies, roles, global tokens and config entries.
pub(crate) fn follows_primary(runtime: &Runtime) -> bool {
    !runtime.primary_datacenter.is_empty() && runtime.primary_datacenter != runtime.datacenter
}

/// Limits for the RPC port.
pub(crate) fn rpc_limits(runtime: &Runtime) -> net::rpc::Limits {
    let defaults = net::rpc::Limits::default();
    let header_max = usize::try_from(runtime.limits.rpc_max_header_bytes).ok().filter(|bytes| *bytes > 0);
    net::rpc::Limits {
        header_max: header_max.unwrap_or(defaults.header_max),
        handshake_timeout: runtime.limits.rpc_handshake_timeout.to_std(),
        connections_per_client: usize::try_from(runtime.limits.rpc_max_conns_per_client).unwrap_or(0),
        ..defaults
    }
}

/// How coordinates are written to the catalog.
fn coordinates(runtime: &Runtime) -> cluster::CoordinateBatches {
    let count = |configured| usize::try_from(configured).unwrap_or(0).max(1);
    cluster::CoordinateBatches {
        period: runtime.sync.coordinate_update_period.to_std(),
        size: count(runtime.sync.coordinate_update_batch_size),
        count: count(runtime.sync.coordinate_update_max_batches),
    }
}

fn number(configured: i64) -> u64 {
    u64::try_from(configured).unwrap_or(0)
}

fn locality(runtime: &Runtime) -> Option<Locality> {
    let locality = runtime.locality.as_ref()?;
    Some(Locality { region: locality.region.clone(), zone: locality.zone.clone() })
}

/// The built-in and the configured node metadata.
fn node_meta(runtime: &Runtime) -> BTreeMap<String, String> {
    let mut meta = runtime.node_meta.clone();
    meta.insert("consul-network-segment".to_owned(), String::new());
    meta.insert("consul-version".to_owned(), COMPATIBLE_VERSION.to_owned());

    let port = runtime.addresses.serf_lan_advertise.port();
    if runtime.is_managed() && !runtime.server && port != agent::trust::member::DEFAULT_GOSSIP_PORT {
        meta.insert(agent::trust::member::GOSSIP_PORT_KEY.to_owned(), port.to_string());
    }
    meta
}

pub(crate) fn reloadable(runtime: &Runtime) -> agent::Reloadable {
    agent::Reloadable {
        node_meta: node_meta(runtime),
        discard_check_output: runtime.agent_checks.discard_output,
        enable_debug: runtime.enable_debug,
    }
}

pub(crate) fn agent(runtime: &Runtime, node_id: &str) -> agent::Settings {
    let checks = &runtime.agent_checks;
    agent::Settings {
        datacenter: runtime.datacenter.clone(),
        node_name: runtime.node_name.clone(),
        node_id: node_id.to_owned(),
        advertise_address: runtime.addresses.advertise_lan.to_string(),
        tagged_addresses: runtime.addresses.tagged.clone(),
        locality: locality(runtime),
        tokens: own_tokens(runtime),
        tokens_file: data_dir(runtime)
            .filter(|_| runtime.acl.enable_token_persistence)
            .map(|dir| dir.join("acl-tokens.json")),
        data_dir: data_dir(runtime),
        sync_interval: runtime.sync.ae_interval.to_std(),
        check_update_interval: checks.update_interval.to_std(),
        check_output_max: usize::try_from(checks.output_max_size).unwrap_or(4096),
        disable_check_redirects: runtime.merged.bool("disable_check_redirects").unwrap_or(false),
        watches_ports: runtime.merged.bool("disable_port_watch") != Some(true),
        port_watch_delay: checks.port_watch_delay.to_std(),
        check_tls: check_tls(runtime),
        external_checks: runtime.external_checks.as_deref().map(net::networks::Networks::only),
        esm_service: runtime.merged.text("external_checks.esm_service").unwrap_or("consul-esm").to_owned(),
        check_deregister_interval_min: checks.deregister_interval_min.to_std(),
        check_reap_interval: checks.reap_interval.to_std(),
        enable_local_script_checks: checks.enable_local_scripts,
        enable_remote_script_checks: checks.enable_remote_scripts,
        enable_remote_exec: !runtime.disable_remote_exec,
        disable_coordinates: runtime.disable_coordinates,
        central_service_config: runtime.merged.bool("enable_central_service_config").unwrap_or(true),
        expose_ports: runtime.ports.expose_min..=runtime.ports.expose_max,
        sidecar_ports: runtime.ports.sidecar_min..=runtime.ports.sidecar_max,
    }
}

pub(crate) fn answers_offline(runtime: &Runtime) -> bool {
    runtime.merged.bool("offline_discovery.enabled").unwrap_or(true)
}

pub(crate) fn offline_reads(runtime: &Runtime) -> cluster::Offline {
    match runtime.merged.bool("offline_discovery.default_reads") {
        _ if !answers_offline(runtime) => cluster::Offline::Never,
        Some(true) => cluster::Offline::DefaultReads,
        _ => cluster::Offline::StaleReads,
    }
}

pub(crate) fn outage(runtime: &Runtime, join: &agent::JoinSettings) -> agent::OutageSettings {
    agent::OutageSettings {
        services: runtime.merged.texts("offline_discovery.services").to_vec(),
        retry_join: join.addresses.clone(),
    }
}

/// Log settings. An unknown level fails with Consul's error.
pub(crate) fn logbook(runtime: &Runtime) -> Result<logbook::Config, String> {
    let written = &runtime.logging;
    let level = logbook::level_of(&written.level).ok_or_else(|| {
        format!("Invalid log level: {}. Valid log levels are: [TRACE DEBUG INFO WARN ERR ERROR]", written.level)
    })?;
    let file = (!written.file.is_empty()).then(|| logbook::FileConfig {
        path: PathBuf::from(&written.file),
        rotate_after: written.rotate_duration.to_std(),
        rotate_bytes: u64::try_from(written.rotate_bytes).unwrap_or(0),
        keep: written.rotate_max_files,
        // Readable by the group, for log collectors.
        mode: 0o640,
    });
    files::log_file(&written.file)?;
    let syslog = written.enable_syslog.then(|| written.syslog_facility.clone());
    Ok(logbook::Config { level, json: written.json, file, syslog, held: true, uses_stderr: false })
}

pub(crate) fn telemetry(runtime: &Runtime) -> telemetry::Config {
    let written = &runtime.telemetry;
    telemetry::Config {
        metrics_prefix: written.metrics_prefix.clone(),
        hostname: if written.disable_hostname { String::new() } else { platform::host::network::host_name() },
        filter: telemetry::Filter {
            allowed_prefixes: written.allowed_prefixes.clone(),
            blocked_prefixes: written.blocked_prefixes.clone(),
            default: written.filter_default,
        },
        prometheus_retention: written.prometheus_retention_time.to_std(),
        receivers: telemetry::Receivers {
            statsd: written.statsd_address.clone(),
            statsite: written.statsite_address.clone(),
            dogstatsd: written.dogstatsd_address.clone(),
            dogstatsd_tags: written.dogstatsd_tags.clone(),
        },
    }
}

/// Gossip settings.
pub(crate) fn gossip(runtime: &Runtime, node_id: &str, gateways: Option<Arc<Gateways>>) -> agent::GossipSettings {
    let addresses = &runtime.addresses;
    let rejoin_after_leave = runtime.rejoin_after_leave;
    let coordinates = !runtime.disable_coordinates;
    let lan = memberlist::Config::lan(&runtime.node_name, addresses.serf_lan_advertise);
    let mut lan = pace(lan, &runtime.gossip_lan, runtime.serf_lan_allowed_cidrs.as_deref());
    if runtime.is_managed() {
        lan.dead_node_reclaim_time = MEMBER_RECLAIM;
    }

    let lan = agent::PoolSettings {
        kind: PoolKind::Lan,
        name: runtime.node_name.clone(),
        bind: addresses.serf_lan_bind,
        reconnect_timeout: reconnect_timeout(&runtime.gossip_lan),
        rejoin_after_leave,
        coordinates,
        memberlist: lan,
        join: joining(&runtime.joining.lan),
        gateways: None,
    };
    let wan = match (addresses.serf_wan_bind, addresses.serf_wan_advertise) {
        (Some(bind), Some(advertise)) if runtime.server && !runtime.is_managed() => {
            let name = consul::wan_name(&runtime.node_name, &runtime.datacenter);
            let wan = memberlist::Config::wan(&name, advertise);
            Some(agent::PoolSettings {
                kind: PoolKind::Wan,
                name,
                bind,
                reconnect_timeout: reconnect_timeout(&runtime.gossip_wan),
                rejoin_after_leave,
                coordinates,
                memberlist: pace(wan, &runtime.gossip_wan, runtime.serf_wan_allowed_cidrs.as_deref()),
                join: joining(&runtime.joining.wan),
                gateways,
            })
        }
        _ => None,
    };
    let advertised = runtime.merged.text("advertise_reconnect_timeout");
    let key = runtime.encrypt.key.expose();
    // The audit log needs each read as a call of its own.
    let offers_reuse = runtime.server && !runtime.audit().is_ok_and(|audit| audit.is_some_and(|audit| audit.has_rpc));
    agent::GossipSettings {
        server: runtime.server.then(|| ServerTags {
            rpc_port: runtime.ports.server,
            wan_serf_port: wan.as_ref().and(runtime.ports.serf_wan),
            grpc_port: crate::grpc::ports(runtime).plaintext,
            grpc_tls_port: crate::grpc::ports(runtime).tls,
            raft_protocol: RAFT_PROTOCOL,
            bootstrap: runtime.bootstrap,
            bootstrap_expect: u32::try_from(runtime.bootstrap_expect).unwrap_or(0),
            read_replica: runtime.is_read_replica(),
            // Compat: an agent advertises TLS if it has a CA, even without a certificate.
            use_tls: runtime.tls.internal_rpc.ca_file.is_some() || runtime.tls.internal_rpc.ca_path.is_some(),
            acls_enabled: runtime.acl.enabled,
        }),
        lan,
        wan,
        primary_gateways: joining(&runtime.joining.primary_gateways),
        tags: AgentTags {
            datacenter: runtime.datacenter.clone(),
            segment: String::new(),
            node_id: node_id.to_owned(),
            protocol: CONSUL_PROTOCOL,
            build: format!("{COMPATIBLE_VERSION}:{}", BUILD.commit),
            extra: [
                (consul::CURULE_BUILD_TAG.to_owned(), format!("{}+{}", BUILD.version, BUILD.commit)),
                (consul::CURULE_LEVEL_TAG.to_owned(), state::Level::LATEST.to_string()),
            ]
            .into_iter()
            .chain(answers_offline(runtime).then(|| (consul::CURULE_REPORTS_TAG.to_owned(), "1".to_owned())))
            .chain(offers_reuse.then(|| (consul::CURULE_REUSE_TAG.to_owned(), "1".to_owned())))
            .collect(),
        },
        advertise_reconnect_timeout: advertised.and_then(|text| GoDuration::parse(text).ok()).map(GoDuration::to_std),
        encrypt: (!key.is_empty()).then(|| key.to_owned()),
        verify_incoming: runtime.encrypt.verify_incoming,
        verify_outgoing: runtime.encrypt.verify_outgoing,
        keyring_file: !runtime.disable_keyring_file,
        data_dir: data_dir(runtime),
    }
}

/// The raft protocol version that servers advertise.
const RAFT_PROTOCOL: u8 = 3;
const CONSUL_PROTOCOL: u8 = 2;

fn pace(profile: memberlist::Config, written: &Gossip, networks: Option<&[Cidr]>) -> memberlist::Config {
    let count = |written: i64, default: u32| u32::try_from(written).unwrap_or(default);
    memberlist::Config {
        gossip_nodes: usize::try_from(written.gossip_nodes).unwrap_or(profile.gossip_nodes),
        gossip_interval: written.gossip_interval.to_std(),
        probe_interval: written.probe_interval.to_std(),
        probe_timeout: written.probe_timeout.to_std(),
        suspicion_mult: count(written.suspicion_mult, profile.suspicion_mult),
        retransmit_mult: count(written.retransmit_mult, profile.retransmit_mult),
        // The clock runs faster than incarnations do, and needs no file.
        last_incarnation: u32::try_from(server::wall_clock().unix_seconds()).unwrap_or(0).min(u32::MAX / 4 * 3),
        dead_node_reclaim_time: DEAD_NODE_RECLAIM,
        allowed_networks: networks.unwrap_or_default().to_vec(),
        ..profile
    }
}

/// Compat: an unset `reconnect_timeout` is shown as zero and means the default; a negative one expires immediately.
fn reconnect_timeout(written: &Gossip) -> Option<Duration> {
    (written.reconnect_timeout != GoDuration(0)).then(|| written.reconnect_timeout.to_std())
}

/// How long until a failed member may rejoin with another address, as in Consul.
const DEAD_NODE_RECLAIM: Duration = Duration::from_secs(30);
/// In a managed cluster the leader gives a name to one host only, so that host need not wait. Zero would mean never.
const MEMBER_RECLAIM: Duration = Duration::from_nanos(1);

fn joining(written: &Join) -> agent::JoinSettings {
    agent::JoinSettings {
        addresses: written.addresses.clone(),
        interval: written.interval.to_std(),
        max_attempts: u64::try_from(written.max_attempts).unwrap_or(0),
    }
}

pub(crate) fn api(runtime: &Runtime, node_id: &str, started: SystemTime, grpc_ports: api::GrpcPorts) -> api::Settings {
    let http = &runtime.http;
    let networks = http.allow_write_from.iter();
    api::Settings {
        datacenter: runtime.datacenter.clone(),
        primary_datacenter: runtime.primary_datacenter.clone(),
        node_name: runtime.node_name.clone(),
        node_id: node_id.to_owned(),
        bind_addr: runtime.addresses.bind,
        own_ips: crate::member::own_ips(runtime),
        keeps_default_token_local: crate::member::keeps_default_token_local(runtime),
        bootstrap: runtime.bootstrap,
        version: COMPATIBLE_VERSION.to_owned(),
        build_date: BUILD_DATE.to_owned(),
        curule: BUILD,
        dns_domains: [runtime.dns.domain.clone(), runtime.dns.alt_domain.clone()],
        started,
        grpc_ports,
        is_dev: runtime.dev_mode,
        acls: runtime.acl.enabled,
        down_policy: runtime.acl.down_policy.clone(),
        default_policy: if runtime.acl.default_policy == "allow" { "allow" } else { "deny" },
        default_intention: default_intention(runtime),
        kv_max_value_size: size(runtime.limits.kv_max_value_size),
        txn_max_req_len: size(runtime.limits.txn_max_req_len),
        validates_kv_keys: !runtime.disable_kv_key_validation,
        printable_paths_only: !runtime.disable_http_unprintable_char_filter,
        translate_wan_addrs: runtime.translate_wan_addrs,
        // Without its slash an entry would block nothing.
        audit_path: runtime.audit().ok().flatten().map(|audit| audit.path),
        block_endpoints: http.block_endpoints.iter().map(|path| format!("/{}", path.trim_start_matches('/'))).collect(),
        response_headers: http
            .response_headers
            .iter()
            .filter_map(|(name, value)| {
                let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
                // Compat: line ends become spaces, and the bytes need not be ASCII.
                let value = value.replace(['\r', '\n'], " ");
                Some((name, HeaderValue::from_bytes(value.as_bytes()).ok()?))
            })
            .collect(),
        allow_write_http_from: networks.copied().collect(),
        use_cache: http.use_cache,
        discovery_max_stale: runtime.discovery_max_stale.to_std(),
        patience: server::WaitLimits {
            default: runtime.default_query_time.to_std(),
            max: runtime.max_query_time.to_std(),
        },
        ui_path: (runtime.ui.enabled || !runtime.ui.dir.is_empty()).then(|| runtime.ui.content_path.clone()),
        ui_dir: (!runtime.ui.dir.is_empty()).then(|| runtime.ui.dir.clone().into()),
        disable_coordinates: runtime.disable_coordinates,
        max_conns_per_client: Arc::new(AtomicUsize::new(max_conns(runtime))),
        https_handshake_timeout: runtime.limits.https_handshake_timeout.to_std(),
        read_timeout: http.read_timeout.map_or(Duration::MAX, |timeout| timeout.to_std()),
        read_header_timeout: http.read_header_timeout.to_std(),
        write_timeout: http.write_timeout.map_or(Duration::MAX, |timeout| timeout.to_std()),
        idle_timeout: http.idle_timeout.to_std(),
        max_header_bytes: match usize::try_from(http.max_header_bytes) {
            Ok(bytes) if bytes > 0 => bytes.max(8192),
            _ => HEADER_BYTES,
        },
    }
}

/// How this agent identifies itself to HTTPS clients.
pub(crate) fn https(runtime: &Runtime) -> tls::server::Settings {
    listener_tls(&runtime.tls.https, vec![b"h2".to_vec(), b"http/1.1".to_vec()])
}

/// TLS on `ports.grpc_tls`.
pub(crate) fn grpc_tls(runtime: &Runtime) -> tls::server::Settings {
    listener_tls(&runtime.tls.grpc, vec![b"h2".to_vec()])
}

fn listener_tls(section: &Tls, alpn: Vec<Vec<u8>>) -> tls::server::Settings {
    let (cert_file, key_file) = section.identity.clone().unwrap_or_default();
    tls::server::Settings {
        cert_file,
        key_file,
        ca_file: section.ca_file.clone(),
        ca_path: section.ca_path.clone(),
        verify_incoming: section.verify_incoming,
        is_tls13_only: is_tls13_only(section),
        cipher_suites: section.cipher_suites.clone(),
        ecdh_curves: section.ecdh_curves.clone(),
        alpn,
    }
}

/// TLS settings for the RPC port.
pub(crate) fn internal_rpc(runtime: &Runtime) -> tls::rpc::Settings {
    let rpc = &runtime.tls.internal_rpc;
    let domain = runtime.dns.domain.trim_end_matches('.');
    tls::rpc::Settings {
        identity: rpc.identity.clone(),
        ca_file: rpc.ca_file.clone(),
        ca_path: rpc.ca_path.clone(),
        verify_incoming: rpc.verify_incoming,
        outgoing: match (rpc.verify_server_hostname, rpc.verify_outgoing) {
            (true, _) => Outgoing::Named(format!("server.{}.{domain}", runtime.datacenter)),
            (false, true) => Outgoing::Verified,
            (false, false) => Outgoing::Plain,
        },
        is_tls13_only: is_tls13_only(rpc),
        cipher_suites: rpc.cipher_suites.clone(),
        ecdh_curves: rpc.ecdh_curves.clone(),
        uses_gateways: runtime.federates_through_gateways(),
    }
}

/// By default, checks trust only the system's CAs and send no client certificate. They can be configured to use the
/// agent's.
fn check_tls(runtime: &Runtime) -> tls::Settings {
    if runtime.merged.bool("enable_agent_tls_for_checks") != Some(true) {
        return tls::Settings::default();
    }
    let rpc = &runtime.tls.internal_rpc;
    let (cert_file, key_file) = rpc.identity.clone().unzip();
    // Compat: Consul expects the agent's own name instead of the target's host.
    let own_name = runtime.merged.text("server_name").filter(|name| !name.is_empty()).unwrap_or(&runtime.node_name);

    tls::Settings {
        other_name: Some(own_name.to_owned()),
        ca_file: rpc.ca_file.clone(),
        ca_path: rpc.ca_path.clone(),
        cert_file,
        key_file,
        is_tls13_only: is_tls13_only(rpc),
        ..tls::Settings::default()
    }
}

fn is_tls13_only(tls: &Tls) -> bool {
    tls.min_version == "TLSv1_3"
}

/// The address of a recursor. Compat: it may be given by name, which is looked up once, IPv4 first.
#[expect(clippy::disallowed_methods, reason = "runs at start-up, or in the lane of a reload")]
fn recursor(text: &str) -> Result<SocketAddr, String> {
    const PORT: u16 = 53;
    let unknown = match dns::recursor_address(text) {
        Ok(address) => return Ok(address),
        Err(error) => error,
    };
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) => (host, port.parse().map_err(|_| unknown.to_string())?),
        None => (text, PORT),
    };
    let found = (host, port).to_socket_addrs().map_err(|error| format!("{unknown}: {error}"))?;
    let found: Vec<SocketAddr> = found.collect();
    found.iter().find(|address| address.is_ipv4()).or(found.first()).copied().ok_or_else(|| unknown.to_string())
}

/// DNS settings. Fails if a domain or recursor is invalid.
pub(crate) fn dns(runtime: &Runtime) -> Result<dns::Settings, String> {
    let dns = &runtime.dns;
    let seconds = |span: GoDuration| u32::try_from(span.to_std().as_secs()).unwrap_or(u32::MAX);
    let alt_domain = dns.alt_domain.trim_matches('.');
    let domain = |text: &str| dns::domain(text).map_err(|error| error.to_string());
    Ok(dns::Settings {
        domain: domain(&dns.domain)?,
        alt_domain: if alt_domain.is_empty() { None } else { Some(domain(alt_domain)?) },
        only_passing: dns.only_passing,
        node_ttl_s: seconds(dns.node_ttl),
        service_ttl: dns::ServiceTtls::new(dns.service_ttl.iter().map(|(name, ttl)| (name.clone(), ttl.to_std()))),
        enable_truncate: dns.enable_truncate,
        disable_compression: dns.disable_compression,
        udp_answer_limit: usize::try_from(dns.udp_answer_limit).unwrap_or(0),
        a_record_limit: usize::try_from(dns.a_record_limit).unwrap_or(0),
        enable_additional_node_meta_txt: dns.node_meta_txt,
        soa: dns::Soa {
            refresh: dns.soa.refresh,
            retry: dns.soa.retry,
            expire: dns.soa.expire,
            min_ttl: dns.soa.min_ttl,
        },
        recursors: dns.recursors.iter().map(|text| recursor(text)).collect::<Result<_, _>>()?,
        recursor_strategy: match dns.recursor_strategy {
            RecursorStrategy::Random => dns::RecursorStrategy::Random,
            RecursorStrategy::Sequential => dns::RecursorStrategy::Sequential,
        },
        recursor_timeout: dns.recursor_timeout.to_std(),
        allow_stale: dns.allow_stale,
        max_stale: dns.max_stale.to_std(),
        use_cache: dns.use_cache,
        cache_max_age: dns.cache_max_age.to_std(),
        translate_wan_addrs: runtime.translate_wan_addrs,
        ..dns::Settings::new(&runtime.datacenter, &runtime.node_name)
    })
}

/// `limits.http_max_conns_per_client`, which may change with a reload.
pub(crate) fn max_conns(runtime: &Runtime) -> usize {
    usize::try_from(runtime.limits.http_max_conns_per_client).unwrap_or(0)
}

fn size(configured: u64) -> usize {
    usize::try_from(configured).unwrap_or(usize::MAX)
}

/// The owner of the Unix sockets. As in Consul, the user may be a name, but the group must be numeric.
#[expect(clippy::disallowed_methods, reason = "runs at start-up")]
pub(crate) fn socket_owner(written: &UnixSockets) -> Result<SocketOwner, String> {
    let UnixSockets { user, group, mode } = written;
    let user = match user.parse() {
        _ if user.is_empty() => None,
        Ok(number) => Some(number),
        Err(_) => match platform::files::user_id(user) {
            Ok(Some(found)) => Some(found),
            Ok(None) => return Err(format!("failed to look up user {user}: user: unknown user {user}")),
            Err(error) => return Err(format!("failed to look up user {user}: {error}")),
        },
    };
    let group = match group.parse() {
        _ if group.is_empty() => None,
        Ok(number) => Some(number),
        Err(_) => return Err(format!("invalid group specified: {group}")),
    };
    let mode = match u32::from_str_radix(mode, 8) {
        _ if mode.is_empty() => None,
        Ok(bits) => Some(bits),
        // Compat: the message does not include the invalid value.
        Err(_) => return Err("invalid mode specified: 0".to_owned()),
    };
    Ok(SocketOwner { user, group, mode })
}

#[cfg(test)]
mod tests {
    use api::http::SocketOwner;
    use std::time::Duration;

    use config::runtime::{Gossip, UnixSockets};
    use wire::duration::GoDuration;

    use super::{reconnect_timeout, socket_owner};

    fn read(user: &str, group: &str, mode: &str) -> Result<SocketOwner, String> {
        socket_owner(&UnixSockets { user: user.to_owned(), group: group.to_owned(), mode: mode.to_owned() })
    }

    #[test]
    fn sockets_get_the_configured_owner() {
        assert_eq!(read("", "", ""), Ok(SocketOwner::default()));
        let owner = SocketOwner { user: Some(0), group: Some(7), mode: Some(0o600) };
        assert_eq!(read("root", "7", "600"), Ok(owner));
        assert_eq!(read("0", "7", "0600"), Ok(owner));
        let unknown = "failed to look up user no-such-user: user: unknown user no-such-user";
        assert_eq!(read("no-such-user", "", ""), Err(unknown.to_owned()));
        assert_eq!(read("", "root", ""), Err("invalid group specified: root".to_owned()));
        assert_eq!(read("", "", "rw"), Err("invalid mode specified: 0".to_owned()));
    }

    #[test]
    fn reconnect_timeout_uses_the_default_unless_set() {
        let written = |text: &str| {
            let zero = GoDuration(0);
            reconnect_timeout(&Gossip {
                gossip_nodes: 0,
                gossip_interval: zero,
                probe_interval: zero,
                probe_timeout: zero,
                suspicion_mult: 0,
                retransmit_mult: 0,
                reconnect_timeout: GoDuration::parse(text).expect("it is a duration"),
            })
        };
        assert_eq!(written("0s"), None);
        assert_eq!(written("8h"), Some(Duration::from_secs(8 * 3600)));
        assert_eq!(written("-1s"), Some(Duration::ZERO));
    }
}
