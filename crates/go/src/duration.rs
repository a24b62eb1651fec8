//! Durations: nanoseconds in an `i64`, written `1m30s`.
//!
//! Invariants: [`parse`] accepts exactly what Go's `time.ParseDuration` accepts, with the same errors. It reads back
//! what [`show`] writes.
//!
//! Not here: day or week units (Go has none), clocks and deadlines.

use std::fmt;

const MICROSECOND: u64 = 1_000;
const MILLISECOND: u64 = 1_000_000;
const SECOND: u64 = 1_000_000_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;

/// Why a string is not a duration; displays Go's error message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ParseDurationError {
    Invalid { text: String },
    MissingUnit { text: String },
    UnknownUnit { unit: String, text: String },
}

impl fmt::Display for ParseDurationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ParseDurationError::Invalid { text } => {
                write!(f, "time: invalid duration {}", quote(text))
            }
            ParseDurationError::MissingUnit { text } => {
                write!(f, "time: missing unit in duration {}", quote(text))
            }
            ParseDurationError::UnknownUnit { unit, text } => {
                write!(f, "time: unknown unit {} in duration {}", quote(unit), quote(text))
            }
        }
    }
}

impl std::error::Error for ParseDurationError {}

/// Quotes as Go's `time` package does in its errors: every byte outside printable ASCII becomes `\xNN`.
pub fn quote(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for byte in text.bytes() {
        match byte {
            b'"' | b'\\' => {
                out.push('\\');
                out.push(char::from(byte));
            }
            0x20..=0x7e => out.push(char::from(byte)),
            _ => out.push_str(&format!("\\x{byte:02x}")),
        }
    }
    out.push('"');
    out
}

/// The largest magnitude: one more than `i64::MAX`, reachable only with a minus sign.
const LIMIT: u64 = 1 << 63;

/// Reads a sequence of decimal numbers with units, such as `-1.5h` or `2h45m`; returns nanoseconds.
pub fn parse(text: &str) -> Result<i64, ParseDurationError> {
    let invalid = || ParseDurationError::Invalid { text: text.to_owned() };
    let (negative, mut rest) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut total: u64 = 0;
    while !rest.is_empty() {
        let (term, after) = parse_term(text, rest)?;
        total = total.checked_add(term).filter(|sum| *sum <= LIMIT).ok_or_else(invalid)?;
        rest = after;
    }
    if negative {
        return Ok(0i64.wrapping_sub_unsigned(total));
    }
    i64::try_from(total).map_err(|_| invalid())
}

/// Reads one number with its unit from the front of `rest`; returns nanoseconds and what follows.
fn parse_term<'a>(text: &str, rest: &'a str) -> Result<(u64, &'a str), ParseDurationError> {
    let invalid = || ParseDurationError::Invalid { text: text.to_owned() };
    let (whole, after_whole) = leading_integer(rest).ok_or_else(invalid)?;
    let had_whole = after_whole.len() < rest.len();
    let (fraction, scale, after_number, had_fraction) = match after_whole.strip_prefix('.') {
        Some(digits) => {
            let (fraction, scale, after) = leading_fraction(digits);
            (fraction, scale, after, after.len() < digits.len())
        }
        None => (0, 1.0, after_whole, false),
    };
    if !had_whole && !had_fraction {
        return Err(invalid());
    }
    let unit_len =
        after_number.bytes().position(|byte| byte == b'.' || byte.is_ascii_digit()).unwrap_or(after_number.len());
    if unit_len == 0 {
        return Err(ParseDurationError::MissingUnit { text: text.to_owned() });
    }
    let (unit, after) = after_number.split_at(unit_len);
    let unit_nanos = unit_nanos(unit)
        .ok_or_else(|| ParseDurationError::UnknownUnit { unit: unit.to_owned(), text: text.to_owned() })?;
    let mut nanos = whole.checked_mul(unit_nanos).filter(|nanos| *nanos <= LIMIT).ok_or_else(invalid)?;
    if fraction > 0 {
        // Compat: Go scales the fraction in floating point and truncates; the same order of operations gives the
        // same last digit.
        let part = (fraction as f64 * (unit_nanos as f64 / scale)) as u64;
        nanos = nanos.checked_add(part).filter(|nanos| *nanos <= LIMIT).ok_or_else(invalid)?;
    }
    Ok((nanos, after))
}

