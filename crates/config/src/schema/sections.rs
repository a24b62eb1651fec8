//! The keys of the sections of a configuration file.

use super::{Key, Schema, Shape, boolean, float, integer, section, sections, text, text_map, texts, unsigned};

pub(super) static ACL: Schema = Schema {
    keys: &[
        boolean("enabled").about("turns access control on"),
        boolean("enable_token_replication")
            .about("a secondary datacenter copies the global tokens, and can have local ones"),
        boolean("replace_on_join").about("lets the primary datacenter delete or replace what only this one has"),
        text("policy_ttl")
            .about("how long a policy from another server is cached; the shortest of the three TTLs counts"),
        text("role_ttl").about("how long a role from another server is cached; by default, `policy_ttl`"),
        text("token_ttl").about("how long a token from another server is cached"),
        text("down_policy")
            .about("what a token may do if no server answers: `extend-cache`, `async-cache`, `allow` or `deny`"),
        text("default_policy").about("`allow` or `deny`, for requests that no rule matches"),
        boolean("enable_key_list_policy").about("listing keys needs `list` on the prefix, not only `read`"),
        section("tokens", &ACL_TOKENS),
        boolean("enable_token_persistence").about("tokens that are set over the API survive a restart"),
        boolean("msp_disable_bootstrap"),
    ],
};

static ACL_TOKENS: Schema = Schema {
    keys: &[
        text("initial_management").about("the servers create a token with this secret that may do everything"),
        text("replication").about("the token with which a secondary datacenter reads from the primary"),
        text("agent_recovery").about("a token for this agent's own API that works without servers"),
        text("default").about("the token of requests that have none"),
        text("agent").about("the token with which the agent writes its node to the catalog"),
        text("config_file_service_registration")
            .about("the token for services and checks in configuration files that have none"),
        text("dns").about("the token of DNS queries; by default, `default`"),
        sections("managed_service_provider", &SERVICE_PROVIDER_TOKEN).about("no effect; Consul Enterprise only"),
        text("master"),
        text("agent_master"),
    ],
};

static SERVICE_PROVIDER_TOKEN: Schema = Schema { keys: &[text("accessor_id"), text("secret_id")] };

pub(super) static ADDRESSES: Schema = Schema {
    keys: &[
        text("dns").about("the addresses for DNS, instead of `client_addr`"),
        text("http").about("the addresses or Unix sockets for HTTP, instead of `client_addr`"),
        text("https").about("the addresses or Unix sockets for HTTPS, instead of `client_addr`"),
        text("grpc").about("the addresses or Unix sockets for gRPC, instead of `client_addr`"),
        text("grpc_tls").about("the addresses or Unix sockets for gRPC with TLS, instead of `client_addr`"),
    ],
};

pub(super) static AUTO_CONFIG: Schema = Schema {
    keys: &[
        boolean("enabled").about("the client agent gets its certificate, gossip key and token from a server"),
        text("intro_token").about("the JWT with which the agent introduces itself"),
        text("intro_token_file").about("a file with that JWT"),
        texts("server_addresses").about("the servers to ask"),
        texts("dns_sans").about("more DNS names for the agent's certificate"),
        texts("ip_sans").about("more IP addresses for the agent's certificate"),
        section("authorization", &AUTO_CONFIG_AUTHORIZATION),
    ],
};

static AUTO_CONFIG_AUTHORIZATION: Schema = Schema {
    keys: &[
        boolean("enabled").about("this server configures client agents that have a valid JWT"),
        section("static", &AUTO_CONFIG_STATIC),
    ],
};

static AUTO_CONFIG_STATIC: Schema = Schema {
    keys: &[
        texts("claim_assertions").about("expressions that the mapped claims must satisfy"),
        boolean("allow_reuse").about("no effect: a JWT can be used until it expires"),
        texts("jwt_supported_algs").about("the signature algorithms that are accepted"),
        texts("bound_audiences").about("the JWT must have one of these audiences"),
        text_map("claim_mappings").about("names for claims with one value, for `claim_assertions`"),
        text_map("list_claim_mappings").about("names for claims with a list, for `claim_assertions`"),
        text("oidc_discovery_url").about("the issuer whose discovery document names the keys"),
        text("oidc_discovery_ca_cert").about("the CA for `oidc_discovery_url`, in PEM"),
        text("jwks_url").about("the URL of the keys that sign the JWTs"),
        text("jwks_ca_cert").about("the CA for `jwks_url`, in PEM"),
        texts("jwt_validation_pub_keys").about("the public keys that sign the JWTs, in PEM"),
        text("bound_issuer").about("the JWT must have this issuer"),
        text("expiration_leeway").about("the tolerance for the JWT's expiry"),
        text("not_before_leeway").about("the tolerance for the start of the JWT's validity"),
        text("clock_skew_leeway").about("the tolerance for clocks that differ"),
    ],
};

