//! Byte fields in JSON: standard base64 with Go's decoding rules and error message.
//!
//! Invariant: accepts exactly what Go's `base64.StdEncoding` accepts (padding required, line breaks skipped, stray low
//! bits tolerated) and names the same input byte when it refuses.

use std::fmt;

use ::base64::engine::general_purpose::{GeneralPurpose, PAD, STANDARD};
use ::base64::{Engine as _, alphabet};
use bytes::Bytes;
use serde::de::{self, Deserializer};
use serde::ser::Serializer;

/// Text that is not base64; displays Go's error message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorruptInput {
    /// Offset of the offending byte.
    pub at: usize,
}

impl fmt::Display for CorruptInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "illegal base64 data at input byte {}", self.at)
    }
}

impl std::error::Error for CorruptInput {}

pub fn encode(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Encodes into the beginning of `out`, which has room for it.
pub(crate) fn encode_into<'o>(bytes: &[u8], out: &'o mut [u8]) -> &'o [u8] {
    let length = STANDARD.encode_slice(bytes, out).expect("there is room");
    &out[..length]
}

pub fn decode(text: &[u8]) -> Result<Vec<u8>, CorruptInput> {
    const GO: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));
    let in_one_line = || text.iter().copied().filter(|byte| !is_line_break(*byte)).collect::<Vec<_>>();
    GO.decode(text).or_else(|_| GO.decode(in_one_line())).map_err(|_| CorruptInput { at: blamed_byte(text) })
}

/// The offset that Go names for a text that is not base64.
fn blamed_byte(text: &[u8]) -> usize {
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || b"+/".contains(&byte);
    let next_from = |start: usize| (start..text.len()).find(|at| !is_line_break(text[*at])).unwrap_or(text.len());
    let end = text.iter().position(|byte| !is_digit(*byte) && !is_line_break(*byte)).unwrap_or(text.len());
    let in_last_group = text[..end].iter().filter(|byte| is_digit(**byte)).count() % 4;
    let after_padding = next_from(end + 1);
    match (text.get(end), in_last_group, text.get(after_padding)) {
        (None, ..) => end - in_last_group,
        (Some(b'='), 2, Some(b'=')) => next_from(after_padding + 1),
        (Some(b'='), 2, Some(_)) => after_padding - 1,
        (Some(b'='), 2 | 3, _) => after_padding,
        _ => end,
    }
}

fn is_line_break(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

/// For `#[serde(with = "wire::base64")]` on [`Bytes`]: base64 in JSON (`""` for none), raw bytes in msgpack.
pub fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    if serializer.is_human_readable() {
        serializer.serialize_str(&encode(bytes))
    } else {
        serializer.serialize_bytes(bytes)
    }
}

/// The reading half of [`serialize`]. Null is no bytes.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    deserializer.deserialize_byte_buf(BytesVisitor)
}

struct BytesVisitor;

impl<'de> de::Visitor<'de> for BytesVisitor {
    type Value = Bytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[]uint8")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Bytes, E> {
        Ok(Bytes::copy_from_slice(bytes))
    }

    fn visit_byte_buf<E: de::Error>(self, bytes: Vec<u8>) -> Result<Bytes, E> {
        Ok(Bytes::from(bytes))
    }

    /// Plain `serde_json` hands strings over as text.
    fn visit_str<E: de::Error>(self, text: &str) -> Result<Bytes, E> {
        decode(text.as_bytes()).map(Bytes::from).map_err(E::custom)
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut seq: A) -> Result<Bytes, A::Error> {
        let mut bytes = Vec::new();
        while let Some(byte) = seq.next_element()? {
            bytes.push(byte);
        }
        Ok(Bytes::from(bytes))
    }

    fn visit_unit<E: de::Error>(self) -> Result<Bytes, E> {
        Ok(Bytes::new())
    }
}

/// For `#[serde(with = "wire::base64::or_null")]`: as [`super::base64`], but no bytes are written as null, which is
/// how Go writes a slice that was never set.
pub mod or_null {
    use bytes::Bytes;
    use serde::{Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        if bytes.is_empty() { serializer.serialize_unit() } else { super::serialize(bytes, serializer) }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        super::deserialize(deserializer)
    }
}

#[cfg(test)]
mod tests {
    use super::{decode, encode};
    use proptest::collection;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    fn check(text: &str, expect: &str) {
        let got = match decode(text.as_bytes()) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) => error.to_string(),
        };
        assert_eq!(got, expect, "decoding {text:?}");
    }

    /// Expectations were printed by Go.
    #[test]
    fn decodes_and_refuses_as_go_does() {
        check("", "");
        check("aGVsbG8=", "hello");
        check("aGVs\r\nbG8=\n", "hello");
        check("aGVsbG9=", "hello");
        check("!!!", "illegal base64 data at input byte 0");
        check("a", "illegal base64 data at input byte 0");
        check("aGVsb", "illegal base64 data at input byte 4");
        check("aGVsbG8", "illegal base64 data at input byte 4");
        check("aGVsbG8=x", "illegal base64 data at input byte 8");
        check("aA=", "illegal base64 data at input byte 3");
        check("aA=x", "illegal base64 data at input byte 2");
        check("aA==x", "illegal base64 data at input byte 4");
        check("aA==aA==", "illegal base64 data at input byte 4");
        check("a===", "illegal base64 data at input byte 1");
        check("not base64", "illegal base64 data at input byte 3");
        check("aGVs\nb", "illegal base64 data at input byte 5");
    }

    proptest! {
        #[test]
        fn round_trips(bytes in collection::vec(any::<u8>(), 0..100)) {
            prop_assert_eq!(decode(encode(&bytes).as_bytes()), Ok(bytes));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in collection::vec(any::<u8>(), 0..100)) {
            let _ = decode(&bytes);
        }
    }
}
