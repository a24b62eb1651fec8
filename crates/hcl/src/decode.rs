//! Decodes the bytes of a file to text.
//!
//! Invariants: parsers never see a byte-order mark; UTF-16, which PowerShell's `>` writes, is decoded too; bytes that
//! are not text are refused with their position, never replaced.
//!
//! Not here: legacy code pages such as Latin-1. Which one was meant cannot be known, so they are refused.

use std::borrow::Cow;

use crate::{Error, Position};

/// The mark that some editors put before a text.
pub(crate) const BYTE_ORDER_MARK: char = '\u{feff}';

/// Reads UTF-8 or UTF-16, with or without a byte-order mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
    let text = unicode(bytes)?;
    // If lines end with a carriage return only, a comment would extend to the end of the file.
    let has_lone_returns = text.contains('\r') && !text.contains('\n');
    Ok(if has_lone_returns { Cow::Owned(text.replace('\r', "\n")) } else { text })
}

fn unicode(bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            Err(Error::at(Position::START, "the text is encoded as UTF-32: save it as UTF-8"))
        }
        [0xff, 0xfe, units @ ..] => utf16(units, u16::from_le_bytes).map(Cow::Owned),
        [0xfe, 0xff, units @ ..] => utf16(units, u16::from_be_bytes).map(Cow::Owned),
        // No valid text contains a null character, so a zero byte is one half of an ASCII character in UTF-16.
        [1..=255, 0, ..] => utf16(bytes, u16::from_le_bytes).map(Cow::Owned),
        [0, 1..=255, ..] => utf16(bytes, u16::from_be_bytes).map(Cow::Owned),
        _ => utf8(bytes).map(Cow::Borrowed),
    }
}

fn utf8(bytes: &[u8]) -> Result<&str, Error> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(without_mark(text)),
        Err(error) => {
            let (before, rest) = bytes.split_at(error.valid_up_to());
            let before = without_mark(std::str::from_utf8(before).unwrap_or_default());
            let byte = rest.first().copied().unwrap_or_default();
            let message = format!("illegal UTF-8 encoding (byte 0x{byte:02x}): save the text as UTF-8");
            Err(Error::at(end_of(before), message))
        }
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, Error> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(bytes.len() / 2);
    for decoded in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        match decoded {
            Ok(c) => text.push(c),
            Err(_) => return Err(Error::at(end_of(&text), "illegal UTF-16 encoding: save the text as UTF-8")),
        }
    }
    if !rest.is_empty() {
        return Err(Error::at(end_of(&text), "the text is encoded as UTF-16 and ends within a character"));
    }
    Ok(text)
}

/// The text after its byte-order mark, if it has one.
pub(crate) fn without_mark(text: &str) -> &str {
    text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text)
}

/// The position just past the end of `text`.
fn end_of(text: &str) -> Position {
    let line_start = text.rfind('\n').map_or(0, |at| at + 1);
    let line = text.bytes().filter(|byte| *byte == b'\n').count() + 1;
    Position { line, column: text[line_start..].chars().count() + 1 }
}

#[cfg(test)]
mod tests {
    use super::decode;

    const TEXT: &str = "town = \"Köln 😀\"\r\n";

    fn utf16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes_of).collect()
    }

    #[track_caller]
    fn refuses(bytes: &[u8], expected: &str) {
        assert_eq!(decode(bytes).expect_err("refused").to_string(), expected);
    }

    #[test]
    fn every_unicode_encoding_gives_the_same_text() {
        let marked = format!("\u{feff}{TEXT}");
        for bytes in [
            TEXT.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(TEXT, u16::to_le_bytes),
            utf16(TEXT, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(TEXT));
        }
        assert_eq!(decode(b"# a\rb = 1\r").as_deref(), Ok("# a\nb = 1\n"));
        assert_eq!(decode(b"").as_deref(), Ok(""));
        assert_eq!(decode(b"\xef\xbb\xbf").as_deref(), Ok(""));
    }

    #[test]
    fn other_encodings_are_refused_where_they_begin() {
        refuses(b"a = 1\n  town = \"K\xf6ln\"", "At 2:12: illegal UTF-8 encoding (byte 0xf6): save the text as UTF-8");
        refuses(b"\xef\xbb\xbf\xe9", "At 1:1: illegal UTF-8 encoding (byte 0xe9): save the text as UTF-8");
        refuses(b"\xff\xfe\0\0a\0\0\0", "At 1:1: the text is encoded as UTF-32: save it as UTF-8");
        refuses(b"\xff\xfea\0\0\xd8b\0", "At 1:2: illegal UTF-16 encoding: save the text as UTF-8");
        refuses(b"\xff\xfea\0b", "At 1:2: the text is encoded as UTF-16 and ends within a character");
    }
}
