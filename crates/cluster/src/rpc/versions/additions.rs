//! Finds the methods, fields and values in a call that a version of Consul does not know.
//!
//! Each method declares its own in its `MethodSpec`. Those of config entries are listed here. Each has a version from
//! which on all releases have it. Versions up to 1.16.3 were read from Consul's source. Later ones were not checked
//! against a release.
//! Not here: fields that only describe a registration, such as `Locality` or the interval of a check. An agent that
//! could not write them would take its services out of the catalog.

use bytes::Bytes;
use wire::msgpack::RawValue;

use super::Version;
use super::condition::holds;
use crate::rpc::{Fields, unwrapped};
use crate::{Arguments, MethodSpec};

/// A version, and the conditions (see `condition.rs`) of which each needs that version.
pub type Addition = ([i64; 3], &'static [&'static str]);

/// Fields that many methods have.
const COMMON: &[Addition] = &[([1, 13, 0], &["PeerName", "MergeCentralConfig"])];

/// The first feature of this call that a version does not know, and the version that it needs.
pub(crate) fn unknown_to(version: Version, method: &MethodSpec, args: &[u8]) -> Option<(String, Version)> {
    if let Some(since) = method.first_version.filter(|since| version < *since) {
        return Some((method.name.to_owned(), since));
    }
    let in_call = |args: &[u8]| {
        let additions = COMMON.iter().chain(method.later_fields).copied();
        Some(describe(method.name, later_in_use(additions, version, args).next()?))
    };
    let in_entry = |kind: &str, entry: &[u8]| Some(describe(kind, later_in_use(of_kind(kind), version, entry).next()?));
    match method.arguments {
        Arguments::Fields | Arguments::Value | Arguments::Registration | Arguments::Transaction => in_call(args),
        Arguments::KindOfConfigEntry => in_entry(&Fields::decode(args).ok()?.get::<String>("Kind").ok()?, &[]),
        Arguments::ConfigEntry | Arguments::ConfigEntryToDelete => {
            let (kind, request) = unwrapped(args)?;
            let entry: RawValue = request.get("Entry").ok()?;
            // An entry of `proxy-defaults` is inside a byte string.
            let entry = entry.decode::<Bytes>().unwrap_or_else(|_| entry.into_bytes());
            in_entry(&kind, &entry).or_else(|| in_call(&request.encode().ok()?))
        }
    }
}

/// The fields of an encoded config entry that a version does not know. An empty name stands for the whole kind.
pub fn unknown_in_entry(version: Version, kind: &str, entry: &[u8]) -> Vec<&'static str> {
    later_in_use(of_kind(kind), version, entry).map(|(field, _)| field).collect()
}

fn describe(name: &str, (used, since): (&str, Version)) -> (String, Version) {
    (if used.is_empty() { name.to_owned() } else { format!("{name} with {used}") }, since)
}

fn of_kind(kind: &str) -> impl Iterator<Item = Addition> {
    let rows = ENTRIES.iter().filter(move |(prefix, ..)| kind.starts_with(prefix));
    rows.map(|(_, since, conditions)| (*since, *conditions))
}

fn later_in_use(
    additions: impl Iterator<Item = Addition>,
    version: Version,
    args: &[u8],
) -> impl Iterator<Item = (&'static str, Version)> {
    let later = additions.filter(move |(since, _)| version.0 < *since);
    let conditions = later.flat_map(|(since, conditions)| conditions.iter().map(move |used| (*used, Version(since))));
    conditions.filter(|(condition, _)| holds(condition, args))
}

/// The kind itself is new.
const WHOLE: &[&str] = &[""];

