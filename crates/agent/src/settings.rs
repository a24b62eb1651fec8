//! The agent's part of the configuration.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use state::catalog::{Locality, Node};

use crate::OwnTokens;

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
    /// The CAs that checks trust, and their client certificate (`enable_agent_tls_for_checks`).
    pub check_tls: net::tls::Settings,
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
