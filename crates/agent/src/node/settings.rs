//! The agent's part of the configuration.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use cluster::Cluster;
use local::check::definition::Kind;
use state::catalog::{Locality, Node};

use crate::OwnTokens;

/// How long the answer to a change waits for the catalog at most, even if `rpc_hold_timeout` is longer.
const CATALOG_PATIENCE_MAX: Duration = Duration::from_secs(10);
/// And at least, even if it is shorter.
const CATALOG_PATIENCE_MIN: Duration = Duration::from_secs(3);
/// Services that stay critical are looked for at least this often.
const REAP_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Settings of an agent. Names follow the configuration keys.
#[derive(Debug, Clone)]
pub struct Settings {
    pub datacenter: String,
    pub node_name: String,
    pub node_id: String,
    pub advertise_address: String,
    pub tagged_addresses: BTreeMap<String, String>,
    pub locality: Option<Locality>,
    /// The tokens of the configuration.
    pub tokens: OwnTokens,
    /// The file that stores tokens set through the API (`acl.enable_token_persistence`).
    pub tokens_file: Option<PathBuf>,
    /// The directory for registrations; `None` stores nothing (`-dev`).
    pub data_dir: Option<PathBuf>,
    pub sync_interval: Duration,
    pub check_update_interval: Duration,
    pub check_output_max: usize,
    /// Redirects are not followed, whatever a check's definition says.
    pub disable_check_redirects: bool,
    /// A check gets an extra run when its port on this machine closes or opens.
    pub watches_ports: bool,
    /// How long a port must stay closed before that.
    pub port_watch_delay: Duration,
    /// The CAs that checks trust, and their client certificate (`enable_agent_tls_for_checks`).
    pub check_tls: net::tls::Settings,
    /// Set if the agent runs checks of the catalog: the networks that they may connect to.
    pub external_checks: Option<net::networks::Networks>,
    /// While this service is healthy, the leader leaves those checks to it.
    pub esm_service: String,
    pub check_deregister_interval_min: Duration,
    pub check_reap_interval: Duration,
    pub enable_local_script_checks: bool,
    pub enable_remote_script_checks: bool,
    pub enable_remote_exec: bool,
    pub disable_coordinates: bool,
    /// Whether central defaults are merged into the proxies of this agent (`enable_central_service_config`).
    pub central_service_config: bool,
    /// Ports that sidecars get when they are given none (`ports.sidecar_min_port`, `ports.sidecar_max_port`).
    pub sidecar_ports: RangeInclusive<i64>,
    /// The ports on which sidecars expose checks.
    pub expose_ports: RangeInclusive<i64>,
}

/// The settings that a reload can change.
#[derive(Debug, Clone)]
pub struct Reloadable {
    pub node_meta: BTreeMap<String, String>,
    pub discard_check_output: bool,
    pub enable_debug: bool,
}

impl Settings {
    /// The settings of the rules for services and checks.
    pub(crate) fn of_local(
        &self,
        reloadable: &Reloadable,
        cluster: &Cluster,
        unavailable: Vec<(Kind, String)>,
    ) -> local::Settings {
        local::Settings {
            node: self.node(reloadable.node_meta.clone()),
            has_acls: cluster.acls_enabled(),
            is_durable: self.data_dir.is_some(),
            sync_interval: self.sync_interval,
            check_update_interval: self.check_update_interval,
            catalog_patience: cluster.hold().clamp(CATALOG_PATIENCE_MIN, CATALOG_PATIENCE_MAX),
            check_output_max: self.check_output_max,
            discard_check_output: reloadable.discard_check_output,
            check_deregister_interval_min: self.check_deregister_interval_min,
            check_reap_interval: self.check_reap_interval.min(REAP_INTERVAL_MAX),
            enable_local_script_checks: self.enable_local_script_checks,
            enable_remote_script_checks: self.enable_remote_script_checks,
            unavailable,
            sidecar_ports: self.sidecar_ports.clone(),
            expose_ports: self.expose_ports.clone(),
        }
    }

    /// This node as it is registered.
    #[must_use]
    pub fn node(&self, meta: BTreeMap<String, String>) -> Node {
        Node {
            id: self.node_id.clone(),
            node: self.node_name.clone(),
            address: self.advertise_address.clone(),
            datacenter: self.datacenter.clone(),
            tagged_addresses: Some(self.tagged_addresses.clone()),
            meta: Some(meta),
            locality: self.locality.clone(),
            ..Node::default()
        }
    }
}
