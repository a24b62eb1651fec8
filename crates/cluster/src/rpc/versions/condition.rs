//! Tests whether encoded arguments use a field.
//!
//! `A.B` holds if the field `B` of `A` is not empty, zero or false. `A.B=x` holds if it has the value `x`. A list on the
//! way stands for any of its items, and the name `*` for any key of a map. The empty condition always holds.

use std::collections::BTreeMap;

use bytes::Bytes;
use wire::msgpack::{self, RawValue};

pub(super) fn holds(condition: &str, args: &[u8]) -> bool {
    match condition.split_once('=') {
        Some((path, wanted)) => any_at(args, path, &|value| text(value).is_some_and(|text| text == wanted)),
        None => condition.is_empty() || any_at(args, condition, &is_set),
    }
}

/// The decoder limits how deep values nest, and with it this recursion.
fn any_at(value: &[u8], path: &str, test: &dyn Fn(&[u8]) -> bool) -> bool {
    if path.is_empty() {
        return test(value);
    }
    let (name, rest) = path.split_once('.').unwrap_or((path, ""));
    match fields(value) {
        Some(fields) => {
            fields.iter().any(|(key, field)| (name == "*" || name == key) && any_at(field.as_bytes(), rest, test))
        }
        None => items(value).is_some_and(|items| items.iter().any(|item| any_at(item.as_bytes(), path, test))),
    }
}

fn is_set(value: &[u8]) -> bool {
    if let Some(fields) = fields(value) {
        return fields.values().any(|field| is_set(field.as_bytes()));
    }
    let is_zero = msgpack::from_slice::<bool>(value).is_ok_and(|flag| !flag)
        || msgpack::from_slice::<f64>(value).is_ok_and(|number| number == 0.0)
        || msgpack::from_slice::<Bytes>(value).is_ok_and(|bytes| bytes.is_empty())
        || items(value).is_some_and(|items| items.is_empty());
    !is_zero
}

/// Nil gives the empty text, so it differs from a zero that was set.
fn text(value: &[u8]) -> Option<String> {
    msgpack::from_slice(value).or_else(|_| msgpack::from_slice::<i64>(value).map(|number| number.to_string())).ok()
}

fn fields(value: &[u8]) -> Option<BTreeMap<String, RawValue>> {
    msgpack::from_slice(value).ok()
}

fn items(value: &[u8]) -> Option<Vec<RawValue>> {
    msgpack::from_slice(value).ok()
}
