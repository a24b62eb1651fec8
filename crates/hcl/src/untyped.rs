//! A parsed text as a JSON value without positions, which is what the decoder of config entries takes.

use serde_json::Value;

use crate::{Kind, Object};

/// Converts HCL to an untyped tree. A repeated block becomes a list.
#[must_use]
pub fn untyped(object: &Object) -> Value {
    let mut members = serde_json::Map::new();
    for entry in &object.entries {
        let value = value(&entry.value);
        let is_block = value.is_object();
        match members.get_mut(&entry.key) {
            Some(Value::Array(items)) if is_block => items.push(value),
            Some(earlier) if is_block && earlier.is_object() => {
                let first = earlier.take();
                *earlier = Value::Array(vec![first, value]);
            }
            _ => {
                members.insert(entry.key.clone(), value);
            }
        }
    }
    for (_, arguments) in members.iter_mut().filter(|(key, _)| key.eq_ignore_ascii_case("Arguments")) {
        let lists = arguments.as_object_mut().into_iter().flatten().filter_map(|(_, value)| value.as_array_mut());
        lists.filter(|items| items.len() > 1).flatten().for_each(wrap_blocks);
    }
    Value::Object(members)
}

/// Compat: where an argument of an extension lists several objects, Consul stores each block in them as a list of one.
/// The HCL parser limits the depth.
fn wrap_blocks(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(wrap_blocks),
        Value::Object(members) => {
            for member in members.values_mut() {
                wrap_blocks(member);
                if member.is_object() {
                    *member = Value::Array(vec![member.take()]);
                }
            }
        }
        _ => {}
    }
}

fn value(value: &crate::Value) -> Value {
    match &value.kind {
        Kind::Null => Value::Null,
        Kind::Bool(it) => Value::Bool(*it),
        Kind::Integer(it) => Value::from(*it),
        Kind::Float(it) => Value::from(*it),
        Kind::Text(it) => Value::String(it.clone()),
        Kind::List(items) => Value::Array(items.iter().map(self::value).collect()),
        Kind::Object(object) => untyped(object),
    }
}
