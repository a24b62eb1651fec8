//! API gateways (`api-gateway`) with their routes (`http-route`, `tcp-route`).
//!
//! Invariants: these entries may be written in any order. Whether they fit together is reported in their status, which
//! only the leader writes (`binding.rs`).

mod binding;
pub mod ext_proc;
pub mod http_route;
mod status;
mod tcp_route;

use std::collections::{BTreeMap, BTreeSet};

use acl::{Need, Resource};
use go::{Case as _, quote};
use serde::{Deserialize, Serialize};

pub use self::binding::{BoundApiGateway, BoundListener, status_updates};
pub use self::http_route::HttpRoute;
pub use self::status::{Condition, Reference, Status};
pub use self::tcp_route::{TcpRoute, TcpService};
use super::gateway::{GatewayTls, Sds, ServiceTls};
use super::mesh::check_tls;
use super::service_defaults::UpstreamLimits;
use super::{Meta, Rules, check_meta, unset};

const GATEWAY: &str = "api-gateway";
/// The kind of the entries that the leader derives from a gateway and its routes.
pub(crate) const BOUND: &str = "bound-api-gateway";

/// `structs.APIGatewayConfigEntry`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiGateway {
    pub name: String,
    /// The defaults of all listeners.
    #[serde(rename = "TLS", skip_serializing_if = "unset")]
    pub tls: GatewayTls,
    pub listeners: Vec<Listener>,
    /// For the services that routes lead to.
    #[serde(skip_serializing_if = "unset")]
    pub defaults: Option<UpstreamLimits>,
    #[serde(skip_serializing_if = "unset")]
    pub ext_authz: Option<ExtAuthz>,
    pub status: Status,
}

/// Turns the extension `builtin/ext-authz` on or off for a gateway or a rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ExtAuthz {
    pub enabled: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Listener {
    pub name: String,
    pub hostname: String,
    pub port: i64,
    pub protocol: String,
    #[serde(rename = "TLS")]
    pub tls: ListenerTls,
    #[serde(skip_serializing_if = "unset")]
    pub r#override: Option<Policy>,
    #[serde(skip_serializing_if = "unset")]
    pub default: Option<Policy>,
    #[serde(rename = "MaxRequestHeadersKB", skip_serializing_if = "unset")]
    pub max_request_headers_kb: Option<u32>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ListenerTls {
    pub certificates: Option<Vec<Reference>>,
    #[serde(rename = "SDS", skip_serializing_if = "unset")]
    pub sds: Option<Sds>,
    pub max_version: String,
    pub min_version: String,
    pub cipher_suites: Option<Vec<String>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Policy {
    #[serde(rename = "JWT", skip_serializing_if = "unset")]
    pub jwt: Option<Jwt>,
}

/// JWT settings of gateways are an Enterprise feature, so every key in here is refused.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Jwt {}

impl Rules for ApiGateway {
    fn name(&self) -> &str {
        &self.name
    }

    fn read_needs(&self) -> Vec<Need<'_>> {
        vec![Need::read(Resource::Service(&self.name))]
    }

    fn write_needs(&self) -> Vec<Need<'_>> {
        vec![Need::write(Resource::Mesh)]
    }

    fn normalize(&mut self) -> Result<(), String> {
        for listener in &mut self.listeners {
            listener.protocol = listener.protocol.lower_case();
            set_default_kind(&mut listener.tls.certificates, "inline-certificate");
        }
        Ok(())
    }

    fn validate(&self, meta: &Meta) -> Result<(), String> {
        check_meta(meta)?;
        if self.listeners.is_empty() {
            return Err("api gateway must have at least one listener".into());
        }
        let (mut names, mut ports) = (BTreeSet::new(), BTreeMap::new());
        for listener in &self.listeners {
            let name = quote(&listener.name);
            if !listener.name.split('.').all(is_label) {
                return Err(format!(
                    "listener name {name} is invalid, must be at least 1 character and contain only letters, numbers, \
                     or dashes"
                ));
            }
            if !names.insert(&listener.name) {
                return Err(format!("found multiple listeners with the name {name}"));
            }
            if let Some(other) = ports.insert(listener.port, listener)
                && (other.hostname != listener.hostname || other.protocol != listener.protocol)
            {
                return Err(format!("listeners {} and {name} cannot be merged", quote(&other.name)));
            }
        }
        self.tls.validate()?;
        self.tls.sds.as_ref().map_or(Ok(()), |sds| sds.validate(false))?;
        self.defaults
            .as_ref()
            .and_then(UpstreamLimits::fault)
            .map_or(Ok(()), |fault| Err(format!("Defaults: {fault}")))?;
        let has_cluster = self.tls.sds.as_ref().is_some_and(|sds| !sds.cluster_name.is_empty());
        self.listeners.iter().try_for_each(|listener| listener.validate(has_cluster))
    }
}