pub(super) static AUTOPILOT: Schema = Schema {
    keys: &[
        boolean("cleanup_dead_servers").about("the leader removes failed servers"),
        // Curule's own.
        text("dead_server_last_contact_threshold")
            .about("how long a server must be silent before it is removed without a replacement"),
        text("last_contact_threshold").about("a server whose response is overdue for this long is unhealthy"),
        integer("max_trailing_logs").about("a server that is this many log entries behind is unhealthy"),
        unsigned("min_quorum").about("the leader never removes failed servers below this number of voters"),
        text("server_stabilization_time").about("how long a new server must be healthy before it votes"),
        boolean("disable_upgrade_migration"),
        text("redundancy_zone_tag"),
        text("upgrade_version_tag"),
    ],
};

pub(super) static CACHE: Schema = Schema {
    keys: &[
        integer("entry_fetch_max_burst").about("how many refreshes of one `?cached` answer may come at once"),
        float("entry_fetch_rate").about("the limit of refreshes of one `?cached` answer in a second"),
    ],
};

pub(super) static CLOUD: Schema = Schema {
    keys: &[
        text("resource_id"),
        text("client_id"),
        text("client_secret"),
        text("hostname"),
        text("auth_url"),
        text("scada_address"),
    ],
};

pub(super) static CONFIG_ENTRIES: Schema = Schema {
    keys: &[Key::of("bootstrap", Shape::Frees).about("config entries that the leader creates if they do not exist")],
};

pub(super) static AUTO_ENCRYPT: Schema = Schema {
    keys: &[
        boolean("tls").about("the client agent gets its certificate from a server"),
        texts("dns_san").about("more DNS names for that certificate"),
        texts("ip_san").about("more IP addresses for that certificate"),
        boolean("allow_tls").about("this server issues certificates to client agents"),
    ],
};

pub(super) static CONNECT: Schema = Schema {
    keys: &[
        boolean("enabled").about("turns the service mesh on"),
        text("ca_provider").about("the first CA of the mesh: `consul` or `vault`"),
        Key::of("ca_config", Shape::Free).about("the first settings of that CA"),
        boolean("enable_mesh_gateway_wan_federation").about("servers reach other datacenters through mesh gateways"),
        text("virtual_ip_cidr_v4"),
        text("virtual_ip_cidr_v6"),
        text("test_ca_leaf_root_change_spread").about("no effect; for Consul's own tests"),
    ],
};

pub(super) static CONSUL: Schema = Schema {
    keys: &[
        section("coordinate", &CONSUL_COORDINATE),
        section("raft", &CONSUL_RAFT),
        section("server", &CONSUL_SERVER),
    ],
};

static CONSUL_COORDINATE: Schema =
    Schema { keys: &[integer("update_batch_size"), integer("update_max_batches"), text("update_period")] };

static CONSUL_RAFT: Schema =
    Schema { keys: &[text("election_timeout"), text("heartbeat_timeout"), text("leader_lease_timeout")] };

static CONSUL_SERVER: Schema = Schema { keys: &[text("health_interval")] };

pub(super) static DNS_CONFIG: Schema = Schema {
    keys: &[
        boolean("allow_stale").about("any server may answer, not only the leader"),
        integer("a_record_limit").about("the most A or AAAA records in an answer; 0 means no limit"),
        boolean("disable_compression").about("names in answers are not compressed"),
        boolean("enable_truncate").about("an answer that was cut tells the client to ask again over TCP"),
        text("max_stale").about("if a server's last contact with the leader is older, the leader is asked"),
        text("node_ttl").about("the TTL of the records of nodes"),
        boolean("only_passing").about("also leaves out instances with a warning"),
        text("recursor_strategy").about("the order in which `recursors` are tried: `sequential` or `random`"),
        text("recursor_timeout").about("how long to wait for one of `recursors`"),
        text_map("service_ttl").about("the TTLs of services by name; a name may end in `*`"),
        integer("udp_answer_limit").about("how many records a client without EDNS gets over UDP"),
        boolean("enable_additional_node_meta_txt").about("adds a node's metadata as TXT records to other answers"),
        Key::of("soa", Shape::Whole(&SOA)),
        boolean("use_cache").about("a client agent answers from its cache, like `?cached`"),
        text("cache_max_age").about("with `use_cache`, a prepared query is executed again after this time"),
        boolean("prefer_namespace"),
    ],
};

