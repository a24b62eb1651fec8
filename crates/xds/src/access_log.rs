//! Envoy's access logs, as `AccessLogs` of a proxy or of `proxy-defaults` configures them.

use go::Case as _;
use serde_json::{Map, Value, json};
use state::catalog::AccessLogs;
use state::config_entry::envoy_rules;

use crate::envoy::extension;

pub(crate) const FILE: &str = "access_loggers.file.v3.FileAccessLog";

/// Fields of the default format that are named after one of Envoy's operators.
const OPERATORS: &str = "bytes_received bytes_sent connection_termination_details downstream_local_address \
    downstream_remote_address duration protocol requested_server_name response_code response_code_details \
    response_flags route_name start_time upstream_cluster upstream_host upstream_local_address \
    upstream_transport_failure_reason";
/// The other fields of the default format.
const HEADERS: [(&str, &str); 7] = [
    ("authority", "%REQ(:AUTHORITY)%"),
    ("method", "%REQ(:METHOD)%"),
    ("path", "%REQ(X-ENVOY-ORIGINAL-PATH?:PATH)%"),
    ("request_id", "%REQ(X-REQUEST-ID)%"),
    ("upstream_service_time", "%RESP(X-ENVOY-UPSTREAM-SERVICE-TIME)%"),
    ("user_agent", "%REQ(USER-AGENT)%"),
    ("x_forwarded_for", "%REQ(X-FORWARDED-FOR)%"),
];

/// The log, if it is enabled.
pub(crate) fn access_log(logs: &AccessLogs) -> Result<Option<Value>, String> {
    if !logs.enabled {
        return Ok(None);
    }
    envoy_rules::access_logs(logs)?;
    let format = format(logs)?;
    Ok(Some(match logs.r#type.as_str() {
        "" | "stdout" => extension("access_loggers.stream.v3.StdoutAccessLog", json!({"log_format": format})),
        "stderr" => extension("access_loggers.stream.v3.StderrAccessLog", json!({"log_format": format})),
        "file" => extension(FILE, json!({"log_format": format, "path": logs.path})),
        other => return Err(format!("AccessLogs.Type: unknown type {other:?}")),
    }))
}

fn format(logs: &AccessLogs) -> Result<Value, String> {
    let fields: Map<String, Value> = if !logs.json_format.is_empty() {
        serde_json::from_str(&logs.json_format).map_err(|error| format!("AccessLogs.JSONFormat: {error}"))?
    } else if !logs.text_format.is_empty() {
        let line = format!("{}\n", logs.text_format.trim_end_matches('\n'));
        return Ok(json!({"text_format_source": {"inline_string": line}}));
    } else {
        let operators = OPERATORS.split(' ').map(|name| (name.to_owned(), format!("%{}%", name.upper_case()).into()));
        operators.chain(HEADERS.map(|(name, header)| (name.to_owned(), header.into()))).collect()
    };
    Ok(json!({"json_format": fields}))
}
