//! Go times: RFC 3339 with nanoseconds in JSON, the `MarshalBinary` form in msgpack.
//!
//! Invariant: both forms round-trip, including the offset. The zero time is Go's, the first second of year 1; nil, null
//! and empty values are read as the zero time.
//! Not here: the current time, time zones by name, leap seconds.

use std::cmp::Ordering;
use std::fmt;

use go::duration::quote;
use serde::de::{self, Deserialize, Deserializer};
use serde::ser::{Error as _, Serialize, Serializer};

use crate::duration::GoDuration;

const NANOS_PER_SECOND: u32 = 1_000_000_000;
const SECONDS_PER_DAY: i64 = 86_400;
/// Seconds from the start of year 1 to the Unix epoch.
const YEAR_ONE_TO_UNIX: i64 = 62_135_596_800;
const VERSION_MINUTES: u8 = 1;
/// Written by Go when the offset has seconds, which zones before about 1900 do.
const VERSION_SECONDS: u8 = 2;
/// The offset that means UTC in the binary form.
const OFFSET_UTC: i16 = -1;

/// An instant to the nanosecond, with the offset it is shown in.
///
/// Equality and order are those of the instant; the offset is only for display.
#[derive(Clone, Copy, Debug)]
pub struct GoTime {
    /// Seconds since the Unix epoch.
    seconds: i64,
    /// Below [`NANOS_PER_SECOND`].
    nanos: u32,
    /// Seconds east of UTC; `None` is UTC itself, which Go writes differently from a zone with offset 0.
    offset: Option<i32>,
}

impl GoTime {
    /// Go's zero time, 0001-01-01T00:00:00Z.
    pub const ZERO: GoTime = GoTime { seconds: -YEAR_ONE_TO_UNIX, nanos: 0, offset: None };

    /// An instant in UTC; nanoseconds past a second are carried over.
    pub const fn from_unix(seconds: i64, nanos: u32) -> GoTime {
        let carry = (nanos / NANOS_PER_SECOND) as i64;
        GoTime { seconds: seconds.saturating_add(carry), nanos: nanos % NANOS_PER_SECOND, offset: None }
    }

    pub const fn from_unix_nanos(nanos: i64) -> GoTime {
        let second = NANOS_PER_SECOND as i64;
        GoTime { seconds: nanos.div_euclid(second), nanos: nanos.rem_euclid(second) as u32, offset: None }
    }

    pub const fn is_zero(&self) -> bool {
        self.seconds == -YEAR_ONE_TO_UNIX && self.nanos == 0
    }

    pub const fn unix_seconds(&self) -> i64 {
        self.seconds
    }

    pub const fn subsec_nanos(&self) -> u32 {
        self.nanos
    }

    /// Nanoseconds since the Unix epoch, saturating outside the years 1678 to 2262.
    pub fn unix_nanos(&self) -> i64 {
        let exact = i128::from(self.seconds) * i128::from(NANOS_PER_SECOND) + i128::from(self.nanos);
        i64::try_from(exact).unwrap_or(if exact < 0 { i64::MIN } else { i64::MAX })
    }

    /// This instant plus `span`.
    #[must_use]
    pub fn plus(self, span: GoDuration) -> GoTime {
        let second = i64::from(NANOS_PER_SECOND);
        let nanos = i64::from(self.nanos) + span.nanos().rem_euclid(second);
        GoTime {
            seconds: self.seconds.saturating_add(span.nanos().div_euclid(second)).saturating_add(nanos / second),
            nanos: u32::try_from(nanos % second).unwrap_or(0),
            offset: self.offset,
        }
    }

    /// The span from `earlier` to this instant, saturating as Go's `Sub` does.
    pub fn since(&self, earlier: &GoTime) -> GoDuration {
        let nanos = (i128::from(self.seconds) - i128::from(earlier.seconds)) * i128::from(NANOS_PER_SECOND)
            + i128::from(self.nanos)
            - i128::from(earlier.nanos);
        GoDuration(i64::try_from(nanos).unwrap_or(if nanos < 0 { i64::MIN } else { i64::MAX }))
    }

    /// Reads RFC 3339, with or without a fraction of a second.
    pub fn parse(text: &str) -> Result<GoTime, ParseTimeError> {
        read_rfc3339(text).ok_or_else(|| ParseTimeError { text: text.to_owned() })
    }

