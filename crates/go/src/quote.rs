//! Quoted strings, written and read.

use std::fmt::Write as _;
use std::str::Chars;

use crate::is_printable;

/// Text in double quotes as `%q` prints it.
#[must_use]
pub fn quote(text: &str) -> String {
    quote_bytes(text.as_bytes())
}

/// Like `quote`, for bytes that need not be UTF-8. Invalid bytes are escaped individually.
#[must_use]
pub fn quote_bytes(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len() + 2);
    out.push('"');
    for chunk in bytes.utf8_chunks() {
        chunk.valid().chars().for_each(|letter| push_quoted(&mut out, letter, '"'));
        for byte in chunk.invalid() {
            // Writing to a `String` cannot fail.
            let _ = write!(out, "\\x{byte:02x}");
        }
    }
    out.push('"');
    out
}

/// One byte in single quotes. Go makes a rune of it, so the first byte of an umlaut reads as a Latin-1 letter.
#[must_use]
pub fn quote_byte(byte: u8) -> String {
    let mut out = String::from("'");
    push_quoted(&mut out, char::from(byte), '\'');
    out.push('\'');
    out
}

fn push_quoted(out: &mut String, letter: char, delimiter: char) {
    // Writing to a `String` cannot fail.
    let _ = match letter {
        '\\' => out.write_str("\\\\"),
        '\x07' => out.write_str("\\a"),
        '\x08' => out.write_str("\\b"),
        '\x0b' => out.write_str("\\v"),
        '\x0c' => out.write_str("\\f"),
        '\n' => out.write_str("\\n"),
        '\r' => out.write_str("\\r"),
        '\t' => out.write_str("\\t"),
        letter if letter == delimiter => write!(out, "\\{letter}"),
        letter if letter.is_ascii_control() => write!(out, "\\x{:02x}", u32::from(letter)),
        letter if is_printable(letter) => out.write_char(letter),
        letter => match u32::from(letter) {
            code @ ..0x1_0000 => write!(out, "\\u{code:04x}"),
            code => write!(out, "\\U{code:08x}"),
        },
    };
}

/// The value of a string literal, which is given with its backquotes or double quotes. `None` if Go's `strconv.Unquote`
/// refuses it. Also `None` for escapes that give invalid UTF-8 (`"\xff"`), although Go accepts them: no field equals
/// such a value, and it could only be used to search for parts of characters.
#[must_use]
pub fn unquote(literal: &str) -> Option<String> {
    if let Some(raw) = literal.strip_prefix('`') {
        // Raw literals lose carriage returns.
        return Some(raw.strip_suffix('`')?.replace('\r', ""));
    }
    let body = literal.strip_prefix('"')?.strip_suffix('"')?;
    let mut out = Vec::with_capacity(body.len());
    let mut letters = body.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\n' | '"' => return None,
            '\\' => escape(&mut letters, &mut out)?,
            letter => push(&mut out, letter),
        }
    }
    String::from_utf8(out).ok()
}

fn escape(letters: &mut Chars<'_>, out: &mut Vec<u8>) -> Option<()> {
    let byte = match letters.next()? {
        'a' => 7,
        'b' => 8,
        'f' => 12,
        'n' => b'\n',
        'r' => b'\r',
        't' => b'\t',
        'v' => 11,
        '\\' => b'\\',
        '"' => b'"',
        'x' => u8::try_from(digits(letters, 2, 16, 0)?).ok()?,
        first @ '0'..='7' => u8::try_from(digits(letters, 2, 8, first.to_digit(8)?)?).ok()?,
        'u' => return char::from_u32(digits(letters, 4, 16, 0)?).map(|letter| push(out, letter)),
        'U' => return char::from_u32(digits(letters, 8, 16, 0)?).map(|letter| push(out, letter)),
        _ => return None,
    };
    out.push(byte);
    Some(())
}

fn digits(letters: &mut Chars<'_>, count: usize, radix: u32, first: u32) -> Option<u32> {
    (0..count).try_fold(first, |number, _| number.checked_mul(radix)?.checked_add(letters.next()?.to_digit(radix)?))
}

fn push(out: &mut Vec<u8>, letter: char) {
    out.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
}

#[cfg(test)]
mod tests {
    use super::{quote, quote_byte, quote_bytes, unquote};

    #[test]
    fn unprintable_characters_are_escaped() {
        let cases = [
            ("a é \u{301} 😀", "\"a é \u{301} 😀\""),
            ("\u{7}\u{1b}\u{7f}", r#""\a\x1b\x7f""#),
            ("\u{80}\u{a0}\u{200b}\u{2028}", r#""\u0080\u00a0\u200b\u2028""#),
            ("\u{e0001}", r#""\U000e0001""#),
            ("\"\\`'\n", "\"\\\"\\\\`'\\n\""),
        ];
        for (text, quoted) in cases {
            assert_eq!(quote(text), quoted);
            assert_eq!(unquote(quoted).as_deref(), Some(text));
        }
    }

    #[test]
    fn invalid_utf8_is_escaped_byte_by_byte() {
        assert_eq!(quote_bytes(b"a\xff\x15"), r#""a\xff\x15""#);
        assert_eq!([b'"', b'\'', b'\n', 0xc3].map(quote_byte), ["'\"'", r"'\''", r"'\n'", "'Ã'"]);
    }

    #[test]
    fn invalid_literals_are_rejected() {
        for literal in ["", "\"", "a", "'a'", r#""\q""#, r#""\xff""#, "\"a\"b\"", "`a"] {
            assert_eq!(unquote(literal), None, "{literal}");
        }
    }
}