static SOA: Schema = Schema {
    keys: &[
        unsigned("refresh").about("the refresh time of the SOA record, in seconds"),
        unsigned("retry").about("the retry time of the SOA record, in seconds"),
        unsigned("expire").about("the expiry of the SOA record, in seconds"),
        unsigned("min_ttl").about("how many seconds a resolver may cache that a name does not exist"),
    ],
};

pub(super) static GOSSIP: Schema = Schema {
    keys: &[
        integer("gossip_nodes").about("how many members get each round of gossip"),
        text("gossip_interval").about("the time between two rounds of gossip"),
        text("probe_interval").about("how often the agent probes one member"),
        text("probe_timeout").about("how long it waits before it asks others to probe that member"),
        integer("suspicion_mult").about("scales how long a member is suspected before it counts as failed"),
        integer("retransmit_mult").about("scales how often a message is passed on"),
    ],
};

pub(super) static HTTP_CONFIG: Schema = Schema {
    keys: &[
        texts("block_endpoints").about("requests for these routes get 403"),
        texts("allow_write_http_from").about("only these networks may send requests that write"),
        text_map("response_headers").about("headers for every response"),
        boolean("use_cache").about("`false` ignores `?cached`"),
        integer("max_header_bytes").about("the limit for the head of a request; by default, 1 MiB"),
        text("read_timeout").about("the time limit for reading a request"),
        text("read_header_timeout").about("the time limit for reading the head of a request"),
        text("write_timeout").about("the time limit for writing a response"),
        text("idle_timeout").about("a connection without a request is closed after this time"),
    ],
};

pub(super) static LIMITS: Schema = Schema {
    keys: &[
        integer("grpc_max_conns_per_client").about("the most gRPC connections from one address"),
        integer("http_max_conns_per_client").about("the most HTTP connections from one address"),
        integer("http_max_request_body_size"),
        text("https_handshake_timeout").about("the time limit for the TLS handshake of an HTTPS client"),
        section("request_limits", &REQUEST_LIMITS),
        text("rpc_client_timeout").about("the time limit of a call to a server, in addition to its wait"),
        text("rpc_handshake_timeout").about("how long a server waits for a new RPC connection to begin"),
        integer("rpc_max_burst").about("how many calls to servers may come at once, with `rpc_rate`"),
        integer("rpc_max_conns_per_client").about("the most RPC connections to a server from one address"),
        integer("rpc_max_header_bytes").about("the limit for the header of an RPC request"),
        float("rpc_rate").about("the limit of this agent's calls to servers in a second; -1 means none"),
        unsigned("kv_max_value_size").about("the largest value of a key, in bytes"),
        unsigned("state_quota_bytes").about("the servers refuse to let the state grow beyond this size"),
        unsigned("txn_max_req_len").about("the largest body of a transaction, in bytes"),
    ],
};

static REQUEST_LIMITS: Schema = Schema {
    keys: &[
        text("mode").about("`disabled`, `permissive` to only report, or `enforcing` to refuse requests over the rates"),
        float("read_rate").about("the limit of reads in a second at this server; -1 means none"),
        float("write_rate").about("the limit of writes in a second at this server; -1 means none"),
    ],
};

pub(super) static PEERING: Schema = Schema {
    keys: &[boolean("enabled").about("allows peering with other clusters"), boolean("test_allow_peer_registrations")],
};

pub(super) static PERFORMANCE: Schema = Schema {
    keys: &[
        text("leave_drain_time").about("how long a server that has left goes on serving client agents"),
        integer("raft_multiplier")
            .about("fixes the timeouts of Raft, from 1 to 10; without it, they adapt between 1 and 5"),
        text("rpc_hold_timeout").about("how long a request waits for an election"),
        text("grpc_keepalive_interval").about("how often an idle gRPC connection is pinged"),
        text("grpc_keepalive_timeout").about("how long to wait for the answer to that ping"),
        boolean("enable_xds_load_balancing"),
    ],
};