    /// The format of Go's `Time.String`: `2023-11-14 22:13:20.5 +0000 UTC`. A zone other than UTC has no name here, so
    /// its offset is printed a second time instead, as Go does for zones without a name.
    pub fn for_people(&self) -> String {
        let text = self.to_string().replacen('T', " ", 1);
        match text.strip_suffix('Z') {
            Some(time) => format!("{time} +0000 UTC"),
            None => {
                let (time, zone) = text.split_at(text.len() - "+00:00".len());
                let zone = zone.replace(':', "");
                format!("{time} {zone} {zone}")
            }
        }
    }

    /// The 15 bytes of Go's binary form, 16 when the offset has seconds.
    pub fn to_binary(&self) -> Vec<u8> {
        let (version, minutes, seconds) = match self.offset {
            // The minutes of these offsets are the mark for UTC.
            None | Some(-119..=-60) => (VERSION_MINUTES, OFFSET_UTC, 0),
            Some(offset) => {
                let seconds = i8::try_from(offset % 60).unwrap_or(0);
                let version = if seconds == 0 { VERSION_MINUTES } else { VERSION_SECONDS };
                (version, i16::try_from(offset / 60).unwrap_or(0), seconds)
            }
        };
        let mut bytes = Vec::with_capacity(16);
        bytes.push(version);
        bytes.extend_from_slice(&self.seconds.wrapping_add(YEAR_ONE_TO_UNIX).to_be_bytes());
        bytes.extend_from_slice(&self.nanos.to_be_bytes());
        bytes.extend_from_slice(&minutes.to_be_bytes());
        if version == VERSION_SECONDS {
            bytes.push(seconds.cast_unsigned());
        }
        bytes
    }

    /// Reads Go's binary form; no bytes at all are the zero time.
    pub fn from_binary(bytes: &[u8]) -> Result<GoTime, BinaryTimeError> {
        let Some((&version, rest)) = bytes.split_first() else {
            return Ok(GoTime::ZERO);
        };
        let expected = match version {
            VERSION_MINUTES => 14,
            VERSION_SECONDS => 15,
            _ => return Err(BinaryTimeError::UnsupportedVersion),
        };
        if rest.len() != expected {
            return Err(BinaryTimeError::InvalidLength);
        }
        let invalid = BinaryTimeError::InvalidLength;
        let (seconds, rest) = rest.split_first_chunk::<8>().ok_or(invalid)?;
        let (nanos, rest) = rest.split_first_chunk::<4>().ok_or(invalid)?;
        let (minutes, rest) = rest.split_first_chunk::<2>().ok_or(invalid)?;
        let minutes = i16::from_be_bytes(*minutes);
        let extra = rest.first().map_or(0, |seconds| i32::from(seconds.cast_signed()));
        let seconds = i64::from_be_bytes(*seconds).wrapping_sub(YEAR_ONE_TO_UNIX);
        let mut time = GoTime::from_unix(seconds, u32::from_be_bytes(*nanos));
        time.offset = (minutes != OFFSET_UTC).then(|| i32::from(minutes) * 60 + extra);
        Ok(time)
    }

    /// Whether the year has four digits, which RFC 3339 requires.
    fn is_printable(&self) -> bool {
        let local = self.seconds.saturating_add(i64::from(self.offset.unwrap_or(0)));
        (days_from_civil(0, 1, 1) * SECONDS_PER_DAY..days_from_civil(10_000, 1, 1) * SECONDS_PER_DAY).contains(&local)
    }
}

impl Default for GoTime {
    fn default() -> GoTime {
        GoTime::ZERO
    }
}

impl PartialEq for GoTime {
    fn eq(&self, other: &GoTime) -> bool {
        (self.seconds, self.nanos) == (other.seconds, other.nanos)
    }
}

impl Eq for GoTime {}

impl PartialOrd for GoTime {
    fn partial_cmp(&self, other: &GoTime) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for GoTime {
    fn cmp(&self, other: &GoTime) -> Ordering {
        (self.seconds, self.nanos).cmp(&(other.seconds, other.nanos))
    }
}

/// A string that is not an RFC 3339 time. Displays an error like Go's, except that Go also names the part at fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseTimeError {
    text: String,
}

impl fmt::Display for ParseTimeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = quote(&self.text);
        write!(f, "parsing time {text} as \"2006-01-02T15:04:05Z07:00\": cannot parse {text} as \"2006\"")
    }
}

impl std::error::Error for ParseTimeError {}

/// Bytes that are not a binary time; displays Go's error message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BinaryTimeError {
    UnsupportedVersion,
    InvalidLength,
}

