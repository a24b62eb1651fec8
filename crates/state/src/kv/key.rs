//! KV keys, which are byte strings as in Consul.
//!
//! Invariants: keys are ordered and compared byte by byte, so `caf\xe8` and `caf\xe9` are two keys. Only JSON and
//! messages show them as text, in which bytes that are not UTF-8 become U+FFFD or are escaped.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use wire::json::GoString;

/// A key or key prefix. Cheap to clone.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Arc<[u8]>);

impl Deref for Key {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl AsRef<[u8]> for Key {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl From<&[u8]> for Key {
    fn from(bytes: &[u8]) -> Key {
        Key(bytes.into())
    }
}

impl From<Vec<u8>> for Key {
    fn from(bytes: Vec<u8>) -> Key {
        Key(bytes.into())
    }
}

impl From<&str> for Key {
    fn from(text: &str) -> Key {
        text.as_bytes().into()
    }
}

impl From<String> for Key {
    fn from(text: String) -> Key {
        text.into_bytes().into()
    }
}

/// As text: a byte that is not UTF-8 becomes U+FFFD.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        GoString(&self.0).fmt(f)
    }
}

/// Quoted like Go's `%q`. Different keys always look different.
impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&go::quote_bytes(&self.0))
    }
}

impl Serialize for Key {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            GoString(&self.0).serialize(serializer)
        } else {
            // Msgpack encodes text and bytes alike, so the records have not changed since keys were text.
            serializer.serialize_bytes(&self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Key, D::Error> {
        struct Name;
        impl Visitor<'_> for Name {
            type Value = Key;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("the name of a key")
            }
            fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Key, E> {
                Ok(bytes.into())
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<Key, E> {
                Ok(text.into())
            }
        }
        if deserializer.is_human_readable() {
            deserializer.deserialize_str(Name)
        } else {
            deserializer.deserialize_bytes(Name)
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::{json, msgpack};

    use super::Key;

    #[test]
    fn names_that_are_not_utf8_stay_apart() {
        let (one, other) = (Key::from(&b"caf\xe8"[..]), Key::from(&b"caf\xe9"[..]));
        assert!(one < other);
        assert_eq!(format!("{other:?} {other}"), "\"caf\\xe9\" caf\u{fffd}");
        assert_eq!(json::to_string(&other).unwrap(), r#""caf\ufffd""#);
        assert_eq!(json::to_string(&Key::from("caf\u{fffd}")).unwrap(), "\"caf\u{fffd}\"");
        assert_eq!(json::to_string(&Key::from(&b"<\xe2\x82\"\xff"[..])).unwrap(), r#""\u003c\ufffd\ufffd\"\ufffd""#);
        let packed = msgpack::to_vec(&other).unwrap();
        assert_eq!(packed, b"\xa4caf\xe9");
        assert_eq!(msgpack::from_slice::<Key>(&packed).unwrap(), other);
    }

    #[test]
    fn text_is_stored_as_before() {
        let key = Key::from("café \"x\"");
        assert_eq!(msgpack::to_vec(&key).unwrap(), msgpack::to_vec("café \"x\"").unwrap());
        assert_eq!(json::from_slice::<Key>(br#""caf\u00e9 \"x\"""#, json::Options::STRICT).unwrap(), key);
        assert_eq!(msgpack::from_slice::<Key>(&[0xc0]).unwrap(), Key::default());
        assert_eq!(format!("{key:?}"), r#""café \"x\"""#);
    }
}
