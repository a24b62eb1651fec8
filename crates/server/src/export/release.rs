//! Releases of Consul, and the first release that has each kind of config entry and each field.
//!
//! A field that came with a patch release counts from the next minor release.

use std::fmt;

use serde_json::Value;

/// The major and minor version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release(pub u32, pub u32);

/// The kinds of config entries of the community edition, by minor version of Consul 1.
const KINDS: [(u32, &[&str]); 8] = [
    (7, &["proxy-defaults", "service-defaults", "service-resolver", "service-router", "service-splitter"]),
    (8, &["ingress-gateway", "terminating-gateway"]),
    (9, &["service-intentions"]),
    (10, &["mesh"]),
    (13, &["exported-services"]),
    (15, &["api-gateway", "bound-api-gateway", "http-route", "tcp-route", "inline-certificate"]),
    (16, &["jwt-provider"]),
    (19, &["file-system-certificate"]),
];

/// Fields that are newer than their record: the kind of record, the first release, and paths for [`values_at`].
const FIELDS: &[(&str, Release, &str)] = &[
    ("api-gateway", Release(1, 17), "Listeners.Override Listeners.Default"),
    ("auth method", Release(1, 8), "MaxTokenTTL"),
    ("auth method", Release(2, 1), "TokenNameFormat"),
    ("exported-services", Release(1, 14), "Services.Consumers.Peer"),
    ("http-route", Release(1, 17), "Rules.ResponseFilters Rules.Services.ResponseFilters"),
    ("http-route", Release(1, 17), "Rules.Filters.RetryFilter Rules.Filters.TimeoutFilter Rules.Filters.JWT"),
    ("ingress-gateway", Release(1, 11), "TLS.SDS Listeners.TLS Listeners.Services.TLS"),
    ("ingress-gateway", Release(1, 11), "Listeners.Services.RequestHeaders Listeners.Services.ResponseHeaders"),
    ("ingress-gateway", Release(1, 12), "TLS.CipherSuites TLS.TLSMinVersion TLS.TLSMaxVersion"),
    ("ingress-gateway", Release(1, 12), "Listeners.TLS.CipherSuites Listeners.TLS.TLSMinVersion"),
    ("ingress-gateway", Release(1, 12), "Listeners.TLS.TLSMaxVersion"),
    ("ingress-gateway", Release(1, 14), "Defaults Listeners.Services.MaxConcurrentRequests"),
    ("ingress-gateway", Release(1, 14), "Listeners.Services.MaxConnections Listeners.Services.MaxPendingRequests"),
    ("ingress-gateway", Release(1, 16), "Defaults.PassiveHealthCheck Listeners.Services.PassiveHealthCheck"),
    ("jwt-provider", Release(1, 17), "JSONWebKeySet.Remote.JWKSCluster"),
    ("jwt-provider", Release(1, 21), "JSONWebKeySet.Remote.UseSNI"),
    ("mesh", Release(1, 12), "TLS"),
    ("mesh", Release(1, 13), "HTTP"),
    ("mesh", Release(1, 14), "Peering"),
    ("mesh", Release(1, 16), "AllowEnablingPermissiveMutualTLS"),
    ("mesh", Release(1, 20), "ValidateClusters"),
    ("mesh", Release(1, 21), "HTTP.Incoming"),
    ("mesh", Release(2, 1), "TLS.*.ECDHCurves"),
    ("prepared query", Release(1, 14), "Service.Failover.Targets Service.Peer"),
    ("proxy-defaults", Release(1, 10), "Mode TransparentProxy"),
    ("proxy-defaults", Release(1, 15), "AccessLogs EnvoyExtensions"),
    ("proxy-defaults", Release(1, 16), "FailoverPolicy MutualTLSMode PrioritizeByLocality"),
    ("service", Release(1, 10), "SocketPath Proxy.Mode Proxy.TransparentProxy"),
    ("service", Release(1, 10), "Proxy.LocalServiceSocketPath Proxy.Upstreams.LocalBindSocketPath"),
    ("service", Release(1, 13), "Proxy.Upstreams.DestinationPeer"),
    ("service", Release(1, 15), "Proxy.AccessLogs Proxy.EnvoyExtensions"),
    ("service", Release(1, 16), "Locality"),
    ("service", Release(1, 22), "Ports"),
    ("service-defaults", Release(1, 10), "Mode TransparentProxy UpstreamConfig"),
    ("service-defaults", Release(1, 13), "Destination MaxInboundConnections"),
    ("service-defaults", Release(1, 14), "BalanceInboundConnections LocalConnectTimeoutMs LocalRequestTimeoutMs"),
    ("service-defaults", Release(1, 14), "UpstreamConfig.*.BalanceOutboundConnections"),
    ("service-defaults", Release(1, 14), "UpstreamConfig.*.PassiveHealthCheck.EnforcingConsecutive5xx"),
    ("service-defaults", Release(1, 15), "EnvoyExtensions UpstreamConfig.*.Peer"),
    ("service-defaults", Release(1, 16), "MutualTLSMode UpstreamConfig.*.PassiveHealthCheck.BaseEjectionTime"),
    ("service-defaults", Release(1, 16), "UpstreamConfig.*.PassiveHealthCheck.MaxEjectionPercent"),
    ("service-resolver", Release(1, 9), "LoadBalancer"),
    ("service-resolver", Release(1, 14), "Failover.*.Targets Redirect.Peer"),
    ("service-resolver", Release(1, 16), "Failover.*.Policy PrioritizeByLocality RequestTimeout"),
    ("service-router", Release(1, 11), "Routes.Destination.RequestHeaders Routes.Destination.ResponseHeaders"),
    ("service-router", Release(1, 14), "Routes.Destination.RetryOn"),
    ("service-router", Release(1, 15), "Routes.Destination.IdleTimeout"),
    ("service-router", Release(1, 18), "Routes.Match.HTTP.CaseInsensitive"),
    ("service-splitter", Release(1, 11), "Splits.RequestHeaders Splits.ResponseHeaders"),
    ("terminating-gateway", Release(1, 19), "Services.DisableAutoHostRewrite"),
];