impl fmt::Display for BinaryTimeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            BinaryTimeError::UnsupportedVersion => "Time.UnmarshalBinary: unsupported version",
            BinaryTimeError::InvalidLength => "Time.UnmarshalBinary: invalid length",
        })
    }
}

impl std::error::Error for BinaryTimeError {}

/// Days from the Unix epoch to a date of the proleptic Gregorian calendar. Years are counted from March, so that the
/// leap day is the last of its year.
fn days_from_civil(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let era = year.div_euclid(400);
    let year_of_era = year.rem_euclid(400);
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year - 719_468
}

/// The inverse of [`days_from_civil`].
fn civil_from_days(days: i64) -> (i64, i64, i64) {
    let shifted = days + 719_468;
    let era = shifted.div_euclid(146_097);
    let day_of_era = shifted.rem_euclid(146_097);
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * shifted_month + 2) / 5 + 1;
    let month = if shifted_month < 10 { shifted_month + 3 } else { shifted_month - 9 };
    let year = year_of_era + era * 400 + i64::from(month <= 2);
    (year, month, day)
}

fn days_in_month(year: i64, month: i64) -> i64 {
    let next = if month == 12 { days_from_civil(year + 1, 1, 1) } else { days_from_civil(year, month + 1, 1) };
    next - days_from_civil(year, month, 1)
}

impl fmt::Display for GoTime {
    /// RFC 3339 with as many digits of the second as it needs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let offset = self.offset.unwrap_or(0);
        let local = self.seconds.saturating_add(i64::from(offset));
        let (year, month, day) = civil_from_days(local.div_euclid(SECONDS_PER_DAY));
        let second = local.rem_euclid(SECONDS_PER_DAY);
        let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
        write!(f, "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}")?;
        if self.nanos > 0 {
            let digits = format!("{:09}", self.nanos);
            write!(f, ".{}", digits.trim_end_matches('0'))?;
        }
        if offset == 0 {
            return f.write_str("Z");
        }
        let sign = if offset < 0 { '-' } else { '+' };
        let minutes = offset.unsigned_abs() / 60;
        write!(f, "{sign}{:02}:{:02}", minutes / 60, minutes % 60)
    }
}

fn read_rfc3339(text: &str) -> Option<GoTime> {
    let bytes = text.as_bytes();
    let number = |from: usize, len: usize| -> Option<i64> {
        let digits = bytes.get(from..from + len).filter(|digits| digits.iter().all(u8::is_ascii_digit))?;
        Some(digits.iter().fold(0, |value, digit| value * 10 + i64::from(digit - b'0')))
    };
    let separated = [(4, b'-'), (7, b'-'), (10, b'T'), (13, b':'), (16, b':')];
    if !separated.iter().all(|(at, byte)| bytes.get(*at) == Some(byte)) {
        return None;
    }
    let (year, month, day) = (number(0, 4)?, number(5, 2)?, number(8, 2)?);
    let (hour, minute, second) = (number(11, 2)?, number(14, 2)?, number(17, 2)?);
    let valid_date = (1..=12).contains(&month) && (1..=days_in_month(year, month)).contains(&day);
    if !(valid_date && hour < 24 && minute < 60 && second < 60) {
        return None;
    }
    let (nanos, zone) = read_fraction(&text[19..])?;
    let offset = read_offset(zone)?;
    let local = days_from_civil(year, month, day) * SECONDS_PER_DAY + hour * 3600 + minute * 60 + second;
    Some(GoTime { seconds: local - i64::from(offset.unwrap_or(0)), nanos, offset })
}

/// A fraction of a second, if there is one, and what follows; digits past the ninth are cut off.
fn read_fraction(text: &str) -> Option<(u32, &str)> {
    let Some(digits) = text.strip_prefix('.') else {
        return Some((0, text));
    };
    let len = digits.bytes().take_while(u8::is_ascii_digit).count();
    if len == 0 {
        return None;
    }
    let nanos = format!("{:0<9.9}", &digits[..len]).parse().ok()?;
    Some((nanos, &digits[len..]))
}

