//! `builtin/otel-access-logging`: access logs for an OpenTelemetry collector.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};

use super::target::{GrpcService, RetryPolicy, span};
use super::{Extensions, Side};
use crate::envoy::{duration, extension, if_set};
use crate::plan::Builder;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Arguments {
    listener_type: String,
    config: Config,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Config {
    log_name: String,
    grpc_service: GrpcService,
    buffer_flush_interval: String,
    buffer_size_bytes: u32,
    filter_state_objects_to_log: Vec<String>,
    retry_policy: Option<RetryPolicy>,
    body: Value,
    attributes: BTreeMap<String, Value>,
    resource_attributes: BTreeMap<String, Value>,
}

impl Builder<'_, '_> {
    pub(super) fn add_access_logging(
        &mut self,
        Arguments { listener_type, config }: &Arguments,
        extensions: &mut Extensions,
    ) -> Result<(), String> {
        let fields = json!({
            "body": (!config.body.is_null()).then(|| format_of(&config.body)).transpose()?,
            "attributes": pairs(&config.attributes, format_of)?,
            "resource_attributes": pairs(&config.resource_attributes, constant)?,
            // Envoy 1.36 has these fields only here.
            "common_config": {
                "log_name": if_set(config.log_name.as_str()).unwrap_or(self.registration.identity()),
                "transport_api_version": "V3",
                "buffer_flush_interval": span(&config.buffer_flush_interval)?.map(duration),
                "buffer_size_bytes": if_set(config.buffer_size_bytes),
                "filter_state_objects_to_log": config.filter_state_objects_to_log,
                "grpc_stream_retry_policy": config.retry_policy.as_ref().map(RetryPolicy::to_envoy).transpose()?,
                "grpc_service": self.add_grpc_service(&config.grpc_service, "local_access_log", extensions)?,
            },
        });
        let log = extension("access_loggers.open_telemetry.v3.OpenTelemetryAccessLogConfig", fields);
        extensions.logs.push((Side::named(listener_type), log));
        Ok(())
    }
}

fn pairs(written: &BTreeMap<String, Value>, convert: fn(&Value) -> Result<Value, String>) -> Result<Value, String> {
    let values = written.iter().map(|(key, value)| Ok(json!({"key": key, "value": convert(value)?})));
    Ok(json!({"values": values.collect::<Result<Value, String>>()?}))
}

/// OpenTelemetry's `AnyValue`.
fn constant(value: &Value) -> Result<Value, String> {
    Ok(match value {
        Value::String(_) => json!({"string_value": value}),
        Value::Bool(_) => json!({"bool_value": value}),
        Value::Number(number) if number.is_i64() => json!({"int_value": value}),
        Value::Number(_) => json!({"double_value": value}),
        _ => {
            let bytes = Vec::<u8>::deserialize(value);
            let bytes = bytes.map_err(|_| format!("{value} is not a text, a number, a boolean or a list of bytes"))?;
            json!({"bytes_value": STANDARD.encode(bytes)})
        }
    })
}

/// A value that Envoy formats for each entry. It rejects the listener unless that is a text.
fn format_of(value: &Value) -> Result<Value, String> {
    constant(value)?;
    Ok(json!({"string_value": value.as_str().map_or_else(|| value.to_string(), str::to_owned)}))
}
