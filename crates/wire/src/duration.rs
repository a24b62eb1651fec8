//! Go durations as they are stored and sent.
//!
//! Not here: their text (`go::duration`), clocks and deadlines.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use go::duration::{ParseDurationError, parse, show};
use serde::de::{self, Deserialize, Deserializer};
use serde::ser::{Serialize, Serializer};

const MILLISECOND: i64 = 1_000_000;
const SECOND: i64 = 1_000_000_000;
/// The largest magnitude: one more than `i64::MAX`.
const LIMIT: u64 = 1 << 63;

/// A signed span of time in nanoseconds, as Go's `time.Duration`.
///
/// In JSON it is read from a Go duration string or a number of nanoseconds and written as a number (which is what Go
/// does with a bare `time.Duration`); a field that Consul writes as text takes [`as_string`]. In msgpack it is an
/// integer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GoDuration(pub i64);

impl GoDuration {
    pub const ZERO: GoDuration = GoDuration(0);

    pub const fn from_nanos(nanos: i64) -> GoDuration {
        GoDuration(nanos)
    }

    /// Saturates at about 292 years, the limit of Go's type.
    pub const fn from_secs(seconds: i64) -> GoDuration {
        GoDuration(seconds.saturating_mul(SECOND))
    }

    /// Saturates at about 292 years, the limit of Go's type.
    pub const fn from_millis(millis: i64) -> GoDuration {
        GoDuration(millis.saturating_mul(MILLISECOND))
    }

    pub const fn nanos(self) -> i64 {
        self.0
    }

    pub const fn is_zero(&self) -> bool {
        self.0 == 0
    }

    /// Converts to an unsigned duration. Negative values become zero.
    pub fn to_std(self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0).unwrap_or(0))
    }

    /// Reads a Go duration string: a sequence of decimal numbers with units, such as `-1.5h` or `2h45m`.
    pub fn parse(text: &str) -> Result<GoDuration, ParseDurationError> {
        parse(text).map(GoDuration)
    }
}

impl From<Duration> for GoDuration {
    /// Saturates at about 292 years, the limit of Go's type.
    fn from(span: Duration) -> GoDuration {
        GoDuration(i64::try_from(span.as_nanos()).unwrap_or(i64::MAX))
    }
}

impl FromStr for GoDuration {
    type Err = ParseDurationError;

    fn from_str(text: &str) -> Result<GoDuration, ParseDurationError> {
        GoDuration::parse(text)
    }
}

impl fmt::Display for GoDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&show(self.0))
    }
}

impl Serialize for GoDuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_i64(self.0)
    }
}

impl<'de> Deserialize<'de> for GoDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<GoDuration, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_any(DurationVisitor { empty_is_zero: false })
        } else {
            deserializer.deserialize_i64(DurationVisitor { empty_is_zero: false })
        }
    }
}

struct DurationVisitor {
    empty_is_zero: bool,
}

impl<'de> de::Visitor<'de> for DurationVisitor {
    type Value = GoDuration;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("time.Duration")
    }

    fn visit_i64<E: de::Error>(self, nanos: i64) -> Result<GoDuration, E> {
        Ok(GoDuration(nanos))
    }

    fn visit_u64<E: de::Error>(self, nanos: u64) -> Result<GoDuration, E> {
        i64::try_from(nanos).map(GoDuration).map_err(|_| E::invalid_value(de::Unexpected::Unsigned(nanos), &self))
    }

    // Compat: Consul decodes a number into an interface first, so it is a float that Go then truncates.
    fn visit_f64<E: de::Error>(self, nanos: f64) -> Result<GoDuration, E> {
        if nanos >= -(LIMIT as f64) && nanos < LIMIT as f64 {
            Ok(GoDuration(nanos as i64))
        } else {
            Err(E::invalid_value(de::Unexpected::Float(nanos), &self))
        }
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<GoDuration, E> {
        if text.is_empty() && self.empty_is_zero {
            return Ok(GoDuration(0));
        }
        GoDuration::parse(text).map_err(E::custom)
    }

    fn visit_unit<E: de::Error>(self) -> Result<GoDuration, E> {
        Ok(GoDuration(0))
    }

    fn visit_none<E: de::Error>(self) -> Result<GoDuration, E> {
        Ok(GoDuration(0))
    }

    // Compat: Consul decodes into an interface and looks for a string or a number. Anything else counts as not set
    // (`{"LockDelay": true}` is accepted).
    fn visit_bool<E: de::Error>(self, _value: bool) -> Result<GoDuration, E> {
        Ok(GoDuration(0))
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut seq: A) -> Result<GoDuration, A::Error> {
        while seq.next_element::<de::IgnoredAny>()?.is_some() {}
        Ok(GoDuration(0))
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut map: A) -> Result<GoDuration, A::Error> {
        while map.next_entry::<de::IgnoredAny, de::IgnoredAny>()?.is_some() {}
        Ok(GoDuration(0))
    }
}