fn read_offset(text: &str) -> Option<Option<i32>> {
    let [sign, hour1, hour0, b':', minute1, minute0] = text.as_bytes() else {
        return (text == "Z").then_some(None);
    };
    let pair = |high: &u8, low: &u8| -> Option<i32> {
        let digit = |byte: &u8| byte.is_ascii_digit().then(|| i32::from(byte - b'0'));
        Some(digit(high)? * 10 + digit(low)?)
    };
    let (hours, minutes) = (pair(hour1, hour0)?, pair(minute1, minute0)?);
    if hours > 24 || minutes > 59 {
        return None;
    }
    let seconds = hours * 3600 + minutes * 60;
    match sign {
        b'+' => Some(Some(seconds)),
        b'-' => Some(Some(-seconds)),
        _ => None,
    }
}

impl Serialize for GoTime {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return serializer.serialize_bytes(&self.to_binary());
        }
        if !self.is_printable() {
            return Err(S::Error::custom("Time.MarshalJSON: year outside of range [0,9999]"));
        }
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for GoTime {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<GoTime, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_any(TimeVisitor)
        } else {
            deserializer.deserialize_bytes(TimeVisitor)
        }
    }
}

const NOT_A_STRING: &str = "Time.UnmarshalJSON: input is not a JSON string";

struct TimeVisitor;

impl<'de> de::Visitor<'de> for TimeVisitor {
    type Value = GoTime;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("time.Time")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<GoTime, E> {
        GoTime::parse(text).map_err(E::custom)
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<GoTime, E> {
        GoTime::from_binary(bytes).map_err(E::custom)
    }

    fn visit_unit<E: de::Error>(self) -> Result<GoTime, E> {
        Ok(GoTime::ZERO)
    }

    fn visit_bool<E: de::Error>(self, _value: bool) -> Result<GoTime, E> {
        Err(E::custom(NOT_A_STRING))
    }

    fn visit_i64<E: de::Error>(self, _value: i64) -> Result<GoTime, E> {
        Err(E::custom(NOT_A_STRING))
    }

    fn visit_f64<E: de::Error>(self, _value: f64) -> Result<GoTime, E> {
        Err(E::custom(NOT_A_STRING))
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, _seq: A) -> Result<GoTime, A::Error> {
        Err(de::Error::custom(NOT_A_STRING))
    }

    fn visit_map<A: de::MapAccess<'de>>(self, _map: A) -> Result<GoTime, A::Error> {
        Err(de::Error::custom(NOT_A_STRING))
    }
}

#[cfg(test)]
mod tests {
    use super::GoTime;
    use crate::duration::GoDuration;
    use crate::{json, msgpack};
    use proptest::prelude::{any, prop_assert_eq, proptest};

    fn check(text: &str, expect: &str) {
        let got = GoTime::parse(text).map_or_else(|_| "refused".to_owned(), |time| time.to_string());
        assert_eq!(got, expect, "reading {text}");
    }

    #[test]
    fn an_offset_that_reads_back_as_utc_is_written_as_utc() {
        let utc = GoTime::from_unix(7, 0);
        assert_eq!(GoTime { offset: Some(-90), ..utc }.to_binary(), utc.to_binary());
    }

    #[test]
    fn display_format_matches_go() {
        let shown = |text: &str| GoTime::parse(text).unwrap().for_people();
        assert_eq!(shown("2023-11-14T22:13:20.5000Z"), "2023-11-14 22:13:20.5 +0000 UTC");
        assert_eq!(shown("2024-02-29T23:59:59-08:30"), "2024-02-29 23:59:59 -0830 -0830");
    }

    #[test]
    fn reads_and_writes_rfc3339() {
        check("0001-01-01T00:00:00Z", "0001-01-01T00:00:00Z");
        check("2023-11-14T22:13:20.123456789Z", "2023-11-14T22:13:20.123456789Z");
        check("2023-11-14T22:13:20.5000Z", "2023-11-14T22:13:20.5Z");
        check("2024-02-29T23:59:59+05:30", "2024-02-29T23:59:59+05:30");
        check("2024-02-29T23:59:59-08:00", "2024-02-29T23:59:59-08:00");
        check("2024-02-29T23:59:59+00:00", "2024-02-29T23:59:59Z");
        check("9999-12-31T23:59:59.999999999Z", "9999-12-31T23:59:59.999999999Z");
        for bad in [
            "",
            "x",
            "2023-02-29T00:00:00Z",
            "2023-13-01T00:00:00Z",
            "2023-01-01T24:00:00Z",
            "2023-01-01T00:00:60Z",
            "2023-01-01 00:00:00Z",
            "2023-01-01T00:00:00",
            "2023-01-01T00:00:00.Z",
            "2023-01-01T00:00:00+0100",
            "2023-01-01T00:00:00z",
            "2023-01-01T00:00:00Zx",
            "2023-01-01T00:00:00+25:00",
            "+023-01-01T00:00:00Z",
        ] {
            check(bad, "refused");
        }
    }

