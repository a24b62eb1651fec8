//! Sets or clears one field of a resource, by its path.
//!
//! Invariants: a patch cannot add an extension, a map or a list of messages. So it cannot add a filter that runs code,
//! which would need `mesh:write`.

use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, ReflectMessage as _, SerializeOptions};
use serde_json::{Value, json};

use crate::proto::{ANY, definition};

/// The longest path, and the deepest value. Some messages contain themselves.
const DEPTH_MAX: usize = 16;

/// Returns the changed message. Without a value, the field is cleared.
pub(crate) fn apply(message: &str, content: &Value, path: &str, value: Option<&Value>) -> Result<Value, String> {
    let mut decoded = DynamicMessage::deserialize(definition(message)?, content).map_err(|error| error.to_string())?;
    let names: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    change(&mut decoded, &names, value, 0)?;
    let options = SerializeOptions::new().use_proto_field_name(true);
    decoded.serialize_with_options(serde_json::value::Serializer, &options).map_err(|error| error.to_string())
}

fn change(message: &mut DynamicMessage, names: &[&str], value: Option<&Value>, depth: usize) -> Result<(), String> {
    let (name, rest) = names.split_first().filter(|_| depth < DEPTH_MAX).ok_or("the path is too long")?;
    let parent = message.descriptor();
    let field = parent.get_field_by_name(name).ok_or_else(|| format!("{} has no field {name:?}", parent.name()))?;
    match (rest, value) {
        ([], None) => message.clear_field(&field),
        ([], Some(value)) => message.set_field(&field, convert(&field, value, depth)?),
        _ => {
            let mut inner = empty(&field).ok_or_else(|| format!("a path cannot lead into {name:?}"))?;
            let is_set = message.has_field(&field);
            if let Some(present) = message.get_field(&field).as_message() {
                inner = present.clone();
            }
            change(&mut inner, rest, value, depth + 1)?;
            if is_set || value.is_some() {
                message.set_field(&field, prost_reflect::Value::Message(inner));
            }
        }
    }
    Ok(())
}

/// A new value for a field that holds one message, unless that is an extension.
fn empty(field: &FieldDescriptor) -> Option<DynamicMessage> {
    let Kind::Message(message) = field.kind() else { return None };
    (!field.is_list() && !field.is_map() && message.full_name() != ANY).then(|| DynamicMessage::new(message))
}

fn convert(field: &FieldDescriptor, value: &Value, depth: usize) -> Result<prost_reflect::Value, String> {
    let wrong = || format!("{value} does not fit the field {:?}", field.name());
    // HCL writes a block as a list of one object.
    let value = match value.as_array().map(Vec::as_slice) {
        Some([block @ Value::Object(_)]) => block,
        _ => value,
    };
    match (field.kind(), empty(field), value) {
        (Kind::Message(_), None, _) => Err(format!("the field {:?} cannot be set by a patch", field.name())),
        (_, Some(mut inner), Value::Object(members)) => {
            members.iter().try_for_each(|(name, member)| change(&mut inner, &[name], Some(member), depth + 1))?;
            Ok(prost_reflect::Value::Message(inner))
        }
        // The JSON form of a duration has no fields.
        (kind, ..) if field.parent_message().full_name() == "google.protobuf.Duration" => {
            let number = value.as_f64().filter(|number| number.fract() == 0.0 && (0.0..1e9).contains(number));
            let number = number.ok_or_else(wrong)? as i32;
            Ok(if kind == Kind::Int64 {
                prost_reflect::Value::I64(number.into())
            } else {
                prost_reflect::Value::I32(number)
            })
        }
        _ => {
            let parent = field.parent_message();
            let is_wrapper = parent.package_name() == "google.protobuf" && field.name() == "value";
            // Decoding the arguments turns a list of one item into that item.
            let value = if field.is_list() && !value.is_array() { &json!([value]) } else { value };
            let written = if is_wrapper { value.clone() } else { json!({field.name(): value}) };
            let parsed = DynamicMessage::deserialize(parent.clone(), &written).map_err(|_| wrong())?;
            Ok(parsed.get_field(field).into_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::apply;
    use crate::Kind;

    fn check(path: &str, value: &Value) -> Result<Value, String> {
        let cluster = json!({"connect_timeout": "5s", "ring_hash_lb_config": {}});
        apply(Kind::Cluster.message(), &cluster, path, Some(value).filter(|value| !value.is_null()))
    }

    #[test]
    fn fields_are_set_and_cleared() {
        for (path, value, pointer, expected) in [
            ("/respect_dns_ttl", json!(true), "/respect_dns_ttl", json!(true)),
            ("lb_policy", json!("RANDOM"), "/lb_policy", json!("RANDOM")),
            ("/connect_timeout", json!("2s"), "/connect_timeout", json!("2s")),
            ("/connect_timeout", json!([{"seconds": 7}]), "/connect_timeout", json!("7s")),
            ("/connect_timeout/nanos", json!(5e8), "/connect_timeout", json!("5.500s")),
            ("/connect_timeout", Value::Null, "/connect_timeout", Value::Null),
            ("/outlier_detection/consecutive_5xx", json!(9), "/outlier_detection/consecutive_5xx", json!(9)),
            ("/outlier_detection/consecutive_5xx/value", json!(9.0), "/outlier_detection/consecutive_5xx", json!(9)),
            ("/outlier_detection/consecutive_5xx", Value::Null, "/outlier_detection", Value::Null),
            // Only one of the two can be set.
            ("/maglev_lb_config", json!({}), "/ring_hash_lb_config", Value::Null),
        ] {
            assert_eq!(check(path, &value).unwrap().pointer(pointer).cloned().unwrap_or_default(), expected, "{path}");
        }
    }

    #[test]
    fn a_wrong_patch_is_refused_with_the_cause() {
        let lua = json!({"@type": "type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua"});
        for (path, value, cause) in [
            ("/nmae", json!("a"), "Cluster has no field \"nmae\""),
            ("/outlier_detection/nmae", Value::Null, "has no field"),
            ("/name/more", json!("a"), "cannot lead into"),
            ("/filters/name", json!("a"), "cannot lead into"),
            ("/respect_dns_ttl", json!(7), "does not fit"),
            ("/connect_timeout/seconds", json!(-1), "does not fit"),
            ("/filters", json!([{"typed_config": lua}]), "cannot be set"),
            ("/transport_socket", json!({"typed_config": lua}), "cannot be set"),
            ("/typed_extension_protocol_options", json!({"a": lua}), "cannot be set"),
        ] {
            let error = check(path, &value).unwrap_err();
            assert!(error.contains(cause), "{path}: {error}");
        }
    }
}