/// For `#[serde(with = "wire::duration::as_string")]`: text in JSON (`"10s"`, and `"0s"` for zero), an integer in
/// msgpack.
pub mod as_string {
    use super::GoDuration;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(span: &GoDuration, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() { serializer.collect_str(span) } else { span.serialize(serializer) }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<GoDuration, D::Error> {
        GoDuration::deserialize(deserializer)
    }
}

/// For `#[serde(with = "wire::duration::as_string_or_empty")]`: text in JSON with `""` for zero (which is also read
/// as zero), an integer in msgpack.
pub mod as_string_or_empty {
    use super::{DurationVisitor, GoDuration};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(span: &GoDuration, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            span.serialize(serializer)
        } else if span.is_zero() {
            serializer.serialize_str("")
        } else {
            serializer.collect_str(span)
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<GoDuration, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_any(DurationVisitor { empty_is_zero: true })
        } else {
            GoDuration::deserialize(deserializer)
        }
    }
}

/// For `#[serde(with = "wire::duration::as_nanos")]`: an integer everywhere. This is the default of [`GoDuration`]; the
/// attribute shows that it is intended.
pub mod as_nanos {
    use super::GoDuration;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(span: &GoDuration, serializer: S) -> Result<S::Ok, S::Error> {
        span.serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<GoDuration, D::Error> {
        GoDuration::deserialize(deserializer)
    }
}

#[cfg(test)]
mod tests {
    use super::{GoDuration, SECOND};

    use proptest::prelude::{any, prop_assert_eq, proptest};

    const MINUTE: i64 = 60 * SECOND;
    const HOUR: i64 = 60 * MINUTE;

    fn check(text: &str, expect: &str) {
        let got = match GoDuration::parse(text) {
            Ok(span) => span.to_string(),
            Err(error) => error.to_string(),
        };
        assert_eq!(got, expect, "parsing {text:?}");
    }

    #[test]
    fn parses_and_writes_as_go_does() {
        check("0", "0s");
        check("-0", "0s");
        check("90s", "1m30s");
        check("1.5s", "1.5s");
        check("250us", "250\u{b5}s");
        check("250\u{b5}s", "250\u{b5}s");
        check("250\u{3bc}s", "250\u{b5}s");
        check("1h", "1h0m0s");
        check("-2h45m", "-2h45m0s");
        check("+5ms", "5ms");
        check(".5m", "30s");
        check("1.s", "1s");
        check("999ns", "999ns");
        check("1500ns", "1.5\u{b5}s");
        check("1.0000000000000000000000001s", "1s");
        check("9223372036854775807ns", "2562047h47m16.854775807s");
        check("-9223372036854775808ns", "-2562047h47m16.854775808s");
    }

    #[test]
    fn refuses_with_go_texts() {
        check("", "time: invalid duration \"\"");
        check("-", "time: invalid duration \"-\"");
        check("x", "time: invalid duration \"x\"");
        check(".s", "time: invalid duration \".s\"");
        check("5", "time: missing unit in duration \"5\"");
        check("1h5", "time: missing unit in duration \"1h5\"");
        check("5y", "time: unknown unit \"y\" in duration \"5y\"");
        check("1 day", "time: unknown unit \" day\" in duration \"1 day\"");
        check("9223372036854775808ns", "time: invalid duration \"9223372036854775808ns\"");
        check("3000000h", "time: invalid duration \"3000000h\"");
        check("5\u{e9}", "time: unknown unit \"\\xc3\\xa9\" in duration \"5\\xc3\\xa9\"");
        check("a\"b\n", "time: invalid duration \"a\\\"b\\x0a\"");
    }

    #[test]
    fn units_have_the_right_length() {
        assert_eq!(GoDuration::parse("1h1m1s"), Ok(GoDuration(HOUR + MINUTE + SECOND)));
        assert_eq!(GoDuration(-5).to_std(), std::time::Duration::ZERO);
        assert_eq!(GoDuration::from_secs(i64::MAX), GoDuration(i64::MAX));
    }

    proptest! {
        #[test]
        fn durations_round_trip(nanos in any::<i64>()) {
            let span = GoDuration(nanos);
            prop_assert_eq!(GoDuration::parse(&span.to_string()), Ok(span));
        }

        #[test]
        fn arbitrary_text_never_panics(text in ".*") {
            let _ = GoDuration::parse(&text);
        }
    }
}