pub(super) static PORTS: Schema = Schema {
    keys: &[
        integer("dns").about("the port for DNS, over UDP and TCP; -1 turns it off"),
        integer("http").about("the port for HTTP; -1 turns it off"),
        integer("https").about("the port for HTTPS; by default off, or 8501 with `cluster.https`"),
        integer("serf_lan").about("the port for gossip within the datacenter"),
        integer("serf_wan").about("a server's port for gossip between datacenters; -1 turns it off"),
        integer("server").about("a server's port for RPC and Raft"),
        integer("grpc").about("the port for gRPC without TLS, such as Envoy's; -1 turns it off"),
        integer("grpc_tls").about("the port for gRPC with TLS; by default, 8503 on servers"),
        integer("proxy_min_port"),
        integer("proxy_max_port"),
        integer("sidecar_min_port").about("the lowest port that a sidecar gets if it names none"),
        integer("sidecar_max_port").about("the highest port that a sidecar gets if it names none"),
        integer("expose_min_port").about("the lowest port on which a proxy exposes a check"),
        integer("expose_max_port").about("the highest port on which a proxy exposes a check"),
    ],
};

pub(super) static RAFT_BOLTDB: Schema = Schema { keys: &[boolean("NoFreelistSync")] };

pub(super) static RAFT_LOGSTORE: Schema = Schema {
    keys: &[
        text("backend").about("no effect: Curule has one kind of log"),
        boolean("disable_log_cache").about("no effect: Curule has one kind of log"),
        section("verification", &RAFT_LOGSTORE_VERIFICATION),
        section("boltdb", &RAFT_LOGSTORE_BOLTDB),
        section("wal", &RAFT_LOGSTORE_WAL),
    ],
};

static RAFT_LOGSTORE_VERIFICATION: Schema =
    Schema { keys: &[boolean("enabled"), text("interval").about("no effect; not supported yet")] };

static RAFT_LOGSTORE_BOLTDB: Schema =
    Schema { keys: &[boolean("no_freelist_sync").about("no effect: Curule has one kind of log")] };

static RAFT_LOGSTORE_WAL: Schema =
    Schema { keys: &[integer("segment_size_mb").about("no effect: Curule has one kind of log")] };

pub(super) static RPC: Schema = Schema {
    keys: &[boolean("enable_streaming").about("this server offers the streaming backend to Consul's client agents")],
};

pub(super) static TELEMETRY: Schema = Schema {
    keys: &[
        section("certificate", &TELEMETRY_CERTIFICATE),
        text("circonus_api_app"),
        text("circonus_api_token"),
        text("circonus_api_url"),
        text("circonus_broker_id"),
        text("circonus_broker_select_tag"),
        text("circonus_check_display_name"),
        text("circonus_check_force_metric_activation"),
        text("circonus_check_id"),
        text("circonus_check_instance_id"),
        text("circonus_check_search_tag"),
        text("circonus_check_tags"),
        text("circonus_submission_interval"),
        text("circonus_submission_url"),
        boolean("disable_hostname").about("the names of gauges do not have the host's name"),
        boolean("disable_per_tenancy_usage_metrics").about("no effect"),
        boolean("enable_host_metrics").about("also reports the machine's CPU, memory and disk"),
        text("dogstatsd_addr").about("sends metrics to this DogStatsD address"),
        texts("dogstatsd_tags").about("tags for all metrics that go to DogStatsD"),
        boolean("retry_failed_connection"),
        boolean("filter_default").about("whether metrics that `prefix_filter` does not match are reported"),
        texts("prefix_filter").about("prefixes of metrics to report (`+`) or to leave out (`-`)"),
        text("metrics_prefix").about("the first part of the name of each metric"),
        text("prometheus_retention_time").about("a time above zero turns the format of Prometheus on"),
        text("statsd_address").about("sends metrics to this statsd address, over UDP"),
        text("statsite_address").about("sends metrics to this statsite address, over TCP"),
    ],
};

static TELEMETRY_CERTIFICATE: Schema = Schema {
    keys: &[
        boolean("enabled").about("reports when certificates expire"),
        text("cache_duration").about("no effect: the expiry is computed every five seconds"),
        integer("critical_threshold_days").about("logs an error this many days before a certificate expires"),
        integer("warning_threshold_days").about("logs a warning this many days before a certificate expires"),
        integer("info_threshold_days").about("logs an info this many days before a certificate expires"),
        boolean("exclude_auto_renewable").about("logs nothing about certificates that renew themselves"),
    ],
};

pub(super) static TLS: Schema = Schema {
    keys: &[
        section("defaults", &TLS_PROTOCOL),
        section("internal_rpc", &TLS_PROTOCOL),
        section("https", &TLS_PROTOCOL),
        section("grpc", &TLS_PROTOCOL),
    ],
};

