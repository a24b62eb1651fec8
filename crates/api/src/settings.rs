//! The API's part of the configuration.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use ::http::header::{HeaderName, HeaderValue};

/// Settings of the HTTP API. Names follow the configuration keys.
#[derive(Debug, Clone)]
pub struct Settings {
    pub datacenter: String,
    pub primary_datacenter: String,
    pub node_name: String,
    pub node_id: String,
    pub bind_addr: IpAddr,
    /// In a managed cluster, this host's addresses at the agent's start.
    pub own_ips: Vec<IpAddr>,
    /// Only `cluster.https` opens the API to other hosts. The operator's own default token was not meant for them.
    pub keeps_default_token_local: bool,
    pub bootstrap: bool,
    pub build_date: String,
    pub curule: Build,
    /// The version that this agent reports.
    pub version: String,
    /// When the process started.
    pub started: std::time::SystemTime,
    /// A -dev agent indents all JSON.
    pub is_dev: bool,
    /// Whether access control is on.
    pub acls: bool,
    /// `acl.down_policy`
    pub down_policy: String,
    /// `allow` or `deny`, as shown in `X-Consul-Default-Acl-Policy`.
    pub default_policy: &'static str,
    pub default_intention: state::intention::DefaultIntention,
    pub kv_max_value_size: usize,
    pub txn_max_req_len: usize,
    pub validates_kv_keys: bool,
    pub printable_paths_only: bool,
    pub translate_wan_addrs: bool,
    /// The DNS domain, and the alternative one, which may be empty.
    pub dns_domains: [String; 2],
    pub block_endpoints: Vec<String>,
    /// The file of the audit log, if it is on.
    pub audit_path: Option<PathBuf>,
    pub response_headers: Vec<(HeaderName, HeaderValue)>,
    pub allow_write_http_from: Vec<go::Cidr>,
    pub use_cache: bool,
    pub discovery_max_stale: Duration,
    /// How long blocking queries wait.
    pub patience: server::WaitLimits,
    /// The URL path of the web UI, if it is enabled.
    pub ui_path: Option<String>,
    /// `ui_config.dir`: the directory to serve the UI from.
    pub ui_dir: Option<PathBuf>,
    pub disable_coordinates: bool,
    /// `limits.http_max_conns_per_client`; changes with a reload. Zero is no limit.
    pub max_conns_per_client: Arc<AtomicUsize>,
    /// Timeout for the TLS handshake.
    pub https_handshake_timeout: Duration,
    /// How long a request body may take to arrive. `Duration::MAX` for no limit.
    pub read_timeout: Duration,
    /// How long a request head may take to arrive.
    pub read_header_timeout: Duration,
    /// How long a client may take to read a response. The wait of a blocking query does not count. `Duration::MAX` for
    /// no limit.
    pub write_timeout: Duration,
    /// How long a connection is kept between requests.
    pub idle_timeout: Duration,
    /// Maximum size of a request head.
    pub max_header_bytes: usize,
    pub grpc_ports: GrpcPorts,
}

/// The gRPC ports that this agent serves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GrpcPorts {
    pub plaintext: Option<u16>,
    pub tls: Option<u16>,
    /// Otherwise, the operator has chosen no certificate for gRPC, and proxies may lack its CA.
    pub prefers_tls: bool,
}

impl GrpcPorts {
    /// The port for a proxy that was given neither an address nor a CA for gRPC.
    #[must_use]
    pub fn preferred(self) -> Option<u16> {
        if self.prefers_tls { self.tls.or(self.plaintext) } else { self.plaintext.or(self.tls) }
    }
}

/// Curule's own version. Everywhere else, "version" is the release of Consul that it is compatible with.
#[derive(Debug, Clone, Copy, Default)]
pub struct Build {
    pub version: &'static str,
    pub commit: &'static str,
}
