//! `builtin/ext-authz`: another service decides about each request or connection.

use serde::Deserialize;
use serde_json::{Value, json};

use super::target::{GrpcService, Header, Target, headers};
use super::{Extensions, Filter, Place, Side};
use crate::envoy::{extension, if_set, string_matcher, uint32, with};
use crate::plan::Builder;

const LOCAL_CLUSTER: &str = "local_ext_authz";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Arguments {
    listener_type: String,
    insert_options: Place,
    config: Config,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Config {
    bootstrap_metadata_labels_key: String,
    clear_route_cache: bool,
    grpc_service: Option<GrpcService>,
    http_service: Option<HttpService>,
    include_peer_certificate: bool,
    metadata_context_namespaces: Vec<String>,
    status_on_error: i64,
    stat_prefix: String,
    with_request_body: Buffer,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Buffer {
    max_request_bytes: i64,
    allow_partial_message: bool,
    pack_as_bytes: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct HttpService {
    target: Target,
    path_prefix: String,
    authorization_request: Request,
    authorization_response: Response,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Request {
    allowed_headers: Vec<Matcher>,
    headers_to_add: Vec<Header>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Response {
    allowed_upstream_headers: Vec<Matcher>,
    allowed_upstream_headers_to_append: Vec<Matcher>,
    allowed_client_headers: Vec<Matcher>,
    allowed_client_headers_on_success: Vec<Matcher>,
    dynamic_metadata_from_headers: Vec<Matcher>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Matcher {
    contains: String,
    exact: String,
    prefix: String,
    suffix: String,
    safe_regex: String,
    ignore_case: bool,
}

impl Builder<'_, '_> {
    /// Compat: unless the extension is required, traffic passes while the other service fails.
    pub(super) fn add_authorization(
        &mut self,
        Arguments { listener_type, insert_options: place, config }: Arguments,
        is_required: bool,
        extensions: &mut Extensions,
    ) -> Result<(), String> {
        let mut common = json!({
            "stat_prefix": if_set(config.stat_prefix.as_str()).unwrap_or("response"),
            "transport_api_version": "V3",
            "failure_mode_allow": !is_required,
            "include_peer_certificate": config.include_peer_certificate,
            "bootstrap_metadata_labels_key": config.bootstrap_metadata_labels_key,
        });
        if let Some(service) = &config.grpc_service {
            common["grpc_service"] = self.add_grpc_service(service, LOCAL_CLUSTER, extensions)?;
        }
        let mut http = config.for_http(common.clone());
        if let Some(service) = &config.http_service {
            let cluster = self.add_target(&service.target, LOCAL_CLUSTER, false, extensions)?;
            http["http_service"] = service.to_envoy(&cluster)?;
            http["allowed_headers"] = matchers(&service.authorization_request.allowed_headers)?;
        }
        extensions.filters.push(Filter {
            side: Side::named(&listener_type),
            http: Some(extension("filters.http.ext_authz.v3.ExtAuthz", http)),
            tcp: config.grpc_service.map(|_| extension("filters.network.ext_authz.v3.ExtAuthz", common)),
            is_optional: false,
            place,
        });
        Ok(())
    }
}

impl Config {
    fn for_http(&self, mut filter: Value) -> Value {
        let Buffer { max_request_bytes, allow_partial_message, pack_as_bytes } = self.with_request_body;
        let buffer = if_set(uint32(max_request_bytes)).map(|bytes| {
            json!({"max_request_bytes": bytes, "allow_partial_message": allow_partial_message, "pack_as_bytes": pack_as_bytes})
        });
        let namespaces = self.metadata_context_namespaces.iter().map(String::as_str).chain(["consul"]);
        filter["metadata_context_namespaces"] = namespaces.collect();
        filter["with_request_body"] = buffer.into();
        filter["clear_route_cache"] = self.clear_route_cache.into();
        with(filter, "status_on_error", if_set(self.status_on_error).map(|code| json!({"code": code})))
    }
}

impl HttpService {
    fn to_envoy(&self, cluster: &str) -> Result<Value, String> {
        let response = &self.authorization_response;
        Ok(json!({
            "server_uri": self.target.http_uri(cluster, cluster)?,
            "path_prefix": self.path_prefix,
            "authorization_request": {"headers_to_add": headers(&self.authorization_request.headers_to_add)},
            "authorization_response": {
                "allowed_upstream_headers": matchers(&response.allowed_upstream_headers)?,
                "allowed_upstream_headers_to_append": matchers(&response.allowed_upstream_headers_to_append)?,
                "allowed_client_headers": matchers(&response.allowed_client_headers)?,
                "allowed_client_headers_on_success": matchers(&response.allowed_client_headers_on_success)?,
                "dynamic_metadata_from_headers": matchers(&response.dynamic_metadata_from_headers)?,
            },
        }))
    }
}

/// Envoy's `ListStringMatcher`; null for an empty list.
fn matchers(written: &[Matcher]) -> Result<Value, String> {
    let mut patterns = Vec::new();
    for Matcher { contains, exact, prefix, suffix, safe_regex, ignore_case } in written {
        // Envoy would reject the listener, and keep one without this filter.
        regex::Regex::new(safe_regex).map_err(|_| format!("SafeRegex {safe_regex:?} is not a regular expression"))?;
        let literals = [("contains", contains), ("exact", exact), ("prefix", prefix), ("suffix", suffix)];
        let matcher = string_matcher(&literals, safe_regex);
        patterns.extend(matcher.map(|matcher| with(matcher, "ignore_case", *ignore_case && safe_regex.is_empty())));
    }
    Ok(if_set(patterns).map(|patterns| json!({"patterns": patterns})).into())
}
