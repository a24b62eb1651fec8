//! The resolved configuration: typed, with all defaults applied.
//!
//! Invariants: built only by [`crate::resolve`] and handed out only after validation; secrets in it are never printed.
//! A port of `None` is a listener that is off; a rate of `None` is unlimited.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use serde_json::{Map, Value};
use wire::duration::GoDuration;

use crate::definition::{Definition, Locality};
use crate::written::RawConfig;
use acl::Secret;
use go::Cidr;

#[derive(Debug, Clone)]
pub struct Runtime {
    pub dev_mode: bool,
    pub server: bool,
    pub bootstrap: bool,
    pub bootstrap_expect: i64,
    pub datacenter: String,
    pub primary_datacenter: String,
    pub node_name: String,
    pub node_id: String,
    pub node_meta: BTreeMap<String, String>,
    pub locality: Option<Locality>,
    pub kv_mirrors: Vec<KvMirror>,
    /// Empty in development mode.
    pub data_dir: PathBuf,
    pub pid_file: String,

    pub addresses: Addresses,
    pub ports: Ports,
    pub unix_sockets: UnixSockets,
    pub acl: Acl,
    pub agent_checks: AgentChecks,
    pub autopilot: Autopilot,
    pub dns: Dns,
    pub gossip_lan: Gossip,
    pub gossip_wan: Gossip,
    pub serf_lan_allowed_cidrs: Option<Vec<Cidr>>,
    pub serf_wan_allowed_cidrs: Option<Vec<Cidr>>,
    /// The networks that external checks may connect to. `None` if the agent runs none.
    pub external_checks: Option<Vec<Cidr>>,
    pub encrypt: Encrypt,
    pub http: Http,
    pub joining: Joining,
    pub limits: Limits,
    pub logging: Logging,
    pub performance: Performance,
    pub raft: Raft,
    pub sync: Sync,
    pub telemetry: Telemetry,
    pub tls: TlsPorts,
    pub ui: Ui,

    /// Interpreted by the agent.
    pub check_definitions: Vec<Definition>,
    pub service_definitions: Vec<Definition>,
    /// Raw parameters, interpreted by the watch plans.
    pub watches: Vec<Watch>,

    pub default_query_time: GoDuration,
    pub max_query_time: GoDuration,
    pub session_ttl_min: GoDuration,
    pub discovery_max_stale: GoDuration,
    pub leave_on_terminate: bool,
    pub skip_leave_on_interrupt: bool,
    pub rejoin_after_leave: bool,
    pub server_rejoin_age_max: GoDuration,
    pub translate_wan_addrs: bool,
    pub disable_coordinates: bool,
    pub disable_host_node_id: bool,
    pub disable_keyring_file: bool,
    /// True unless the key is set to false: applications may have keys with any name.
    pub disable_kv_key_validation: bool,
    pub disable_http_unprintable_char_filter: bool,
    pub disable_remote_exec: bool,
    pub disable_update_check: bool,
    pub disable_anonymous_signature: bool,
    pub enable_debug: bool,

    /// The merged sources, for settings that are only shown in `/v1/agent/self`.
    pub merged: RawConfig,
}

/// A key prefix that is copied from another datacenter.
#[derive(Debug, Clone)]
pub struct KvMirror {
    pub datacenter: String,
    pub prefix: String,
    pub token: Secret,
}

/// A listen address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Listen {
    Socket(SocketAddr),
    Unix(PathBuf),
}