/// By kind of config entry. The empty kind stands for all.
const ENTRIES: &[(&str, [i64; 3], &[&str])] = &[
    ("api-gateway", [1, 15, 0], WHOLE),
    ("api-gateway", [1, 17, 0], &["Listeners.Default", "Listeners.Override"]),
    ("api-gateway", [1, 22, 0], &["Listeners.MaxRequestHeadersKB"]),
    ("api-gateway", [2, 0, 0], &["TLS", "Defaults", "Listeners.TLS.SDS"]),
    ("api-gateway", [2, 1, 0], &["ExtAuthz", "Defaults.PassiveHealthCheck"]),
    ("api-gateway", [2, 1, 0], &["Listeners.Protocol=http2", "Listeners.Protocol=grpc"]),
    ("bound-api-gateway", [1, 15, 0], WHOLE),
    ("exported-services", [1, 11, 0], WHOLE),
    ("exported-services", [1, 14, 0], &["Services.Consumers.Peer"]),
    ("exported-services", [1, 16, 0], &["Services.Consumers.SamenessGroup"]),
    ("file-system-certificate", [1, 19, 0], WHOLE),
    ("http-route", [1, 15, 0], WHOLE),
    (
        "http-route",
        [1, 17, 0],
        &["Rules.ResponseFilters", "Rules.Filters.JWT", "Rules.Filters.RetryFilter", "Rules.Filters.TimeoutFilter"],
    ),
    ("http-route", [1, 17, 0], &["Rules.Services.ResponseFilters", "Rules.Services.Filters.JWT"]),
    ("http-route", [1, 17, 0], &["Rules.Services.Filters.RetryFilter", "Rules.Services.Filters.TimeoutFilter"]),
    ("http-route", [2, 0, 0], &["Rules.Services.TLS", "Rules.Services.Limits"]),
    ("http-route", [2, 1, 0], &["Rules.Matches.Headers.Invert", "Rules.Services.Limits.PassiveHealthCheck"]),
    ("http-route", [2, 1, 0], &["Rules.Filters.ExtAuthz", "Rules.Services.Filters.ExtAuthz"]),
    ("http-route", [2, 1, 0], &["Rules.Filters.ExtProc", "Rules.Services.Filters.ExtProc"]),
    ("ingress-gateway", [1, 8, 0], WHOLE),
    ("ingress-gateway", [1, 11, 0], &["TLS.SDS", "Listeners.TLS", "Listeners.Services.TLS"]),
    ("ingress-gateway", [1, 11, 0], &["Listeners.Services.RequestHeaders", "Listeners.Services.ResponseHeaders"]),
    ("ingress-gateway", [1, 12, 0], &["TLS.TLSMinVersion", "TLS.TLSMaxVersion", "TLS.CipherSuites"]),
    (
        "ingress-gateway",
        [1, 12, 0],
        &["Listeners.TLS.TLSMinVersion", "Listeners.TLS.TLSMaxVersion", "Listeners.TLS.CipherSuites"],
    ),
    ("ingress-gateway", [1, 14, 0], &["Defaults", "Listeners.Services.MaxConnections"]),
    (
        "ingress-gateway",
        [1, 14, 0],
        &["Listeners.Services.MaxPendingRequests", "Listeners.Services.MaxConcurrentRequests"],
    ),
    ("ingress-gateway", [1, 15, 0], &["Defaults.PassiveHealthCheck", "Listeners.Services.PassiveHealthCheck"]),
    ("ingress-gateway", [1, 16, 0], &["Defaults.*.BaseEjectionTime", "Defaults.*.MaxEjectionPercent"]),
    (
        "ingress-gateway",
        [1, 16, 0],
        &["Listeners.Services.*.BaseEjectionTime", "Listeners.Services.*.MaxEjectionPercent"],
    ),
    ("ingress-gateway", [2, 0, 0], &["Defaults.*.Consecutive5xx", "Listeners.Services.*.Consecutive5xx"]),
    (
        "ingress-gateway",
        [2, 0, 0],
        &["Defaults.*.ConsecutiveGatewayFailure", "Listeners.Services.*.ConsecutiveGatewayFailure"],
    ),
    (
        "ingress-gateway",
        [2, 0, 0],
        &["Defaults.*.EnforcingConsecutiveGatewayFailure", "Listeners.Services.*.EnforcingConsecutiveGatewayFailure"],
    ),
    ("inline-certificate", [1, 15, 0], WHOLE),
    ("jwt-provider", [1, 16, 0], WHOLE),
    ("jwt-provider", [1, 16, 1], &["JSONWebKeySet.Remote.JWKSCluster"]),
    ("jwt-provider", [1, 21, 0], &["JSONWebKeySet.Remote.UseSNI"]),
    ("mesh", [1, 10, 0], WHOLE),
    ("mesh", [1, 12, 0], &["TLS"]),
    ("mesh", [1, 13, 0], &["HTTP"]),
    ("mesh", [1, 14, 0], &["Peering"]),
    ("mesh", [1, 16, 0], &["AllowEnablingPermissiveMutualTLS"]),
    ("mesh", [1, 20, 0], &["ValidateClusters"]),
    ("mesh", [1, 20, 1], &["HTTP.Incoming"]),
    ("mesh", [2, 1, 0], &["TLS.*.ECDHCurves"]),
    ("proxy-defaults", [1, 10, 0], &["Mode", "TransparentProxy"]),
    ("proxy-defaults", [1, 15, 0], &["AccessLogs", "EnvoyExtensions"]),
    ("proxy-defaults", [1, 16, 0], &["FailoverPolicy", "MutualTLSMode", "PrioritizeByLocality"]),
    ("sameness-group", [1, 16, 0], WHOLE),
    ("service-defaults", [1, 10, 0], &["Mode", "TransparentProxy", "UpstreamConfig"]),
    ("service-defaults", [1, 13, 0], &["Destination", "MaxInboundConnections"]),
    ("service-defaults", [1, 14, 0], &["BalanceInboundConnections", "LocalConnectTimeoutMs", "LocalRequestTimeoutMs"]),
    ("service-defaults", [1, 14, 0], &["UpstreamConfig.*.BalanceOutboundConnections"]),
    (
        "service-defaults",
        [1, 14, 0],
        &["UpstreamConfig.*.*.EnforcingConsecutive5xx", "UpstreamConfig.*.*.EnforcingConsecutive5xx=0"],
    ),
    ("service-defaults", [1, 15, 0], &["EnvoyExtensions", "UpstreamConfig.*.Peer"]),
    ("service-defaults", [1, 16, 0], &["MutualTLSMode", "UpstreamConfig.*.*.BaseEjectionTime"]),
    (
        "service-defaults",
        [1, 16, 0],
        &["UpstreamConfig.*.*.MaxEjectionPercent", "UpstreamConfig.*.*.MaxEjectionPercent=0"],
    ),
    ("service-defaults", [1, 17, 0], &["RateLimits"]),
    ("service-defaults", [1, 22, 0], &["MaxRequestHeadersKB"]),
    (
        "service-defaults",
        [2, 0, 0],
        &["UpstreamConfig.*.*.Consecutive5xx", "UpstreamConfig.*.*.ConsecutiveGatewayFailure"],
    ),
    ("service-defaults", [2, 0, 0], &["UpstreamConfig.*.*.EnforcingConsecutiveGatewayFailure"]),
    ("service-defaults", [2, 1, 0], &["UpstreamConfig.*.Limits.PassiveHealthCheck"]),
    ("service-intentions", [1, 9, 0], WHOLE),
    ("service-intentions", [1, 13, 0], &["Sources.Peer"]),
    ("service-intentions", [1, 16, 0], &["JWT", "Sources.Permissions.JWT", "Sources.SamenessGroup"]),
    (
        "service-intentions",
        [1, 20, 1],
        &["Sources.Permissions.HTTP.Header.Contains", "Sources.Permissions.HTTP.Header.IgnoreCase"],
    ),
    ("service-resolver", [1, 9, 0], &["LoadBalancer"]),
    ("service-resolver", [1, 14, 0], &["Redirect.Peer", "Failover.*.Targets"]),
    ("service-resolver", [1, 16, 0], &["RequestTimeout", "PrioritizeByLocality", "Redirect.SamenessGroup"]),
    ("service-resolver", [1, 16, 0], &["Failover.*.Policy", "Failover.*.SamenessGroup"]),
    ("service-router", [1, 11, 0], &["Routes.Destination.RequestHeaders", "Routes.Destination.ResponseHeaders"]),
    ("service-router", [1, 14, 0], &["Routes.Destination.RetryOn"]),
    ("service-router", [1, 15, 0], &["Routes.Destination.IdleTimeout"]),
    ("service-router", [1, 18, 0], &["Routes.Match.HTTP.CaseInsensitive"]),
    ("service-splitter", [1, 11, 0], &["Splits.RequestHeaders", "Splits.ResponseHeaders"]),
    ("tcp-route", [1, 15, 0], WHOLE),
    ("tcp-route", [2, 0, 0], &["Services.TLS", "Services.Limits"]),
    ("tcp-route", [2, 1, 0], &["Services.Limits.PassiveHealthCheck"]),
    ("terminating-gateway", [1, 8, 0], WHOLE),
    ("terminating-gateway", [1, 19, 0], &["Services.DisableAutoHostRewrite"]),
    ("", [1, 8, 4], &["Meta"]),
    ("", [1, 16, 0], &["EnvoyExtensions.ConsulVersion", "EnvoyExtensions.EnvoyVersion"]),
];