    /// Printed by the codec that Consul links.
    #[test]
    fn the_binary_form_is_that_of_go() {
        for (text, golden) in [
            ("0001-01-01T00:00:00Z", "af01000000000000000000000000ffff"),
            ("2023-11-14T22:13:20.123456789Z", "af010000000edce5e800075bcd15ffff"),
            ("2023-11-14T23:13:20+01:00", "af010000000edce5e80000000000003c"),
            ("1969-12-31T23:59:59.000000005Z", "af010000000e7791f6ff00000005ffff"),
        ] {
            let time = GoTime::parse(text).unwrap();
            assert_eq!(hex::encode(msgpack::to_vec(&time).unwrap()), golden);
            let back: GoTime = msgpack::from_slice(&hex::decode(golden).unwrap()).unwrap();
            assert_eq!(back.to_string(), text);
        }
        let odd = hex::decode("b0020000000edce5e80000000000003c1e").unwrap();
        let time: GoTime = msgpack::from_slice(&odd).unwrap();
        assert_eq!(time, GoTime::from_unix(1_700_000_000, 0));
        assert_eq!(msgpack::to_vec(&time).unwrap(), odd);
        assert_eq!(msgpack::from_slice::<GoTime>(&[0xc0]), Ok(GoTime::ZERO));
        assert!(msgpack::from_slice::<GoTime>(&[0xa2, 1, 2]).is_err());
        assert!(msgpack::from_slice::<GoTime>(&[0xa1, 9]).is_err());
    }

    #[test]
    fn json_form() {
        assert_eq!(json::to_string(&GoTime::ZERO).unwrap(), "\"0001-01-01T00:00:00Z\"");
        assert_eq!(json::from_slice::<GoTime>(b"null", json::Options::STRICT), Ok(GoTime::ZERO));
        let refused = |input: &[u8]| json::from_slice::<GoTime>(input, json::Options::STRICT).unwrap_err().to_string();
        assert_eq!(refused(b"5"), "Time.UnmarshalJSON: input is not a JSON string");
        assert_eq!(
            refused(b"\"x\""),
            "parsing time \"x\" as \"2006-01-02T15:04:05Z07:00\": cannot parse \"x\" as \"2006\""
        );
        assert!(json::to_string(&GoTime::from_unix(i64::MAX, 0)).is_err());
        assert!(json::to_string(&GoTime::from_unix(i64::MIN, 0)).is_err());
    }

    #[test]
    fn spans_between_times() {
        let start = GoTime::from_unix(10, 900_000_000);
        assert_eq!(start.plus(GoDuration::from_millis(200)), GoTime::from_unix(11, 100_000_000));
        assert_eq!(start.plus(GoDuration::from_millis(-1000)), GoTime::from_unix(9, 900_000_000));
        assert_eq!(GoTime::from_unix(11, 0).since(&start), GoDuration::from_millis(100));
        assert_eq!(GoTime::from_unix(i64::MAX, 0).since(&GoTime::ZERO), GoDuration(i64::MAX));
    }

    proptest! {
        #[test]
        fn both_forms_round_trip(nanos in any::<i64>(), offset in -1400i32..1400) {
            let mut time = GoTime::from_unix_nanos(nanos);
            prop_assert_eq!(time.unix_nanos(), nanos);
            // One minute west means UTC in the binary form; Go refuses to write that zone.
            if offset != -1 {
                time.offset = Some(offset * 60);
            }
            prop_assert_eq!(GoTime::parse(&time.to_string()).map(|read| read.to_string()), Ok(time.to_string()));
            let read = GoTime::from_binary(&time.to_binary()).unwrap();
            prop_assert_eq!(read.offset, time.offset);
            prop_assert_eq!(read, time);
        }

        #[test]
        fn arbitrary_seconds_never_panic(seconds in any::<i64>(), nanos in any::<u32>()) {
            let time = GoTime::from_unix(seconds, nanos);
            prop_assert_eq!(GoTime::from_binary(&time.to_binary()), Ok(time));
            let _ = time.to_string();
            let _ = json::to_string(&time);
        }

        #[test]
        fn arbitrary_text_never_panics(text in ".*") {
            let _ = GoTime::parse(&text);
        }
    }
}
