//! Numbers and bools as Go's `strconv` reads them, with the same errors.

use std::fmt;

use crate::quote;

/// Why a string is not a number or a bool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NumberError {
    /// The name of the `strconv` function that failed.
    function: &'static str,
    text: String,
    pub is_out_of_range: bool,
}

impl NumberError {
    fn syntax(function: &'static str, text: &str) -> Self {
        NumberError { function, text: text.to_owned(), is_out_of_range: false }
    }

    fn of(function: &'static str, text: &str, fault: Fault) -> Self {
        NumberError { is_out_of_range: fault == Fault::Range, ..NumberError::syntax(function, text) }
    }

    /// `invalid syntax` or `value out of range`.
    #[must_use]
    pub fn reason(&self) -> &'static str {
        if self.is_out_of_range { "value out of range" } else { "invalid syntax" }
    }
}

impl fmt::Display for NumberError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "strconv.{}: parsing {}: {}", self.function, quote(&self.text), self.reason())
    }
}

impl std::error::Error for NumberError {}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Syntax,
    Range,
}

/// `strconv.ParseBool(text)`.
pub fn parse_bool(text: &str) -> Result<bool, NumberError> {
    match text {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Ok(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Ok(false),
        _ => Err(NumberError::syntax("ParseBool", text)),
    }
}

/// `strconv.ParseInt(text, 0, 64)`: the prefix selects the base, and underscores are allowed between digits.
pub fn parse_int(text: &str) -> Result<i64, NumberError> {
    let (negative, digits) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };
    let signed = magnitude(digits).and_then(|number| {
        let signed = if negative { 0i64.checked_sub_unsigned(number) } else { i64::try_from(number).ok() };
        signed.ok_or(Fault::Range)
    });
    signed.map_err(|fault| NumberError::of("ParseInt", text, fault))
}

/// `strconv.ParseUint(text, 0, bits)`.
pub fn parse_uint(text: &str, bits: u32) -> Result<u64, NumberError> {
    let fits = |number: u64| if number.leading_zeros() >= u64::BITS - bits { Ok(number) } else { Err(Fault::Range) };
    magnitude(text).and_then(fits).map_err(|fault| NumberError::of("ParseUint", text, fault))
}

/// `strconv.ParseUint(text, 10, 64)`: digits only, no sign.
pub fn parse_decimal(text: &str) -> Result<u64, NumberError> {
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(NumberError::syntax("ParseUint", text));
    }
    text.parse().map_err(|_| NumberError::of("ParseUint", text, Fault::Range))
}

/// `strconv.Atoi(text)`: a decimal number.
pub fn parse_signed_decimal(text: &str) -> Result<i64, NumberError> {
    text.parse().map_err(|error: std::num::ParseIntError| {
        use std::num::IntErrorKind::{NegOverflow, PosOverflow};
        let fault = if matches!(error.kind(), PosOverflow | NegOverflow) { Fault::Range } else { Fault::Syntax };
        NumberError::of("Atoi", text, fault)
    })
}

/// `strconv.ParseFloat(text, 64)`, without support for hexadecimal floats and underscores.
pub fn parse_float(text: &str) -> Result<f64, NumberError> {
    let signed_nan = text.strip_prefix(['+', '-']).is_some_and(|rest| rest.eq_ignore_ascii_case("nan"));
    let number: f64 =
        (if signed_nan { "" } else { text }).parse().map_err(|_| NumberError::syntax("ParseFloat", text))?;
    if number.is_infinite() && text.bytes().any(|byte| byte.is_ascii_digit()) {
        return Err(NumberError::of("ParseFloat", text, Fault::Range));
    }
    Ok(number)
}

/// An unsigned number whose prefix tells its base, with underscores where a Go literal may have them.
fn magnitude(text: &str) -> Result<u64, Fault> {
    let bytes = text.as_bytes();
    let (radix, digits, prefixed) = match (bytes.first(), bytes.get(1).map(u8::to_ascii_lowercase)) {
        (Some(b'0'), Some(b'x')) => (16, &bytes[2..], true),
        (Some(b'0'), Some(b'b')) => (2, &bytes[2..], true),
        (Some(b'0'), Some(b'o')) => (8, &bytes[2..], true),
        (Some(b'0'), Some(_)) => (8, &bytes[1..], true),
        _ => (10, bytes, false),
    };
    let mut number = Ok(0_u64);
    // An underscore must be between digits, or between the prefix and a digit.
    let (mut digit_before, mut any) = (prefixed, false);
    for byte in digits {
        if *byte == b'_' {
            if !digit_before {
                return Err(Fault::Syntax);
            }
            digit_before = false;
            continue;
        }
        let digit = char::from(*byte).to_digit(radix).ok_or(Fault::Syntax)?;
        number = number.and_then(|number: u64| {
            number.checked_mul(u64::from(radix)).and_then(|n| n.checked_add(u64::from(digit))).ok_or(Fault::Range)
        });
        (digit_before, any) = (true, true);
    }
    if any && digit_before { number } else { Err(Fault::Syntax) }
}

#[cfg(test)]
mod tests {
    use super::{parse_bool, parse_decimal, parse_float, parse_int, parse_signed_decimal, parse_uint};

    #[test]
    fn a_prefix_tells_the_base() {
        let numbers = [("0x1F", 31), ("-0b11", -3), ("0o17", 15), ("017", 15), ("+1_000", 1000), ("0", 0)];
        for (text, number) in numbers {
            assert_eq!(parse_int(text), Ok(number), "{text}");
        }
        assert_eq!(parse_int("-9223372036854775808"), Ok(i64::MIN));
        assert_eq!(parse_uint("0xff", 8), Ok(255));
        for text in ["", "_1", "1_", "1__0", "08", "0x", "a", "--1"] {
            assert!(parse_int(text).is_err(), "{text}");
        }
    }

    #[test]
    fn errors_match_go() {
        let texts = [
            (parse_int("08").unwrap_err(), r#"strconv.ParseInt: parsing "08": invalid syntax"#),
            (parse_uint("256", 8).unwrap_err(), r#"strconv.ParseUint: parsing "256": value out of range"#),
            (parse_decimal("-1").unwrap_err(), r#"strconv.ParseUint: parsing "-1": invalid syntax"#),
            (parse_signed_decimal("y").unwrap_err(), r#"strconv.Atoi: parsing "y": invalid syntax"#),
            (parse_bool("yes\n").unwrap_err(), r#"strconv.ParseBool: parsing "yes\n": invalid syntax"#),
            (parse_float("1e999").unwrap_err(), r#"strconv.ParseFloat: parsing "1e999": value out of range"#),
        ];
        for (error, text) in texts {
            assert_eq!(error.to_string(), text);
        }
    }
}
