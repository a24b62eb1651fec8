//! A service in one row, as the routes of Consul's UI report it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;
use state::catalog::{CONNECT_PROXY, Node, NodeService};
use state::health::{CRITICAL, HealthCheck, PASSING, WARNING};

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct GatewayConfig {
    #[serde(skip_serializing_if = "is_zero")]
    pub associated_service_count: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(count: &usize) -> bool {
    *count == 0
}

/// Compat: empty lists are `null`.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Summary {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    pub name: String,
    pub datacenter: String,
    tags: Option<BTreeSet<String>>,
    nodes: Option<BTreeSet<String>>,
    external_sources: Option<BTreeSet<String>>,
    pub instance_count: usize,
    /// These count the checks of its sidecars too.
    checks_passing: usize,
    checks_warning: usize,
    checks_critical: usize,
    pub gateway_config: GatewayConfig,
    transparent_proxy: bool,
    connect_native: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peer_name: String,
    #[serde(skip)]
    pub has_proxy: bool,
    /// The node and the ID of each check that has been counted.
    #[serde(skip)]
    counted: BTreeSet<(String, String)>,
}

impl Summary {
    pub(super) fn named(name: &str, datacenter: &str) -> Self {
        Summary { name: name.to_owned(), datacenter: datacenter.to_owned(), ..Summary::default() }
    }

    fn count(&mut self, node: &Node, checks: &[Arc<HealthCheck>]) {
        for check in checks.iter().filter(|check| self.counted.insert((node.node.clone(), check.check_id.clone()))) {
            self.checks_passing += usize::from(check.status == PASSING);
            self.checks_warning += usize::from(check.status == WARNING);
            self.checks_critical += usize::from(check.status == CRITICAL);
        }
    }
}

/// By name and peer.
#[derive(Default)]
pub(super) struct Summaries(pub BTreeMap<(String, String), Summary>);

impl Summaries {
    pub(super) fn of(&mut self, name: &str, peer: &str) -> &mut Summary {
        let new = || Summary { peer_name: peer.to_owned(), ..Summary::named(name, "") };
        self.0.entry((name.to_owned(), peer.to_owned())).or_insert_with(new)
    }

    pub(super) fn add(&mut self, node: &Node, service: &NodeService, checks: &[Arc<HealthCheck>]) {
        let own = self.of(&service.service, &node.peer_name);
        own.kind.clone_from(&service.kind);
        own.datacenter.clone_from(&node.datacenter);
        own.instance_count += 1;
        own.connect_native |= service.connect.native;
        own.nodes.get_or_insert_default().insert(node.node.clone());
        for tag in &service.tags {
            own.tags.get_or_insert_default().insert(tag.clone());
        }
        let source = service.meta.as_ref().and_then(|meta| meta.get("external-source"));
        if let Some(source) = source.filter(|source| !source.is_empty()) {
            own.external_sources.get_or_insert_default().insert(source.clone());
        }
        own.count(node, checks);
        if service.kind == CONNECT_PROXY {
            let behind = self.of(&service.proxy.destination_service_name, &node.peer_name);
            behind.transparent_proxy =
                service.proxy.mode == "transparent" && (behind.transparent_proxy || !behind.has_proxy);
            behind.has_proxy = true;
            behind.count(node, checks);
        }
    }
}
