//! Computes the resources of one proxy, or those of one service for gRPC's libraries (`proxyless`).
//!
//! Invariants:
//! - The plan lists every input that was looked up. The caller watches those, and plans again when one changes.
//! - An upstream whose inputs are missing does not delay intentions or certificates.
//! - A setting that protects traffic and cannot be applied stops that traffic, with a warning.
//! - A stored value that Envoy would reject is not sent, because it would take other services' routes or listeners along.
//! - Names of listeners, clusters and statistics are those of Consul, because dashboards and overrides use them.

mod cluster;
mod destination;
mod endpoints;
mod expose;
mod extension;
mod gateway;
mod inbound;
mod jwt;
mod listener;
mod options;
mod peering;
mod proxyless;
mod reader;
mod route;
#[cfg(test)]
mod tests;
mod tls;
mod transparent;
mod upstream;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use serde_json::Value;
use state::catalog::{CONNECT_PROXY, ExposePath, NodeService, Proxy};
use state::config_entry::service_defaults::UpstreamLimits;
use state::config_entry::{Body, Mesh};

use self::extension::Extensions;
use self::options::Options;
pub(crate) use self::proxyless::plain_cluster;
use self::reader::Reader;
use crate::access_log::access_log;
use crate::input::{Content, Input, Readings};
use crate::{Resources, Version, proto};

/// The agent's settings that affect proxies.
#[derive(Debug, Clone)]
pub struct Settings {
    pub datacenter: String,
    /// Exposed checks may come from this address.
    pub agent_address: IpAddr,
    /// The version of Consul that the agent reports.
    pub agent_version: Version,
    /// `domain` and `alt_domain`.
    pub dns_domains: Vec<String>,
    /// Whether a connection is allowed if no intention matches.
    pub default_allows: bool,
    /// `enable_central_service_config`
    pub uses_central_defaults: bool,
}

/// A proxy as its agent or the catalog knows it.
#[derive(Debug, Clone, PartialEq)]
pub struct Registration {
    /// Without central defaults.
    pub service: Arc<NodeService>,
    /// The checks that the agent sends through this proxy.
    pub exposed_checks: Vec<ExposePath>,
    pub envoy_version: Option<Version>,
    /// It is only in the catalog. Central defaults then always apply.
    pub is_agentless: bool,
}

impl Registration {
    /// The service that the proxy acts for.
    #[must_use]
    pub fn identity(&self) -> &str {
        self.service.mesh_destination().unwrap_or(&self.service.service)
    }

    /// Refuses services that cannot be configured.
    pub fn check_kind(&self) -> Result<(), String> {
        if self.service.kind == CONNECT_PROXY || self.service.is_gateway() {
            return Ok(());
        }
        Err(format!("service {:?} is not a Connect proxy or gateway", self.service.id))
    }
}

/// The configuration of a proxy, as far as its inputs are known.
#[derive(Default)]
pub struct Plan {
    /// `None` while an input is missing that all resources depend on.
    pub resources: Option<Resources>,
    pub inputs: BTreeSet<Input>,
    /// The first attempt to read some input has not ended.
    pub is_pending: bool,
    /// Settings that were not applied, and why.
    pub warnings: BTreeSet<String>,
}

impl Plan {
    #[must_use]
    pub fn new(settings: &Settings, registration: &Registration, readings: &Readings) -> Self {
        let (mut reader, mut warnings) = (Reader::new(readings), BTreeSet::new());
        let resources = build(settings, registration, &mut reader, &mut warnings);
        Plan { resources, inputs: reader.inputs, is_pending: reader.is_pending, warnings }
    }
}

/// Collects the resources of one proxy. Each file of this module adds the methods for one subject.
struct Builder<'a, 'r> {
    settings: &'a Settings,
    registration: &'a Registration,
    /// With central defaults.
    proxy: &'a Proxy,
    options: &'a Options,
    mesh: &'a Mesh,
    trust_domain: &'a str,
    /// The roots of this cluster.
    roots: &'a str,
    access_log: Option<Value>,
    tracing: Option<Value>,
    extensions: Extensions,
    /// The service also accepts connections without mutual TLS.
    is_permissive: bool,
    /// For all clusters of a mesh gateway.
    gateway_limits: Option<&'r UpstreamLimits>,
    /// The upstream service that a resource is for, by the resource's name.
    upstream_of: BTreeMap<String, String>,
    reader: &'a mut Reader<'r>,
    warnings: &'a mut BTreeSet<String>,
    resources: Resources,
}

fn build(
    settings: &Settings,
    registration: &Registration,
    reader: &mut Reader<'_>,
    warnings: &mut BTreeSet<String>,
) -> Option<Resources> {
    // All are looked up before any is required, so that they are fetched concurrently.
    let (roots, mesh) = (reader.get(Input::Roots), reader.entry("mesh", "mesh"));
    let mut proxy = registration.service.proxy.clone();
    let uses_defaults = settings.uses_central_defaults || registration.is_agentless;
    let is_permissive = uses_defaults && reader.complete(registration.identity(), &mut proxy)?.is_permissive();
    let Content::Roots { trust_domain, pem } = roots? else { return None };
    let no_mesh = Mesh::default();
    let options: Options = options::decode(proxy.config.as_ref(), warnings);
    let mut builder = Builder {
        settings,
        registration,
        proxy: &proxy,
        options: &options,
        mesh: if let Some(Body::Mesh(mesh)) = mesh? { mesh } else { &no_mesh },
        trust_domain,
        roots: pem,
        access_log: access_log(&proxy.access_logs).map_err(|error| warnings.insert(error)).unwrap_or_default(),
        tracing: None,
        extensions: Extensions::default(),
        is_permissive,
        gateway_limits: None,
        upstream_of: BTreeMap::new(),
        reader,
        warnings,
        resources: Resources::default(),
    };
    builder.read_tracing();
    builder.extensions = builder.extensions_of(&proxy);
    builder.add_roots(tls::ROOTS, pem);
    if registration.service.is_gateway() {
        builder.add_gateway()
    } else {
        builder.add_sidecar()
    }
    builder.resources.is_partial = builder.reader.misses > 0;
    Some(builder.resources)
}

impl Builder<'_, '_> {
    fn add_sidecar(&mut self) {
        self.add_leaf(self.registration.identity(), Vec::new());
        if self.extensions.is_waiting {
            return;
        }
        self.add_inbound();
        if !self.extensions.is_blocked {
            self.add_exposed_paths();
            self.add_upstreams();
            self.add_transparent_listener();
            self.apply_patches();
        }
    }

    fn warn(&mut self, warning: impl Into<String>) {
        self.warnings.insert(warning.into());
    }

    /// Whether a stored setting has passed one of the `envoy_rules`. If not, warns of the consequence.
    fn accepts(&mut self, consequence: &str, checked: Result<(), String>) -> bool {
        checked.map_err(|fault| self.warn(format!("{consequence}: {fault}"))).is_ok()
    }

    /// Parses one of the `envoy_*_json` settings; `None`, with a warning, if it is invalid.
    fn parse_override(&mut self, setting: &str, message: &str, text: &str) -> Option<Value> {
        proto::parse(message, text).map_err(|error| self.warn(format!("{setting} is invalid: {error}"))).ok()
    }
}
