//! Encodes the JSON form of Envoy's messages as protobuf, using the definitions in `api/envoy.binpb`.
//!
//! Invariants: an unknown field is an error, never dropped. The definitions are loaded when they are first needed.

use std::sync::LazyLock;

use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Value, json};

pub(crate) const TYPE_PREFIX: &str = "type.googleapis.com/";
pub(crate) const ANY: &str = "google.protobuf.Any";

static DEFINITIONS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(&include_bytes!("../api/envoy.binpb")[..]).expect("the tests load the same definitions")
});

pub(crate) fn definition(message: &str) -> Result<MessageDescriptor, String> {
    DEFINITIONS.get_message_by_name(message).ok_or_else(|| format!("unknown type {message}"))
}

pub(crate) fn encode(message: &str, json: &str) -> Result<Vec<u8>, String> {
    let decoded = DynamicMessage::deserialize(definition(message)?, &mut serde_json::Deserializer::from_str(json));
    decoded.map(|decoded| decoded.encode_to_vec()).map_err(|error| error.to_string())
}

/// Checks a message that a user has written, and returns it with the field names that this crate uses.
pub(crate) fn parse(message: &str, text: &str) -> Result<Value, String> {
    let mut value: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let named = value.as_object_mut().ok_or("expected a JSON object")?.remove("@type");
    if let Some(named) = named.filter(|named| *named != format!("{TYPE_PREFIX}{message}")) {
        return Err(format!("@type is {named}, expected {TYPE_PREFIX}{message}"));
    }
    normalize(&definition(message)?, &mut value);
    encode(message, &value.to_string())?;
    Ok(value)
}

/// Turns camel case into snake case and removes nulls. The JSON parser limits the depth.
fn normalize(message: &MessageDescriptor, value: &mut Value) {
    if message.full_name() == ANY {
        return normalize_any(value);
    }
    let Some(members) = value.as_object_mut().filter(|_| message.package_name() != "google.protobuf") else { return };
    for (mut name, mut member) in std::mem::take(members).into_iter().filter(|(_, member)| !member.is_null()) {
        if let Some(field) = message.get_field_by_json_name(&name).or_else(|| message.get_field_by_name(&name)) {
            field.name().clone_into(&mut name);
            normalize_field(&field, &mut member);
        }
        members.insert(name, member);
    }
}

fn normalize_field(field: &FieldDescriptor, value: &mut Value) {
    let Kind::Message(message) = field.kind() else { return };
    match value {
        Value::Object(entries) if field.is_map() => {
            entries.values_mut().for_each(|entry| normalize_field(&message.map_entry_value_field(), entry));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| normalize(&message, item)),
        single => normalize(&message, single),
    }
}

/// An extension without a definition here is sent as a `TypedStruct`, which Envoy converts and checks itself.
fn normalize_any(value: &mut Value) {
    let Some(url) = value["@type"].as_str().map(str::to_owned) else { return };
    match definition(url.rsplit('/').next().unwrap_or_default()) {
        Ok(message) if message.full_name() == ANY => {}
        Ok(message) => normalize(&message, value),
        Err(_) => {
            if let Some(members) = value.as_object_mut() {
                members.remove("@type");
            }
            if !url.ends_with("/udpa.type.v1.TypedStruct") {
                *value = json!({"type_url": url, "value": value});
            }
            value["@type"] = format!("{TYPE_PREFIX}xds.type.v3.TypedStruct").into();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::parse;
    use crate::Kind;

    #[test]
    fn overrides_may_use_camel_case_and_any_extension() {
        let written = r#"{"name": "l", "address": null, "filterChains": [{"filters": [
            {"typedConfig": {"@type": "type.googleapis.com/new.Filter", "someField": 1}}]}]}"#;
        let wrapped = json!({"@type": "type.googleapis.com/xds.type.v3.TypedStruct",
            "type_url": "type.googleapis.com/new.Filter", "value": {"someField": 1}});
        let expected = json!({"name": "l", "filter_chains": [{"filters": [{"typed_config": wrapped}]}]});
        assert_eq!(parse(Kind::Listener.message(), written), Ok(expected));
    }

    #[test]
    fn a_wrong_override_is_refused_with_the_cause() {
        for (written, cause) in [
            ("[]", "expected a JSON object"),
            ("{", "EOF"),
            (r#"{"nmae": "l"}"#, "nmae"),
            (r#"{"@type": "a"}"#, "@type is \"a\""),
            (r#"{"filter_chains": [7]}"#, "invalid type"),
        ] {
            let error = parse(Kind::Listener.message(), written).unwrap_err();
            assert!(error.contains(cause), "{written}: {error}");
        }
    }
}