fn is_label(label: &str) -> bool {
    let has_valid_bytes = label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    has_valid_bytes && !label.is_empty() && label.trim_matches('-') == label
}

impl Listener {
    fn validate(&self, inherits_sds_cluster: bool) -> Result<(), String> {
        match (self.protocol.as_str(), self.hostname.as_str()) {
            ("http" | "http2" | "grpc", _) | ("tcp", "") => {}
            ("tcp", _) => return Err("hostname specification is not supported when using TCP".into()),
            (other, _) => {
                return Err(format!(
                    "unsupported listener protocol {}, must be one of 'tcp', 'http', 'http2', or 'grpc'",
                    quote(other)
                ));
            }
        }
        if !(1..=65535).contains(&self.port) {
            return Err(format!("listener port {} not in the range 1-65535", self.port));
        }
        if self.hostname.strip_prefix("*.").unwrap_or(&self.hostname).contains('*') {
            let host = quote(&self.hostname);
            return Err(format!(
                "host {host} is not valid, a wildcard specifier is only allowed as the left-most label"
            ));
        }
        for Reference { kind, name, .. } in self.tls.certificates.iter().flatten() {
            if !matches!(kind.as_str(), "inline-certificate" | "file-system-certificate") {
                return Err(format!(
                    "unsupported certificate kind: {}, must be 'file-system-certificate' or 'inline-certificate'",
                    quote(kind)
                ));
            }
            if name.is_empty() {
                return Err("certificate reference must have a name".into());
            }
        }
        if let Some(sds) = self.tls.sds.as_ref().filter(|sds| !unset(*sds)) {
            if self.tls.certificates.iter().flatten().next().is_some() {
                return Err("a listener cannot have both TLS.Certificates and TLS.SDS".into());
            }
            sds.validate(inherits_sds_cluster)?;
        }
        check_tls(&self.tls.min_version, &self.tls.max_version, self.tls.cipher_suites.as_deref().unwrap_or_default())
    }

    /// Whether it takes requests for this host.
    #[must_use]
    pub fn serves(&self, host: &str) -> bool {
        match self.hostname.strip_prefix('*') {
            Some(suffix) => host.ends_with(suffix) || suffix.strip_prefix('.') == Some(host),
            None => self.hostname.is_empty() || self.hostname == host,
        }
    }
}

fn set_default_kind(references: &mut Option<Vec<Reference>>, kind: &str) {
    for reference in references.iter_mut().flatten().filter(|reference| reference.kind.is_empty()) {
        reference.kind = kind.into();
    }
}

/// Checks the settings of a service that a route leads to.
fn check_service(tls: Option<&ServiceTls>, limits: Option<&UpstreamLimits>) -> Result<(), String> {
    tls.and_then(|tls| tls.sds.as_ref()).map_or(Ok(()), |sds| sds.validate(true))?;
    limits.and_then(UpstreamLimits::fault).map_or(Ok(()), |fault| Err(format!("Limits: {fault}")))
}

fn check_parents(parents: Option<&[Reference]>) -> Result<(), String> {
    let mut known = BTreeSet::new();
    for parent in parents.unwrap_or_default() {
        if parent.kind != GATEWAY {
            return Err(format!("unsupported parent kind: {}, must be '{GATEWAY}'", quote(&parent.kind)));
        }
        if !known.insert((&parent.name, &parent.section_name)) {
            return Err("route parents must be unique".into());
        }
    }
    Ok(())
}