#[derive(Debug, Clone)]
pub struct Addresses {
    pub bind: IpAddr,
    pub advertise_lan: IpAddr,
    pub advertise_wan: IpAddr,
    pub client: Vec<IpAddr>,
    pub dns: Vec<Listen>,
    pub http: Vec<Listen>,
    pub https: Vec<Listen>,
    pub grpc: Vec<Listen>,
    pub grpc_tls: Vec<Listen>,
    pub rpc_bind: SocketAddr,
    pub rpc_advertise: SocketAddr,
    pub serf_lan_bind: SocketAddr,
    pub serf_lan_advertise: SocketAddr,
    pub serf_wan_bind: Option<SocketAddr>,
    pub serf_wan_advertise: Option<SocketAddr>,
    /// The node's tagged addresses: `lan`, `wan` and their variants.
    pub tagged: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    pub dns: Option<u16>,
    pub http: Option<u16>,
    pub https: Option<u16>,
    pub grpc: Option<u16>,
    pub grpc_tls: Option<u16>,
    pub server: u16,
    pub serf_lan: u16,
    pub serf_wan: Option<u16>,
    pub sidecar_min: i64,
    pub sidecar_max: i64,
    pub expose_min: i64,
    pub expose_max: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UnixSockets {
    pub user: String,
    pub group: String,
    pub mode: String,
}

#[derive(Debug, Clone)]
pub struct Acl {
    pub enabled: bool,
    pub default_policy: String,
    pub down_policy: String,
    pub token_ttl: GoDuration,
    pub policy_ttl: GoDuration,
    pub role_ttl: GoDuration,
    pub enable_key_list_policy: bool,
    pub enable_token_persistence: bool,
    pub enable_token_replication: bool,
    /// When this cluster becomes a secondary, delete its objects that the primary datacenter does not have.
    pub replace_on_join: bool,
    pub tokens: AclTokens,
}

#[derive(Debug, Clone, Default)]
pub struct AclTokens {
    pub initial_management: Secret,
    pub replication: Secret,
    pub agent_recovery: Secret,
    pub default: Secret,
    pub agent: Secret,
    pub config_file_registration: Secret,
    pub dns: Secret,
}

/// Settings of the agent that concern its checks.
#[derive(Debug, Clone, Copy)]
pub struct AgentChecks {
    pub update_interval: GoDuration,
    pub deregister_interval_min: GoDuration,
    pub reap_interval: GoDuration,
    pub port_watch_delay: GoDuration,
    pub output_max_size: i64,
    pub discard_output: bool,
    pub enable_local_scripts: bool,
    pub enable_remote_scripts: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct Autopilot {
    pub cleanup_dead_servers: bool,
    /// A failed server keeps its vote for this long.
    pub dead_server_last_contact_threshold: GoDuration,
    pub last_contact_threshold: GoDuration,
    pub max_trailing_logs: i64,
    pub min_quorum: u64,
    pub server_stabilization_time: GoDuration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecursorStrategy {
    Sequential,
    Random,
}

#[derive(Debug, Clone)]
pub struct Dns {
    pub domain: String,
    pub alt_domain: String,
    pub allow_stale: bool,
    pub max_stale: GoDuration,
    pub a_record_limit: i64,
    pub udp_answer_limit: i64,
    pub disable_compression: bool,
    pub enable_truncate: bool,
    pub node_ttl: GoDuration,
    /// By service name; `*` and `prefix*` are wildcards.
    pub service_ttl: BTreeMap<String, GoDuration>,
    pub only_passing: bool,
    pub node_meta_txt: bool,
    pub recursors: Vec<String>,
    pub recursor_strategy: RecursorStrategy,
    pub recursor_timeout: GoDuration,
    pub soa: Soa,
    pub use_cache: bool,
    pub cache_max_age: GoDuration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Soa {
    pub refresh: u32,
    pub retry: u32,
    pub expire: u32,
    pub min_ttl: u32,
}

#[derive(Debug, Clone, Copy)]
pub struct Gossip {
    pub gossip_nodes: i64,
    pub gossip_interval: GoDuration,
    pub probe_interval: GoDuration,
    pub probe_timeout: GoDuration,
    pub suspicion_mult: i64,
    pub retransmit_mult: i64,
    pub reconnect_timeout: GoDuration,
}

#[derive(Debug, Clone)]
pub struct Encrypt {
    pub key: Secret,
    pub verify_incoming: bool,
    pub verify_outgoing: bool,
}

#[derive(Debug, Clone)]
pub struct Http {
    /// Prefixes of paths that are refused.
    pub block_endpoints: Vec<String>,
    /// Networks that may use writing methods; empty for all.
    pub allow_write_from: Vec<Cidr>,
    pub response_headers: BTreeMap<String, String>,
    pub use_cache: bool,
    /// 0 for the server's own limit.
    pub max_header_bytes: i64,
    /// `None` for no limit.
    pub read_timeout: Option<GoDuration>,
    pub read_header_timeout: GoDuration,
    /// `None` for no limit.
    pub write_timeout: Option<GoDuration>,
    pub idle_timeout: GoDuration,
}

/// TLS settings for each kind of port.
#[derive(Debug, Clone)]
pub struct TlsPorts {
    pub grpc: Tls,
    pub https: Tls,
    pub internal_rpc: Tls,
}

/// One section of `tls`, with unset values taken from `tls.defaults`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls {
    /// Certificate and key. Without them nothing listens for HTTPS, and the RPC port does not accept TLS.
    pub identity: Option<(PathBuf, PathBuf)>,
    pub ca_file: Option<PathBuf>,
    /// `None` if there is a `ca_file`.
    pub ca_path: Option<PathBuf>,
    /// Clients must present a certificate.
    pub verify_incoming: bool,
    /// Servers are called with TLS.
    pub verify_outgoing: bool,
    /// Servers must present a certificate with a server name; implies `verify_outgoing`.
    pub verify_server_hostname: bool,
    /// `TLSv1_3` or older. Versions before 1.2 are never used.
    pub min_version: String,
    pub cipher_suites: Vec<String>,
    /// The key exchange groups; empty for the defaults of the TLS library.
    pub ecdh_curves: Vec<String>,
}

#[derive(Debug, Clone)]
pub struct Joining {
    /// `auto_config.server_addresses`
    pub auto_config_servers: Vec<String>,
    pub lan: Join,
    pub wan: Join,
    pub primary_gateways: Join,
}

#[derive(Debug, Clone)]
pub struct Join {
    pub addresses: Vec<String>,
    pub interval: GoDuration,
    /// 0 for no limit.
    pub max_attempts: i64,
}

/// A watch as written. It may carry a token, so printing it shows only which parameters it has.
#[derive(Clone, PartialEq)]
pub struct Watch {
    pub parameters: Map<String, Value>,
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.parameters.keys()).finish()
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub grpc_keepalive_interval: GoDuration,
    pub grpc_keepalive_timeout: GoDuration,
    pub grpc_max_conns_per_client: i64,
    pub http_max_conns_per_client: i64,
    pub rpc_client_timeout: GoDuration,
    pub rpc_handshake_timeout: GoDuration,
    pub https_handshake_timeout: GoDuration,
    pub rpc_max_burst: i64,
    pub rpc_max_conns_per_client: i64,
    pub rpc_max_header_bytes: i64,
    pub rpc_rate: Option<f64>,
    pub kv_max_value_size: u64,
    pub txn_max_req_len: u64,
}

#[derive(Debug, Clone)]
pub struct Logging {
    pub level: String,
    pub json: bool,
    pub file: String,
    pub rotate_duration: GoDuration,
    pub rotate_bytes: i64,
    pub rotate_max_files: i64,
    pub enable_syslog: bool,
    pub syslog_facility: String,
}

#[derive(Debug, Clone, Copy)]
pub struct Performance {
    pub leave_drain_time: GoDuration,
    pub raft_multiplier: i64,
    /// The multiplier is not written, so it is only an upper bound.
    pub adapts_raft_timeouts: bool,
    pub rpc_hold_timeout: GoDuration,
}

#[derive(Debug, Clone, Copy)]
pub struct Raft {
    /// These three are already multiplied by `performance.raft_multiplier`.
    pub election_timeout: GoDuration,
    pub heartbeat_timeout: GoDuration,
    pub leader_lease_timeout: GoDuration,
    pub protocol: i64,
    pub snapshot_threshold: i64,
    pub snapshot_interval: GoDuration,
    pub trailing_logs: i64,
    pub prevote_disabled: bool,
}

/// Intervals for anti-entropy, coordinates and server health. Users cannot change them.
#[derive(Debug, Clone, Copy)]
pub struct Sync {
    pub ae_interval: GoDuration,
    pub coordinate_interval_min: GoDuration,
    pub coordinate_rate_target: f64,
    pub coordinate_update_batch_size: i64,
    pub coordinate_update_max_batches: i64,
    pub coordinate_update_period: GoDuration,
    pub server_health_interval: GoDuration,
}

#[derive(Debug, Clone)]
pub struct Telemetry {
    pub metrics_prefix: String,
    pub disable_hostname: bool,
    pub filter_default: bool,
    pub allowed_prefixes: Vec<String>,
    pub blocked_prefixes: Vec<String>,
    /// Zero disables Prometheus.
    pub prometheus_retention_time: GoDuration,
    pub statsd_address: String,
    pub statsite_address: String,
    pub dogstatsd_address: String,
    pub dogstatsd_tags: Vec<String>,
    pub retry_failed_connection: bool,
}

#[derive(Debug, Clone)]
pub struct Ui {
    pub enabled: bool,
    pub dir: String,
    /// Starts and ends with a slash.
    pub content_path: String,
}

impl Runtime {
    /// Whether this server asks never to get a vote. One that bootstraps alone needs its vote.
    #[must_use]
    pub fn is_read_replica(&self) -> bool {
        let bootstraps_alone = self.dev_mode || self.bootstrap || self.bootstrap_expect == 1;
        self.server && !bootstraps_alone && self.merged.bool("read_replica") == Some(true)
    }
}
