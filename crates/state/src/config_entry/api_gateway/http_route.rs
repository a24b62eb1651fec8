//! Sends the requests of a gateway's HTTP listeners to services (`http-route`).

use std::collections::BTreeMap;

use acl::{Need, Resource};
use go::{Case as _, quote};
use serde::{Deserialize, Serialize};
use wire::duration::GoDuration;

use super::ext_proc::ExtProc;
use super::{ExtAuthz, GATEWAY, Jwt, Reference, Status, check_parents, check_service, set_default_kind};
use crate::config_entry::gateway::ServiceTls;
use crate::config_entry::service_defaults::{UpstreamLimits, is_domain_name};
use crate::config_entry::service_router::is_method;
use crate::config_entry::{Meta, Rules, check_meta, unset};

/// `structs.HTTPRouteConfigEntry`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HttpRoute {
    pub name: String,
    pub parents: Option<Vec<Reference>>,
    pub rules: Option<Vec<Rule>>,
    pub hostnames: Option<Vec<String>>,
    pub status: Status,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Rule {
    pub filters: Filters,
    pub response_filters: ResponseFilters,
    pub matches: Option<Vec<Match>>,
    pub services: Option<Vec<Service>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Match {
    pub headers: Option<Vec<NamedMatch>>,
    pub method: String,
    pub path: PathMatch,
    pub query: Option<Vec<NamedMatch>>,
}

/// A condition on a header or a query parameter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NamedMatch {
    pub r#match: String,
    pub name: String,
    pub value: String,
    /// Only for headers.
    #[serde(skip_serializing_if = "unset")]
    pub invert: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PathMatch {
    pub r#match: String,
    pub value: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Service {
    pub name: String,
    /// With 0, it gets no requests, unless all services of its rule have that weight.
    #[serde(default = "default_weight")]
    pub weight: i64,
    pub filters: Filters,
    pub response_filters: ResponseFilters,
    #[serde(rename = "TLS", skip_serializing_if = "unset")]
    pub tls: Option<ServiceTls>,
    #[serde(skip_serializing_if = "unset")]
    pub limits: Option<UpstreamLimits>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Filters {
    pub headers: Option<Vec<HeaderFilter>>,
    #[serde(rename = "URLRewrite")]
    pub url_rewrite: Option<UrlRewrite>,
    pub retry_filter: Option<RetryFilter>,
    pub timeout_filter: Option<TimeoutFilter>,
    #[serde(rename = "JWT")]
    pub jwt: Option<Jwt>,
    #[serde(skip_serializing_if = "unset")]
    pub ext_proc: Vec<ExtProc>,
    #[serde(skip_serializing_if = "unset")]
    pub ext_authz: Option<ExtAuthz>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ResponseFilters {
    pub headers: Option<Vec<HeaderFilter>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HeaderFilter {
    pub add: Option<BTreeMap<String, String>>,
    pub remove: Option<Vec<String>>,
    pub set: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UrlRewrite {
    pub path: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RetryFilter {
    pub num_retries: u32,
    pub retry_on: Option<Vec<String>>,
    pub retry_on_status_codes: Option<Vec<u32>>,
    pub retry_on_connect_failure: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TimeoutFilter {
    #[serde(with = "wire::weak::span")]
    pub request_timeout: GoDuration,
    #[serde(with = "wire::weak::span")]
    pub idle_timeout: GoDuration,
}

fn default_weight() -> i64 {
    1
}

impl Rules for HttpRoute {
    fn name(&self) -> &str {
        &self.name
    }

    fn read_needs(&self) -> Vec<Need<'_>> {
        vec![Need::read(Resource::Mesh)]
    }

    fn write_needs(&self) -> Vec<Need<'_>> {
        vec![Need::write(Resource::Mesh)]
    }

    fn related(&self) -> Vec<&str> {
        let services = self.rules.iter().flatten().flat_map(|rule| rule.services.iter().flatten());
        services.map(|service| service.name.as_str()).collect()
    }

    fn normalize(&mut self) -> Result<(), String> {
        set_default_kind(&mut self.parents, GATEWAY);
        for rule in self.rules.iter_mut().flatten() {
            for one in rule.matches.iter_mut().flatten() {
                one.method = one.method.upper_case();
                if one.path.r#match.is_empty() {
                    one.path = PathMatch { r#match: "prefix".into(), value: "/".into() };
                }
            }
            // Go's clients send 0 for a weight that is not set.
            let is_weighted = rule.services.iter().flatten().any(|service| service.weight > 0);
            for service in rule.services.iter_mut().flatten().filter(|service| service.weight != 0 || !is_weighted) {
                service.weight = service.weight.max(1);
            }
        }
        Ok(())
    }

    fn validate(&self, meta: &Meta) -> Result<(), String> {
        for host in self.hostnames.iter().flatten() {
            if !is_domain_name(host) {
                return Err(format!("host {} must be a valid DNS hostname", quote(host)));
            }
            if host.contains('*') {
                return Err(format!("host {} must not be a wildcard", quote(host)));
            }
        }
        check_parents(self.parents.as_deref())?;
        check_meta(meta)?;
        check_each("Rule", self.rules.as_deref(), |rule| {
            check_each("Match", rule.matches.as_deref(), Match::validate)?;
            check_each("Service", rule.services.as_deref(), |own| check_service(own.tls.as_ref(), own.limits.as_ref()))
        })
    }
}

/// The first error in a list, with its position.
fn check_each<T>(field: &str, items: Option<&[T]>, check: impl Fn(&T) -> Result<(), String>) -> Result<(), String> {
    let mut items = items.unwrap_or_default().iter().enumerate();
    items.try_for_each(|(at, item)| check(item).map_err(|error| format!("{field}[{at}], {error}")))
}

/// `regex` is allowed everywhere.
fn check_type(given: &str, others: &[&str]) -> Result<(), String> {
    if given == "regex" || others.contains(&given) {
        return Ok(());
    }
    Err(format!("match type should be one of {}, or regex", others.join(", ")))
}

impl Match {
    fn validate(&self) -> Result<(), String> {
        if !self.method.is_empty() && !is_method(&self.method) {
            return Err(format!("Method contains an invalid method {}", quote(&self.method)));
        }
        check_each("Query", self.query.as_deref(), |one| one.validate(&["present", "exact"]))?;
        if self.query.iter().flatten().any(|one| one.invert) {
            return Err("Invert is only valid for Headers".into());
        }
        check_each("Headers", self.headers.as_deref(), |one| one.validate(&["present", "exact", "prefix", "suffix"]))?;
        let PathMatch { r#match: how, value } = &self.path;
        check_type(how, &["exact", "prefix"]).map_err(|error| format!("Path, {error}"))?;
        if how != "regex" && !value.starts_with('/') {
            return Err(format!("Path, {how} type match doesn't start with '/': {}", quote(value)));
        }
        Ok(())
    }
}

impl NamedMatch {
    fn validate(&self, types: &[&str]) -> Result<(), String> {
        if self.name.is_empty() { Err("missing required Name field".into()) } else { check_type(&self.r#match, types) }
    }
}
