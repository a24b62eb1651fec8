//! Reads a kubeconfig as Go does: YAML 1.1 becomes JSON.
//!
//! Invariants: an error quotes nothing of the file, which holds secrets.

use std::fmt;
use std::path::Path;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde_json::{Map, Value};

use super::schema;
use crate::local;

const MERGE_KEY: &str = "<<";

/// The first document of a file.
pub(super) fn parse(file: &str) -> Result<Value, String> {
    let first = yaml_serde::Deserializer::from_str(file).next();
    match first.map(|document| AsJson { file, is_flag: false }.deserialize(document)).transpose() {
        Ok(None | Some(Value::Null)) => Err("the file is empty".to_owned()),
        Ok(Some(document)) => Ok(document),
        Err(error) => Err(match error.location() {
            Some(place) => format!("invalid YAML in line {}", place.line()),
            None => "invalid YAML: an alias is repeated too often".to_owned(),
        }),
    }
}

/// A string, unless it is missing or empty.
pub(super) fn text(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Text that is given in base64 as `<key>-data`, or in the file that `<key>` names.
pub(super) async fn content(section: &Value, key: &str, directory: &Path) -> Result<Option<String>, String> {
    let inline = format!("{key}-data");
    let Some(data) = text(&section[inline.as_str()]) else {
        let Some(file) = text(&section[key]) else { return Ok(None) };
        return local::read(directory.join(file)).await.map(Some);
    };
    let bytes = wire::base64::decode(data.as_bytes()).map_err(|error| format!("{inline}: {error}"))?;
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}

/// Reads a value of `file`, and resolves its merge keys. The library's own value refuses repeated keys.
#[derive(Clone, Copy)]
struct AsJson<'a> {
    file: &'a str,
    is_flag: bool,
}

impl<'de> DeserializeSeed<'de> for AsJson<'de> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for AsJson<'de> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a YAML value")
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i128<E>(self, value: i128) -> Result<Value, E> {
        Ok((value as f64).into())
    }

    fn visit_u128<E>(self, value: u128) -> Result<Value, E> {
        Ok((value as f64).into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    /// The library lends text that is in the file without escapes. Only the file shows whether it has quotes.
    fn visit_borrowed_str<E>(self, value: &'de str) -> Result<Value, E> {
        let is_plain = || self.file.substr_range(value).is_some_and(|at| !self.file[..at.start].ends_with(['\'', '"']));
        let flag = older_boolean(value).filter(|_| self.is_flag && is_plain());
        Ok(flag.map_or_else(|| value.into(), Value::Bool))
    }

    /// A value with a tag, such as `!secret`. The tag is ignored.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Value, A::Error> {
        let (IgnoredAny, value) = tagged.variant()?;
        value.newtype_variant_seed(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(element) = elements.next_element_seed(self)? {
            list.push(element);
        }
        Ok(list.into())
    }

    /// Compat: the last of several values for a key counts, also if it comes from a merge.
    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = entries.next_key_seed(self)? {
            let is_flag = key.as_str().is_some_and(schema::is_flag);
            let value = entries.next_value_seed(AsJson { is_flag, ..self })?;

            match key {
                Value::String(key) if key == MERGE_KEY => merge(&mut map, value)?,
                Value::String(key) => drop(map.insert(key, value)),
                key => drop(map.insert(key.to_string(), value)),
            }
        }
        Ok(map.into())
    }
}

/// YAML 1.2 and the library read these words as text, even without quotes.
fn older_boolean(word: &str) -> Option<bool> {
    match word {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => Some(true),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => Some(false),
        _ => None,
    }
}

/// In a list of maps, the first one takes precedence.
fn merge<E: Error>(map: &mut Map<String, Value>, merged: Value) -> Result<(), E> {
    let sources = match merged {
        Value::Array(sources) => sources,
        source => vec![source],
    };

    for source in sources.into_iter().rev() {
        let Value::Object(entries) = source else { return Err(E::custom("only maps can be merged")) };
        map.extend(entries);
    }
    Ok(())
}
