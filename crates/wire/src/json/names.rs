//! Names: matching keys to fields as Go does, and printing types and texts as Go does.

use serde::de::Unexpected;

/// The field that `key` means. An exact match wins over one that differs in case.
pub(super) fn find_field(key: &str, fields: &'static [&'static str], aliases: bool) -> Option<&'static str> {
    fields
        .iter()
        .find(|field| **field == key)
        .or_else(|| fields.iter().find(|field| folded_eq(key, field, aliases)))
        .copied()
}

fn folded_eq(key: &str, field: &str, skip_underscores: bool) -> bool {
    fn folded(text: &str, skip_underscores: bool) -> impl Iterator<Item = char> {
        text.chars().filter(move |c| !(skip_underscores && *c == '_')).map(fold)
    }
    folded(key, skip_underscores).eq(folded(field, skip_underscores))
}

/// Compat: Unicode folds the Kelvin sign and the long s onto ASCII letters, and so does Go.
fn fold(c: char) -> char {
    match c {
        '\u{212a}' => 'K',
        '\u{17f}' => 'S',
        c => c.to_ascii_uppercase(),
    }
}

/// Structs that accept unknown fields even where all others refuse them, because Consul decodes them separately.
const LENIENT: &[&str] = &["HealthCheckDefinition", "ServiceConnect"];

/// Whether the struct with this serde name always accepts unknown fields.
pub(super) fn is_lenient(serde_name: &str) -> bool {
    LENIENT.contains(&serde_name.split('|').next().unwrap_or_default())
}

/// The Go type of a struct or enum with this serde name.
pub(super) fn go_type(serde_name: &str) -> String {
    let mut parts = serde_name.splitn(3, '|');
    let name = parts.next().unwrap_or_default();
    match parts.nth(1) {
        Some(wrapper) => wrapper.to_owned(),
        None if name.contains('.') => name.to_owned(),
        None => format!("structs.{name}"),
    }
}

/// A struct's name in an error path, without its package. A struct decoded through a wrapper has an empty name, and the
/// second value is the name under which the wrapper embeds it.
pub(super) fn context(serde_name: &str) -> (&str, Option<&str>) {
    let mut parts = serde_name.splitn(3, '|');
    let name = parts.next().unwrap_or_default();
    match parts.next() {
        Some(embedded_as) => ("", Some(embedded_as)),
        None => (name.rsplit('.').next().unwrap_or_default(), None),
    }
}

/// Go's word for a kind of JSON value.
pub(super) fn kind_of(unexpected: Unexpected<'_>) -> &'static str {
    match unexpected {
        Unexpected::Bool(_) => "bool",
        Unexpected::Unsigned(_) | Unexpected::Signed(_) | Unexpected::Float(_) => "number",
        Unexpected::Str(_) | Unexpected::Char(_) | Unexpected::Bytes(_) => "string",
        Unexpected::Seq => "array",
        Unexpected::Map => "object",
        _ => "null",
    }
}

/// Whether a key means this field.
pub(super) fn matches(key: &str, field: &str, aliases: bool) -> bool {
    key == field || folded_eq(key, field, aliases)
}