impl Release {
    /// The range of releases that one can move from and back to.
    pub const OLDEST: Release = Release(1, 7);
    pub const NEWEST: Release = Release(2, 1);

    /// Reads `1.16`, `v1.16.3` or a gossip tag such as `1.16.3:abcdef`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Release> {
        let mut numbers = text.trim_start_matches('v').split('.');
        Some(Release(numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    }

    #[must_use]
    pub fn is_supported(self) -> bool {
        (Release::OLDEST..=Release::NEWEST).contains(&self)
    }

    /// The kinds of config entries that this release has.
    pub fn config_kinds(self) -> impl Iterator<Item = &'static str> {
        let known = KINDS.into_iter().filter(move |(minor, _)| self >= Release(1, *minor));
        known.flat_map(|(_, kinds)| kinds.iter().copied())
    }

    /// The fields of this kind of record that only later releases have.
    pub(super) fn later_fields(self, kind: &str) -> impl Iterator<Item = &'static str> {
        let later = FIELDS.iter().filter(move |(of, since, _)| *of == kind && self < *since);
        later.flat_map(|(_, _, paths)| paths.split(' '))
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// The values at a path such as `Failover.*.Targets`, without empty ones. A list stands for each of its items.
#[must_use]
pub fn values_at<'v>(record: &'v Value, path: &str) -> Vec<&'v Value> {
    let mut found = vec![record];
    for name in path.split('.') {
        let fields = found.into_iter().filter_map(Value::as_object).flatten();
        let values = fields.filter(|(key, _)| name == "*" || key.eq_ignore_ascii_case(name)).map(|(_, value)| value);
        found = values.flat_map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)).collect();
    }
    found.retain(|value| is_set(value));
    found
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(number) => number.as_u64() != Some(0),
        Value::String(text) => !text.is_empty() && text != "0s",
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => fields.values().any(is_set),
    }
}