fn unit_nanos(unit: &str) -> Option<u64> {
    let nanos = match unit {
        "ns" => 1,
        // U+00B5 MICRO SIGN and U+03BC GREEK SMALL LETTER MU.
        "us" | "\u{b5}s" | "\u{3bc}s" => MICROSECOND,
        "ms" => MILLISECOND,
        "s" => SECOND,
        "m" => MINUTE,
        "h" => HOUR,
        _ => return None,
    };
    Some(nanos)
}

/// Parses the leading digits of `text`: zero if there are none, `None` on overflow.
fn leading_integer(text: &str) -> Option<(u64, &str)> {
    let mut value: u64 = 0;
    let mut len = 0;
    for byte in text.bytes().take_while(u8::is_ascii_digit) {
        value = value.checked_mul(10)?.checked_add(u64::from(byte - b'0'))?;
        if value > LIMIT {
            return None;
        }
        len += 1;
    }
    Some((value, &text[len..]))
}

/// Digits after the point: value, power of ten, rest. Digits that no longer fit are read and ignored.
fn leading_fraction(text: &str) -> (u64, f64, &str) {
    let mut value: u64 = 0;
    let mut scale = 1.0;
    let mut full = false;
    let mut len = 0;
    for byte in text.bytes().take_while(u8::is_ascii_digit) {
        len += 1;
        if full {
            continue;
        }
        let next = if value > (LIMIT - 1) / 10 { LIMIT + 1 } else { value * 10 + u64::from(byte - b'0') };
        if next > LIMIT {
            full = true;
            continue;
        }
        value = next;
        scale *= 10.0;
    }
    (value, scale, &text[len..])
}

/// Nanoseconds as Go prints a duration.
#[must_use]
pub fn show(span: i64) -> String {
    let (nanos, sign) = (span.unsigned_abs(), if span < 0 { "-" } else { "" });
    let (hours, minutes) = (nanos / HOUR, nanos / MINUTE % 60);
    match nanos {
        0 => "0s".to_owned(),
        1..MICROSECOND => format!("{sign}{nanos}ns"),
        MICROSECOND..MILLISECOND => format!("{sign}{}\u{b5}s", decimal(nanos, MICROSECOND)),
        MILLISECOND..SECOND => format!("{sign}{}ms", decimal(nanos, MILLISECOND)),
        SECOND..MINUTE => format!("{sign}{}s", decimal(nanos, SECOND)),
        MINUTE..HOUR => format!("{sign}{minutes}m{}s", decimal(nanos % MINUTE, SECOND)),
        _ => format!("{sign}{hours}h{minutes}m{}s", decimal(nanos % MINUTE, SECOND)),
    }
}

/// `value / unit` as a decimal without trailing zeros; `unit` is a power of ten.
fn decimal(value: u64, unit: u64) -> String {
    let whole = value / unit;
    let fraction = value % unit;
    if fraction == 0 {
        return whole.to_string();
    }
    let digits = unit.ilog10() as usize;
    let padded = format!("{fraction:0digits$}");
    format!("{whole}.{}", padded.trim_end_matches('0'))
}

#[cfg(test)]
mod tests {
    use super::{parse, show};

    #[test]
    fn durations_are_written_as_they_are_read() {
        let texts = ["0s", "1ns", "1.5\u{b5}s", "-2.000001ms", "1s", "1m0s", "1m0.5s", "-1h1m1s", "2540400h10m10s"];
        for text in texts {
            assert_eq!(parse(text).map(show).as_deref(), Ok(text));
        }
        assert_eq!(parse(&show(i64::MIN)), Ok(i64::MIN));
    }

    #[test]
    fn errors_match_go() {
        for (text, refusal) in [
            ("", r#"time: invalid duration """#),
            ("5", r#"time: missing unit in duration "5""#),
            ("1d\u{e9}", r#"time: unknown unit "d\xc3\xa9" in duration "1d\xc3\xa9""#),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), refusal);
        }
    }
}
