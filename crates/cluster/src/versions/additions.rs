//! The methods, fields and values that Consul has added, each with a version from which on all releases have it.
//!
//! Versions up to 1.16.3 were read from Consul's source. Later ones were not checked against a release.
//! Not here: fields that only describe a registration, such as `Locality` or the interval of a check. An agent that
//! could not write them would take its services out of the catalog.

use bytes::Bytes;
use wire::msgpack::RawValue;

use super::Version;
use super::condition::holds;
use crate::rpc::{Fields, unwrapped};

/// The prefix of a name, a version, and the conditions (see `condition.rs`) of which each needs that version.
type Addition = (&'static str, [i64; 3], &'static [&'static str]);

/// The first feature of this call that a version does not know, and the version that it needs.
pub(crate) fn unknown_to(version: Version, method: &str, args: &[u8]) -> Option<(String, Version)> {
    match method {
        "ConfigEntry.Get" | "ConfigEntry.List" => {
            find(ENTRIES, version, &Fields::decode(args).ok()?.get::<String>("Kind").ok()?, &[])
        }
        "ConfigEntry.Apply" | "ConfigEntry.Delete" => {
            let (kind, request) = unwrapped(args)?;
            let entry: RawValue = request.get("Entry").ok()?;
            // An entry of `proxy-defaults` is inside a byte string.
            let entry = entry.decode::<Bytes>().unwrap_or_else(|_| entry.into_bytes());
            find(ENTRIES, version, &kind, &entry).or_else(|| find(METHODS, version, method, &request.encode().ok()?))
        }
        _ => find(METHODS, version, method, args),
    }
}

/// The fields of an encoded config entry that a version does not know. An empty name stands for the whole kind.
pub fn unknown_in_entry(version: Version, kind: &str, entry: &[u8]) -> Vec<&'static str> {
    later_in_use(ENTRIES, version, kind, entry).map(|(field, _)| field).collect()
}

fn find(table: &[Addition], version: Version, name: &str, args: &[u8]) -> Option<(String, Version)> {
    let (used, since) = later_in_use(table, version, name, args).next()?;
    Some((if used.is_empty() { name.to_owned() } else { format!("{name} with {used}") }, since))
}

fn later_in_use(
    table: &[Addition],
    version: Version,
    name: &str,
    args: &[u8],
) -> impl Iterator<Item = (&'static str, Version)> {
    let later = table.iter().filter(move |(prefix, since, _)| version.0 < *since && name.starts_with(prefix));
    let conditions = later.flat_map(|(_, since, conditions)| conditions.iter().map(|used| (*used, Version(*since))));
    conditions.filter(|(condition, _)| holds(condition, args))
}

/// The method or kind itself is new.
const WHOLE: &[&str] = &[""];

/// By RPC method.
const METHODS: &[Addition] = &[
    (
        "ACL.AuthMethodSet",
        [1, 8, 0],
        &["AuthMethod.DisplayName", "AuthMethod.MaxTokenTTL", "AuthMethod.TokenLocality=global"],
    ),
    ("ACL.AuthMethodSet", [1, 22, 7], &["AuthMethod.TokenNameFormat"]),
    ("ACL.BindingRuleSet", [1, 17, 0], &["BindingRule.BindVars"]),
    ("ACL.BootstrapTokens", [1, 15, 0], &["BootstrapSecret"]),
    ("ACL.RoleSet", [1, 8, 1], &["Role.NodeIdentities"]),
    ("ACL.RoleSet", [1, 17, 0], &["Role.TemplatedPolicies"]),
    ("ACL.TokenList", [1, 16, 2], &["ServiceName"]),
    ("ACL.TokenSet", [1, 8, 1], &["ACLToken.NodeIdentities"]),
    ("ACL.TokenSet", [1, 17, 0], &["ACLToken.TemplatedPolicies"]),
    ("Catalog.", [1, 13, 0], &["PeerName", "MergeCentralConfig"]),
    ("Catalog.GatewayServices", [1, 8, 0], WHOLE),
    ("Catalog.ListServices", [1, 14, 0], &["Filter"]),
    ("Catalog.NodeServiceList", [1, 7, 0], WHOLE),
    ("Catalog.Register", [1, 10, 0], &["Service.SocketPath"]),
    ("Catalog.Register", [1, 13, 0], &["Service.PeerName"]),
    ("Catalog.Register", [1, 21, 0], &["Check.Definition.SessionName", "Checks.Definition.SessionName"]),
    ("Catalog.Register", [1, 22, 0], &["Service.Ports"]),
    ("Catalog.VirtualIPForService", [1, 11, 0], WHOLE),
    ("ConfigEntry.Delete", [1, 11, 0], &["Op=delete-cas"]),
    ("ConfigEntry.GetResolvedExportedServices", [1, 17, 0], WHOLE),
    (
        "ConnectCA.ConfigurationSet",
        [1, 11, 0],
        &["Config.Config.RootCertTTL", "Config.Config.AuthMethod", "Config.Config.Namespace"],
    ),
    (
        "ConnectCA.ConfigurationSet",
        [1, 13, 0],
        &["Config.Config.RootPKINamespace", "Config.Config.IntermediatePKINamespace"],
    ),
    ("FederationState.", [1, 8, 0], WHOLE),
    ("Health.", [1, 13, 0], &["PeerName", "MergeCentralConfig"]),
    ("Health.ServiceNodes", [1, 8, 0], &["Ingress"]),
    ("Intention.Apply", [1, 9, 0], &["Op=upsert", "Intention.Permissions"]),
    ("Intention.Apply", [1, 13, 0], &["Intention.SourcePeer"]),
    ("Intention.Apply", [1, 16, 0], &["Intention.JWT", "Intention.Permissions.JWT", "Intention.SourceSamenessGroup"]),
    (
        "Intention.Apply",
        [1, 20, 1],
        &["Intention.Permissions.HTTP.Header.Contains", "Intention.Permissions.HTTP.Header.IgnoreCase"],
    ),
    ("Intention.Get", [1, 9, 0], &["Exact"]),
    ("Intention.Get", [1, 13, 0], &["Exact.SourcePeer"]),
    ("Internal.", [1, 13, 0], &["PeerName"]),
    ("Internal.AssignManualServiceVIPs", [1, 16, 0], WHOLE),
    ("Internal.CatalogOverview", [1, 12, 0], WHOLE),
    ("Internal.ExportedPeeredServices", [1, 13, 0], WHOLE),
    ("Internal.ExportedServicesForPeer", [1, 14, 0], WHOLE),
    ("Internal.GatewayIntentions", [1, 8, 0], WHOLE),
    ("Internal.GatewayServiceDump", [1, 8, 0], WHOLE),
    ("Internal.IntentionUpstreams", [1, 10, 0], WHOLE),
    ("Internal.IntentionUpstreamsDestination", [1, 13, 0], WHOLE),
    ("Internal.PeeredUpstreams", [1, 13, 0], WHOLE),
    ("Internal.ServiceGateways", [1, 13, 0], WHOLE),
    ("Internal.ServiceTopology", [1, 9, 0], WHOLE),
    ("Operator.AutopilotState", [1, 9, 0], WHOLE),
    ("Operator.FeatureGate", [2, 1, 0], WHOLE),
    ("Operator.TransferLeader", [1, 15, 0], WHOLE),
    ("Operator.Usage", [1, 15, 0], WHOLE),
    ("PreparedQuery.", [1, 13, 0], &["Query.Service.Failover.Targets"]),
    ("PeeringService.", [1, 13, 0], WHOLE),
    ("PreparedQuery.", [1, 14, 0], &["Query.Service.Peer", "Query.Service.Failover.Targets.Peer"]),
    ("PreparedQuery.", [1, 16, 0], &["Query.Service.SamenessGroup"]),
    ("Session.Apply", [1, 7, 0], &["Session.NodeChecks", "Session.ServiceChecks"]),
    ("Txn.", [1, 10, 0], &["Ops.Service.Service.SocketPath"]),
    ("Txn.", [1, 14, 0], &["Ops.KV.Verb=get-or-empty"]),
    ("Txn.", [1, 21, 0], &["Ops.Check.Check.Definition.SessionName"]),
    ("Txn.", [1, 22, 0], &["Ops.Service.Service.Ports"]),
];

/// By kind of config entry.
const ENTRIES: &[Addition] = &[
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
