//! Reads DER (X.690), without copies and without recursion. `None` always means that the input is malformed.
//!
//! The parsers of the libraries do not fit: `x509-parser` reads encodings that Go refuses, and `webpki` refuses
//! certificates that Go reads. Like Go, most callers ignore what follows the last field that they know.

use wire::time::GoTime;

pub(super) const INTEGER: u8 = 0x02;
pub(super) const OCTETS: u8 = 0x04;
pub(super) const OID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const SET: u8 = 0x31;
/// Plus a number, the tag of a field that holds a plain value.
pub(super) const FIELD: u8 = 0x80;
/// Plus a number, the tag of a field that holds elements.
pub(super) const NESTED: u8 = 0xa0;
/// The whole element.
pub(super) const NULL: &[u8] = &[0x05, 0];

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const BITS: u8 = 0x03;
pub(super) const UTC_TIME: u8 = 0x17;
pub(super) const GENERALIZED_TIME: u8 = 0x18;
/// These bits announce a tag of several bytes, which certificates do not have.
const LONG_TAG: u8 = 0x1f;

/// The bytes that are still to be read.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reader<'a>(pub &'a [u8]);

pub(super) struct Element<'a> {
    pub tag: u8,
    pub content: &'a [u8],
    /// With tag and length.
    pub whole: &'a [u8],
}

pub(super) struct Bits<'a> {
    pub bytes: &'a [u8],
    pub is_padded: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_at(&self, tag: u8) -> bool {
        self.0.first() == Some(&tag)
    }

    pub(super) fn any(&mut self) -> Option<Element<'a>> {
        // A length must have its shortest form. TLS has no room for one of four bytes.
        let (tag, head, length) = match *self.0 {
            [tag, low @ 0..=0x7f, ..] => (tag, 2, [0, 0, 0, low]),
            [tag, 0x81, low @ 0x80..=0xff, ..] => (tag, 3, [0, 0, 0, low]),
            [tag, 0x82, high @ 1..=0xff, low, ..] => (tag, 4, [0, 0, high, low]),
            [tag, 0x83, top @ 1..=0xff, high, low, ..] => (tag, 5, [0, top, high, low]),
            _ => return None,
        };
        let (whole, rest) = self.0.split_at_checked(head + u32::from_be_bytes(length) as usize)?;

        self.0 = rest;
        (tag & LONG_TAG != LONG_TAG).then_some(Element { tag, content: &whole[head..], whole })
    }

    pub(super) fn element(&mut self, tag: u8) -> Option<Element<'a>> {
        self.any().filter(|element| element.tag == tag)
    }

    pub(super) fn content(&mut self, tag: u8) -> Option<&'a [u8]> {
        Some(self.element(tag)?.content)
    }

    pub(super) fn enter(&mut self, tag: u8) -> Option<Reader<'a>> {
        self.content(tag).map(Reader)
    }

    /// An absent element counts as an empty one.
    pub(super) fn optional(&mut self, tag: u8) -> Option<Reader<'a>> {
        if self.is_at(tag) { self.enter(tag) } else { Some(Reader::default()) }
    }

    /// Calls `read` for each remaining element.
    pub(super) fn each<T>(mut self, mut read: impl FnMut(&mut Reader<'a>) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::new();
        while !self.is_empty() {
            items.push(read(&mut Reader(self.any()?.whole))?);
        }
        Some(items)
    }

    /// A boolean that is false if it is absent.
    pub(super) fn flag(&mut self) -> Option<bool> {
        if !self.is_at(BOOLEAN) {
            return Some(false);
        }
        match self.content(BOOLEAN)? {
            [0] => Some(false),
            [0xff] => Some(true),
            _ => None,
        }
    }

    /// An integer of any size, in two's complement. It has at least one byte.
    pub(super) fn integer(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.content(tag).filter(|bytes| !matches!(bytes, [] | [0, ..0x80, ..] | [0xff, 0x80..=0xff, ..]))
    }

    pub(super) fn positive(&mut self) -> Option<&'a [u8]> {
        self.integer(INTEGER).filter(|bytes| !matches!(bytes, [0] | [0x80..=0xff, ..]))
    }

    pub(super) fn number(&mut self, tag: u8) -> Option<i64> {
        let bytes = self.integer(tag).filter(|bytes| bytes.len() <= 8)?;
        let sign = -i64::from(bytes[0] >> 7);
        Some(bytes.iter().fold(sign, |number, byte| (number << 8) | i64::from(*byte)))
    }

    pub(super) fn bits(&mut self) -> Option<Bits<'a>> {
        let (&padding, bytes) = self.content(BITS)?.split_first()?;
        let zeros = bytes.last().map_or(0, |last| last.trailing_zeros().min(7));
        (u32::from(padding) <= zeros).then_some(Bits { bytes, is_padded: padding > 0 })
    }

    /// An object identifier with numbers of any size.
    pub(super) fn long_oid(&mut self) -> Option<&'a [u8]> {
        let oid = self.content(OID)?;
        (*oid.last()? < 0x80 && arcs(oid).all(|arc| arc[0] != 0x80)).then_some(oid)
    }

    /// An object identifier with numbers of at most 31 bits.
    pub(super) fn oid(&mut self) -> Option<&'a [u8]> {
        self.long_oid().filter(|oid| arcs(oid).all(|arc| arc.len() < 5 || (arc.len() == 5 && arc[0] < 0x88)))
    }

    /// In Unix seconds.
    pub(super) fn time(&mut self) -> Option<i64> {
        let Element { tag, content, .. } = self.any()?;
        let text = ascii(content)?;
        let (digits, zone) = text.split_at(text.find(|letter: char| !letter.is_ascii_digit())?);

        let century = if digits < "50" { "20" } else { "19" };
        let mut time = match (tag, digits.len()) {
            (UTC_TIME, 10) => format!("{century}{digits}00"),
            (UTC_TIME, 12) => format!("{century}{digits}"),
            (GENERALIZED_TIME, 14) => digits.to_owned(),
            _ => return None,
        };
        for (at, separator) in [(12, ':'), (10, ':'), (8, 'T'), (6, '-'), (4, '-')] {
            time.insert(at, separator);
        }

        match zone.as_bytes() {
            b"Z" => time.push('Z'),
            [b'+' | b'-', _, _, b'0'..=b'5', _] if !zone.ends_with("0000") => {
                time.extend([&zone[..3], ":", &zone[3..]])
            }
            _ => return None,
        }
        Some(GoTime::parse(&time).ok()?.unix_seconds())
    }
}

pub(super) fn ascii(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| text.is_ascii())
}

fn arcs(oid: &[u8]) -> impl Iterator<Item = &[u8]> {
    oid.split_inclusive(|byte| *byte < 0x80)
}
