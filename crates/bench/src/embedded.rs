//! A server agent inside the benchmark's process, without listeners. It keeps its data in memory.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use agent::{Agent, Reloadable};
use anyhow::Result;
use api::http::Routes;
use api::{Api, Hooks};
use cluster::Cluster;
use cluster::rpc::RpcClient;
use net::connections::Connections;
use net::rpc::Pool;
use observe::logbook::Logbook;
use observe::telemetry::Telemetry;
use server::Server;
use tokio::io::DuplexStream;
use tokio::sync::watch;

const NODE: &str = "bench";
const DATACENTER: &str = "dc1";
/// Longer than any benchmark.
const HOUR: Duration = Duration::from_secs(3600);

/// ACLs are on if there is a management token.
pub(crate) fn start(management: Option<&str>) -> Result<Api> {
    let client = RpcClient::new(Pool::new(Default::default()), DATACENTER, HOUR);
    let cluster =
        Cluster::local(&cluster::Features::new(Server::start(server_config(management))?, client, Default::default()));
    let reloadable = Reloadable { node_meta: Default::default(), discard_check_output: false, enable_debug: false };
    let unused = || -> api::Ordered { Box::pin(async { Err("this route does not exist here".to_owned()) }) };
    Ok(Api {
        settings: api_settings(management.is_some()),
        agent: Agent::start(agent_settings(), reloadable, cluster.clone()).map_err(anyhow::Error::msg)?,
        cluster,
        telemetry: Telemetry::install(Default::default()),
        logbook: Logbook::new(Default::default(), Box::new(std::io::stderr()))?,
        hooks: Hooks { debug_config: Box::new(Default::default), reload: Box::new(unused), leave: Box::new(unused) },
        routes: Routes::new(api::routes()),
        connections: Connections::new(0),
    })
}

pub(crate) fn connect(api: &Arc<Api>, stop: &watch::Receiver<bool>) -> DuplexStream {
    let ((client, server), api, stop) = (tokio::io::duplex(4096), Arc::clone(api), stop.clone());
    tokio::spawn(async move { api::http::Connection::new(&*api, Box::new(server), None, &stop).serve().await });
    client
}

fn server_config(management: Option<&str>) -> server::Config {
    server::Config {
        node_name: NODE.into(),
        node_id: NODE.into(),
        datacenter: DATACENTER.into(),
        address: "127.0.0.1:8300".into(),
        data_dir: None,
        snapshot_threshold: 16_384,
        snapshot_interval: HOUR,
        trailing_logs: 0,
        state_quota: None,
        limits: Default::default(),
        timing: server::Timing::of_multiplier(1),
        acls: management.map(|_| acl::DefaultPolicy::Allow),
        key_list_policy: false,
        is_secondary: false,
        bootstrap: true,
        joins_others: false,
        dialer: Default::default(),
        tasks: server::leader::Settings { acls: management.map(acl::Secret::new), ..Default::default() },
    }
}

fn agent_settings() -> agent::Settings {
    agent::Settings {
        datacenter: DATACENTER.into(),
        node_name: NODE.into(),
        node_id: NODE.into(),
        advertise_address: "127.0.0.1".into(),
        tagged_addresses: Default::default(),
        locality: None,
        tokens: Default::default(),
        tokens_file: None,
        data_dir: None,
        sync_interval: HOUR,
        check_update_interval: HOUR,
        check_output_max: 0,
        disable_check_redirects: false,
        watches_ports: false,
        port_watch_delay: Duration::ZERO,
        check_tls: Default::default(),
        external_checks: None,
        esm_service: String::new(),
        check_deregister_interval_min: HOUR,
        check_reap_interval: HOUR,
        enable_local_script_checks: false,
        enable_remote_script_checks: false,
        enable_remote_exec: false,
        disable_coordinates: true,
        central_service_config: false,
        sidecar_ports: 0..=0,
        expose_ports: 0..=0,
    }
}

fn api_settings(acls: bool) -> api::Settings {
    api::Settings {
        datacenter: DATACENTER.into(),
        primary_datacenter: DATACENTER.into(),
        node_name: NODE.into(),
        node_id: NODE.into(),
        bind_addr: Ipv4Addr::LOCALHOST.into(),
        own_ips: Vec::new(),
        keeps_default_token_local: false,
        bootstrap: true,
        build_date: String::new(),
        curule: api::Build::default(),
        version: String::new(),
        started: SystemTime::now(),
        is_dev: false,
        acls,
        down_policy: String::new(),
        default_policy: "allow",
        default_intention: state::intention::DefaultIntention::ALLOW,
        kv_max_value_size: 512 << 10,
        txn_max_req_len: 512 << 10,
        validates_kv_keys: false,
        printable_paths_only: true,
        translate_wan_addrs: false,
        block_endpoints: Vec::new(),
        audit_path: None,
        dns_domains: Default::default(),
        response_headers: Vec::new(),
        allow_write_http_from: Vec::new(),
        use_cache: true,
        discovery_max_stale: Duration::ZERO,
        patience: Default::default(),
        ui_path: None,
        ui_dir: None,
        disable_coordinates: false,
        max_conns_per_client: Arc::default(),
        https_handshake_timeout: HOUR,
        read_timeout: HOUR,
        read_header_timeout: HOUR,
        write_timeout: HOUR,
        idle_timeout: HOUR,
        max_header_bytes: 1 << 20,
        grpc_ports: Default::default(),
    }
}