static TLS_PROTOCOL: Schema = Schema {
    keys: &[
        text("ca_file").about("a file with the CAs that are trusted"),
        text("ca_path").about("a directory with the CAs that are trusted"),
        text("cert_file").about("this agent's certificate"),
        text("key_file").about("the private key of that certificate"),
        text("tls_min_version").about("the oldest version of TLS that is accepted, such as `TLSv1_3`"),
        text("tls_cipher_suites").about("the cipher suites for TLS 1.2, separated by commas"),
        text("tls_ecdh_curves").about("the curves for the key exchange, separated by commas"),
        boolean("verify_incoming").about("a client must show a certificate of a trusted CA"),
        boolean("verify_outgoing")
            .about("for RPC: calls use TLS, and need a server with a certificate of a trusted CA"),
        boolean("verify_server_hostname")
            .about("for RPC: a server's certificate must have the name `server.<datacenter>.<domain>`"),
        boolean("use_auto_cert").about("only in `tls.grpc`: proxies prefer the TLS port, with the issued certificate"),
    ],
};

pub(super) static UI_CONFIG: Schema = Schema {
    keys: &[
        boolean("enabled").about("serves the web UI"),
        text("dir").about("serves the files of this directory instead of the built-in UI"),
        text("content_path").about("the path of the UI; by default, `/ui/`"),
        text("metrics_provider"),
        texts("metrics_provider_files"),
        text("metrics_provider_options_json"),
        section("metrics_proxy", &UI_METRICS_PROXY),
        text_map("dashboard_url_templates"),
    ],
};

static UI_METRICS_PROXY: Schema =
    Schema { keys: &[text("base_url"), sections("add_headers", &UI_ADD_HEADER), texts("path_allowlist")] };

static UI_ADD_HEADER: Schema = Schema { keys: &[text("name"), text("value")] };

pub(super) static UNIX_SOCKETS: Schema = Schema {
    keys: &[
        text("group").about("the numeric group of the agent's Unix sockets"),
        text("mode").about("their permissions, in octal"),
        text("user").about("their owner, by name or number"),
    ],
};

pub(super) static XDS: Schema = Schema { keys: &[float("update_max_per_second")] };

pub(super) static AUDIT: Schema = Schema {
    keys: &[
        boolean("enabled").about("turns the audit log on"),
        Key::of("sink", Shape::SectionMap(&AUDIT_SINK)),
        boolean("rpc_enabled").about("a server also records RPC calls"),
    ],
};

static AUDIT_SINK: Schema = Schema {
    keys: &[
        text("type").about("must be `file`"),
        text("format").about("must be `json`"),
        text("path").about("the file of the audit log, or `/dev/stdout`"),
        text("delivery_guarantee").about("`best-effort`, or `enforced` to refuse requests that cannot be recorded"),
        text("mode").about("the permissions of new files, in octal"),
        integer("rotate_bytes").about("starts a new file at this size"),
        text("rotate_duration").about("starts a new file after this time; by default, 24 hours"),
        integer("rotate_max_files").about("how many old files stay; by default, all"),
    ],
};

pub(super) static SEGMENT: Schema =
    Schema { keys: &[text("advertise"), text("bind"), text("name"), integer("port"), boolean("rpc_listener")] };

pub(super) static KV_MIRROR: Schema = Schema {
    keys: &[
        text("datacenter").about("the datacenter whose keys are copied"),
        text("prefix").about("the keys to copy"),
        text("token").about("the token that reads them there"),
    ],
};

pub(super) static EXTERNAL_CHECKS: Schema = Schema {
    keys: &[
        boolean("enabled").about("the agent runs checks of services that have no agent"),
        texts("allowed_cidrs").about("the networks that these checks may connect to"),
        text("esm_service")
            .about("on servers: the name of consul-esm's service, if it is not `consul-esm`; empty for none"),
    ],
};

pub(super) static CLUSTER: Schema = Schema {
    keys: &[
        boolean("managed").about("the agent has its certificate, gossip key and tokens from `cluster init` or `join`"),
        text("invitation_file").about("a client agent that is no member joins with the invitation in this file"),
        boolean("https")
            .about("a server offers HTTPS to other hosts on port 8501, with a certificate from the cluster's root"),
        texts("https_names").about("further DNS names and IP addresses in that certificate"),
    ],
};

pub(super) static OFFLINE_DISCOVERY: Schema = Schema {
    keys: &[
        boolean("enabled").about("`false` makes a client agent ask a server for every lookup, and fail without one"),
        boolean("default_reads").about("during an outage, lookups without a consistency mode are answered too"),
        texts("services").about("services that a client agent keeps ready although nothing has looked them up"),
    ],
};

pub(super) static REPORTING: Schema =
    Schema { keys: &[section("license", &REPORTING_LICENSE), text("snapshot_retention_time")] };

static REPORTING_LICENSE: Schema = Schema { keys: &[boolean("enabled")] };
