//! Small messages of Envoy's API in their JSON form. A null field counts as not set.

use serde_json::{Value, json};
use wire::duration::GoDuration;

use crate::proto::TYPE_PREFIX;

pub(crate) const HTTP_PROXY: &str = "filters.network.http_connection_manager.v3.HttpConnectionManager";
/// 100 years. Envoy rejects the longest durations of Go.
const DURATION_MAX: GoDuration = GoDuration(100 * 365 * 24 * 3600 * 1_000_000_000);

/// The type URL of a message in `envoy.extensions`.
pub(crate) fn extension_type(message: &str) -> String {
    format!("{TYPE_PREFIX}envoy.extensions.{message}")
}

/// A message of `envoy.extensions` as an `Any`.
pub(crate) fn typed(message: &str, mut fields: Value) -> Value {
    fields["@type"] = extension_type(message).into();
    fields
}

/// A filter or another extension, which is named after the package of its message.
pub(crate) fn extension(message: &str, fields: Value) -> Value {
    let mut extension = json!({"name": format!("envoy.{}", message.split(".v3.").next().unwrap_or(message))});
    extension["typed_config"] = typed(message, fields);
    extension
}

/// A message with one more field. Unlike `json!`, this does not copy the value.
pub(crate) fn with(mut message: Value, field: &str, value: impl Into<Value>) -> Value {
    message[field] = value.into();
    message
}

/// `None` for a zero value, which means "not set" in Consul's settings.
pub(crate) fn if_set<T: Default + PartialEq>(value: T) -> Option<T> {
    Some(value).filter(|value| *value != T::default())
}

/// A negative duration becomes zero, which turns a timeout off.
pub(crate) fn duration(span: GoDuration) -> String {
    let span = GoDuration(span.0.clamp(0, DURATION_MAX.0)).to_std();
    format!("{}.{:09}s", span.as_secs(), span.subsec_nanos())
}

pub(crate) fn milliseconds(count: i64) -> String {
    duration(GoDuration(count.saturating_mul(1_000_000)))
}

/// The nearest number that fits a `uint32` field.
pub(crate) fn uint32(number: i64) -> i64 {
    number.clamp(0, u32::MAX.into())
}

pub(crate) fn socket_address(host: &str, port: i64) -> Value {
    json!({"socket_address": {"address": host, "port_value": uint32(port)}})
}

/// The address range that contains only this address.
pub(crate) fn single_address(ip: std::net::IpAddr) -> Value {
    json!({"address_prefix": ip.to_string(), "prefix_len": if ip.is_ipv4() { 32 } else { 128 }})
}

pub(crate) fn static_cluster(name: &str, connect_timeout: &str, address: &Value) -> Value {
    json!({"name": name, "type": "STATIC", "connect_timeout": connect_timeout, "load_assignment": {
        "cluster_name": name, "endpoints": [{"lb_endpoints": [{"endpoint": {"address": address}}]}],
    }})
}

/// A cluster for one host. Envoy resolves a name, and tries its IPv4 and IPv6 addresses.
pub(crate) fn host_cluster(name: &str, connect_timeout: &str, host: &str, port: i64) -> Value {
    let mut cluster = static_cluster(name, connect_timeout, &socket_address(host, port));
    if host.parse::<std::net::IpAddr>().is_err() {
        (cluster["type"], cluster["dns_lookup_family"]) = ("LOGICAL_DNS".into(), "ALL".into());
    }
    cluster
}

/// The retry policy for calls that Envoy makes itself, such as fetching keys. Zero selects the default.
pub(crate) fn retry_policy(retries: i64, base: GoDuration, max: GoDuration) -> Value {
    let base = if base.0 > 0 { base } else { GoDuration(1_000_000_000) };
    let back_off =
        json!({"base_interval": duration(base), "max_interval": (max.0 > 0).then(|| duration(max.max(base)))});
    json!({"num_retries": if_set(uint32(retries)), "retry_back_off": back_off})
}

/// Sets the version of HTTP that a cluster speaks.
pub(crate) fn set_http_options(cluster: &mut Value, options: Value) {
    const MESSAGE: &str = "upstreams.http.v3.HttpProtocolOptions";
    cluster["typed_extension_protocol_options"][format!("envoy.extensions.{MESSAGE}")] = typed(MESSAGE, options);
}

pub(crate) fn use_http2(cluster: &mut Value) {
    set_http_options(cluster, json!({"explicit_http_config": {"http2_protocol_options": {}}}));
}

/// Lets a cluster speak the version of HTTP that each client speaks.
pub(crate) fn use_client_protocol(cluster: &mut Value) {
    let both = json!({"http_protocol_options": {}, "http2_protocol_options": {}});
    set_http_options(cluster, json!({"use_downstream_protocol_config": both}));
}

pub(crate) fn router() -> Value {
    extension("filters.http.router.v3.Router", json!({}))
}

/// A route configuration with the same routes for all host names.
pub(crate) fn routes_for_any_host(name: &str, routes: Vec<Value>) -> Value {
    with(json!({"name": name}), "virtual_hosts", vec![with(json!({"name": name, "domains": ["*"]}), "routes", routes)])
}

pub(crate) fn client_tls(context: Value) -> Value {
    with(json!({"name": "tls"}), "typed_config", typed("transport_sockets.tls.v3.UpstreamTlsContext", context))
}

pub(crate) fn server_tls(context: Value) -> Value {
    with(json!({"name": "tls"}), "typed_config", typed("transport_sockets.tls.v3.DownstreamTlsContext", context))
}

/// A matcher for the first pattern that is set: one of the literal ones, by its field name, or the regular expression.
pub(crate) fn string_matcher(literals: &[(&str, &String)], regex: &str) -> Option<Value> {
    let literal = literals.iter().find(|(_, text)| !text.is_empty()).map(|(field, text)| json!({*field: text}));
    literal.or_else(|| if_set(regex).map(|regex| json!({"safe_regex": {"regex": regex}})))
}

/// Matches a header or a query parameter by its value, or by its presence.
pub(crate) fn named_matcher(name: &str, value: Option<Value>) -> Value {
    match value {
        Some(value) => json!({"name": name, "string_match": value}),
        None => json!({"name": name, "present_match": true}),
    }
}

pub(crate) fn method_matcher(methods: &[String]) -> Option<Value> {
    string_matcher(&[], &methods.join("|")).map(|methods| named_matcher(":method", Some(methods)))
}
