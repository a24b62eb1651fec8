//! Finds the fields that entries have from feature level 4 on. Servers of a lower level would drop them.

use super::api_gateway::http_route::{Filters, Rule};
use super::api_gateway::{ApiGateway, Listener};
use super::service_defaults::{PassiveHealthCheck, UpstreamConfig};
use super::{Body, IngressGateway, ServiceDefaults, unset};

impl Body {
    pub(crate) fn has_level_4_fields(&self) -> bool {
        match self {
            Body::ApiGateway(gateway) => in_api_gateway(gateway),
            Body::HttpRoute(route) => route.rules.iter().flatten().any(in_rule),
            Body::IngressGateway(gateway) => in_ingress_gateway(gateway),
            Body::ServiceDefaults(defaults) => in_service_defaults(defaults),
            Body::TcpRoute(route) => {
                route.services.iter().flatten().any(|own| own.tls.is_some() || own.limits.is_some())
            }
            _ => false,
        }
    }
}

fn in_check(check: &PassiveHealthCheck) -> bool {
    check
        .consecutive_5xx
        .or(check.consecutive_gateway_failure)
        .or(check.enforcing_consecutive_gateway_failure)
        .is_some()
}

fn in_service_defaults(defaults: &ServiceDefaults) -> bool {
    let in_upstream = |own: &UpstreamConfig| {
        own.passive_health_check.iter().any(in_check) || own.limits.iter().any(|own| own.passive_health_check.is_some())
    };
    let mut upstreams = defaults.upstream_config.iter().flat_map(|all| all.overrides.iter().chain(&all.defaults));
    defaults.max_request_headers_kb.is_some() || upstreams.any(in_upstream)
}

fn in_ingress_gateway(gateway: &IngressGateway) -> bool {
    let services = gateway.listeners.iter().flatten().flat_map(|listener| listener.services.iter().flatten());
    let default = gateway.defaults.iter().flat_map(|defaults| &defaults.passive_health_check);
    services.flat_map(|service| &service.passive_health_check).chain(default).any(in_check)
}

fn in_api_gateway(gateway: &ApiGateway) -> bool {
    let in_listener = |own: &Listener| {
        own.max_request_headers_kb.is_some() || own.tls.sds.is_some() || matches!(&*own.protocol, "http2" | "grpc")
    };
    !unset(&gateway.tls)
        || gateway.defaults.is_some()
        || gateway.ext_authz.is_some()
        || gateway.listeners.iter().any(in_listener)
}

fn in_rule(rule: &Rule) -> bool {
    let in_filters = |filters: &Filters| filters.ext_authz.is_some() || !filters.ext_proc.is_empty();
    let mut matches = rule.matches.iter().flatten().flat_map(|own| own.headers.iter().chain(&own.query).flatten());
    in_filters(&rule.filters)
        || matches.any(|own| own.invert)
        || rule
            .services
            .iter()
            .flatten()
            .any(|own| own.tls.is_some() || own.limits.is_some() || in_filters(&own.filters))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::config_entry::{ConfigEntryRequest, Entry, Op};
    use crate::{Command, Level};

    /// An entry with one field, whose path has `[]` for a list.
    fn entry(kind: &str, path: &str, value: &Value) -> Entry {
        let nest = |inner: Value, name: &str| if name == "[]" { json!([inner]) } else { json!({name: inner}) };
        let mut tree = path.rsplit('.').fold(value.clone(), nest);
        tree["Kind"] = kind.into();
        Entry::from_tree(&tree).unwrap()
    }

    #[test]
    fn a_newer_field_needs_level_4_and_leaves_no_trace_without_a_value() {
        let (zero, empty) = (json!(0), json!({}));
        for (kind, path, value) in [
            ("service-defaults", "MaxRequestHeadersKB", &json!(96)),
            ("service-defaults", "UpstreamConfig.Defaults.PassiveHealthCheck.Consecutive5xx", &zero),
            ("service-defaults", "UpstreamConfig.Overrides.[].PassiveHealthCheck.ConsecutiveGatewayFailure", &zero),
            ("service-defaults", "UpstreamConfig.Defaults.Limits.PassiveHealthCheck", &empty),
            ("ingress-gateway", "Defaults.PassiveHealthCheck.EnforcingConsecutiveGatewayFailure", &zero),
            ("ingress-gateway", "Listeners.[].Services.[].PassiveHealthCheck.Consecutive5xx", &zero),
            ("api-gateway", "TLS", &json!({"Enabled": true})),
            ("api-gateway", "Defaults", &empty),
            ("api-gateway", "ExtAuthz", &empty),
            ("api-gateway", "Listeners.[].MaxRequestHeadersKB", &json!(96)),
            ("api-gateway", "Listeners.[].TLS.SDS", &empty),
            ("http-route", "Rules.[].Filters.ExtAuthz", &empty),
            ("http-route", "Rules.[].Services.[].Filters.ExtProc", &json!([{}])),
            ("http-route", "Rules.[].Matches.[].Headers.[].Invert", &json!(true)),
            ("http-route", "Rules.[].Services.[].Limits", &empty),
            ("http-route", "Rules.[].Services.[].TLS", &empty),
            ("tcp-route", "Services.[].Limits", &empty),
            ("tcp-route", "Services.[].TLS", &empty),
        ] {
            let (with, without) = (entry(kind, path, value), entry(kind, path, &Value::Null));
            let key = path.rsplit('.').next().unwrap();
            let count = |entry: &Entry| json!(entry).to_string().matches(&format!("{key:?}")).count();
            assert_eq!((count(&with), count(&without)), (1, 0), "{path}");
            assert_eq!(Entry::from_packed(kind, with.packed().unwrap().as_bytes()).unwrap().as_ref(), Some(&with));
            let level = |entry| Command::ConfigEntry(ConfigEntryRequest::new(Op::Upsert, entry)).level();
            assert_eq!(level(with), Level::CONFIG_ENTRIES, "{path}");
            assert!(level(without) < Level::CONFIG_ENTRIES, "{path}");
        }
    }
}
