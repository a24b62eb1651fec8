//! One certificate (RFC 5280, 4.1), and the rules that need no other.

use super::der::{
    BITS, BOOLEAN, Bits, Element, FIELD, GENERALIZED_TIME, INTEGER, NESTED, OID, Reader, SEQUENCE, SET, UTC_TIME, ascii,
};
use super::extensions::Extensions;
use super::key::{Algorithm, Key};
use super::{Fault, Purpose, Refusal};

const COMMON_NAME: &[u8] = b"\x55\x04\x03";
const ANY_PURPOSE: &[u8] = b"\x55\x1d\x25\x00";
const SERVER_AUTH: &[u8] = b"\x2b\x06\x01\x05\x05\x07\x03\x01";
const CLIENT_AUTH: &[u8] = b"\x2b\x06\x01\x05\x05\x07\x03\x02";

pub(in crate::tls) struct Certificate<'a> {
    pub key: Key<'a>,
    pub(super) subject: DistinguishedName<'a>,
    pub(super) issuer: DistinguishedName<'a>,
    pub(super) extensions: Extensions<'a>,
    version: i64,
    start: i64,
    end: i64,
    signed: &'a [u8],
    algorithm: Algorithm<'a>,
    signature: Bits<'a>,
}

pub(super) struct DistinguishedName<'a> {
    /// Names are compared byte for byte.
    pub der: &'a [u8],
    attributes: Vec<(&'a [u8], String)>,
}

impl<'a> Certificate<'a> {
    pub(in crate::tls) fn parse(der: &'a [u8]) -> Result<Certificate<'a>, Fault> {
        let (signed, outer_algorithm, signature) = envelope(der).ok_or(Fault::Malformed("encoding"))?;
        let mut fields = Reader(signed.content);

        let version = version(&mut fields).ok_or(Fault::Malformed("version"))?;
        // Compat: Consul 1.16 accepts a negative one.
        fields.integer(INTEGER).ok_or(Fault::Malformed("serial number"))?;
        let algorithm = fields.enter(SEQUENCE).filter(|inner| inner.0 == outer_algorithm);
        let algorithm = algorithm.and_then(Algorithm::parse).ok_or(Fault::Malformed("signature algorithm"))?;

        let issuer = DistinguishedName::read(&mut fields).ok_or(Fault::Malformed("issuer"))?;
        let period = fields.enter(SEQUENCE).and_then(|mut times| times.time().zip(times.time()));
        let (start, end) = period.ok_or(Fault::Malformed("validity period"))?;
        let subject = DistinguishedName::read(&mut fields).ok_or(Fault::Malformed("subject"))?;
        let key = Key::read(&mut fields).ok_or(Fault::Malformed("or unsupported public key"))?;

        let extensions = extension_list(fields, version).ok_or(Fault::Malformed("extensions"))?;
        let extensions = Extensions::parse(extensions)?;

        let signed = signed.whole;
        Ok(Certificate { key, subject, issuer, extensions, version, start, end, signed, algorithm, signature })
    }

    pub(in crate::tls) fn uris(&self) -> &[&'a str] {
        &self.extensions.names.uris
    }

    /// The rules for every member of a chain, also for its root.
    pub(super) fn check_usable(&self, now: i64) -> Result<(), Fault> {
        if self.extensions.has_unknown_critical {
            return Err(Fault::CriticalExtension);
        }
        if now < self.start {
            return Err(Fault::NotYetValid { now, start: self.start });
        }
        // `now` is rounded down, so the end has passed if the two are equal.
        if now >= self.end {
            return Err(Fault::Expired { now, end: self.end });
        }
        Ok(())
    }

    pub(super) fn check_purpose(&self, purpose: Purpose) -> Result<(), Fault> {
        let listed = &self.extensions.purposes;
        let wanted = match purpose {
            Purpose::Server => SERVER_AUTH,
            Purpose::Client => CLIENT_AUTH,
        };

        let is_allowed = listed.is_empty() || listed.contains(&ANY_PURPOSE) || listed.contains(&wanted);
        if is_allowed { Ok(()) } else { Err(Fault::Purpose) }
    }

    pub(super) fn check_may_sign(&self, is_root: bool, intermediates_below: usize) -> Result<(), Fault> {
        // Before version 3, a certificate cannot say that it is an authority.
        let is_authority = self.extensions.is_authority || (is_root && self.version < 3);

        if !is_authority {
            return Err(Fault::MayNotSign("CA:TRUE"));
        }
        if self.extensions.forbids_signing {
            return Err(Fault::MayNotSign("the key usage keyCertSign"));
        }
        if self.extensions.intermediates_max.is_some_and(|limit| intermediates_below > limit) {
            return Err(Fault::PathLength);
        }
        Ok(())
    }

    /// Fails if the signature cannot be checked. `is_leaf` only decides how a refusal names this certificate.
    pub(super) fn is_signed_by(&self, issuer: &Certificate<'_>, is_leaf: bool) -> Result<bool, Refusal> {
        let scheme = self.algorithm.scheme().map_err(|fault| if is_leaf { fault.into() } else { self.blame(fault) })?;
        let verdict = issuer.key.has_signed(scheme, self.signed, self.signature.bytes);

        Ok(verdict.map_err(|fault| issuer.blame(fault))? && !self.signature.is_padded)
    }

    /// A refusal that names this certificate as the authority with the fault.
    pub(super) fn blame(&self, fault: Fault) -> Refusal {
        let last = self.subject.attributes.last().map(|(_, text)| text.as_str());
        Refusal { fault, authority: Some(self.subject.common_name().or(last).unwrap_or_default().to_owned()) }
    }
}

impl<'a> DistinguishedName<'a> {
    pub(super) fn common_name(&self) -> Option<&str> {
        self.attributes.iter().rfind(|(kind, _)| *kind == COMMON_NAME).map(|(_, text)| text.as_str())
    }

    fn read(fields: &mut Reader<'a>) -> Option<DistinguishedName<'a>> {
        let name = fields.element(SEQUENCE)?;
        let attribute = |item: &mut Reader<'a>| {
            let mut pair = item.enter(SEQUENCE)?;
            Some((pair.oid()?, text(&pair.any()?)?))
        };

        let sets = Reader(name.content).each(|set| set.enter(SET)?.each(attribute))?;
        Some(DistinguishedName { der: name.whole, attributes: sets.into_iter().flatten().collect() })
    }
}

/// The signed part, the algorithm and the signature.
fn envelope(der: &[u8]) -> Option<(Element<'_>, &[u8], Bits<'_>)> {
    let mut input = Reader(der);
    let mut parts = input.enter(SEQUENCE).filter(|_| input.is_empty())?;
    Some((parts.element(SEQUENCE)?, parts.content(SEQUENCE)?, parts.bits()?))
}

fn version(fields: &mut Reader<'_>) -> Option<i64> {
    if !fields.is_at(NESTED) {
        return Some(1);
    }
    let mut field = fields.enter(NESTED)?;
    let from_zero = field.number(INTEGER).filter(|number| (0..3).contains(number) && field.is_empty())?;
    Some(from_zero + 1)
}

/// `fields` are those after the key. The first two are obsolete IDs.
fn extension_list(mut fields: Reader<'_>, version: i64) -> Option<Reader<'_>> {
    if version > 1 {
        fields.optional(FIELD + 1)?;
        fields.optional(FIELD + 2)?;
    }
    if version == 3 && fields.is_at(NESTED + 3) {
        return fields.enter(NESTED + 3)?.enter(SEQUENCE);
    }
    Some(Reader::default())
}

/// The value of an attribute. It may have only the characters of its type of string. Other types have no text.
fn text(&Element { tag, content, whole }: &Element<'_>) -> Option<String> {
    const UTF8: u8 = 12;
    const NUMERIC: u8 = 18;
    const PRINTABLE: u8 = 19;
    const TELETEX: u8 = 20;
    const IA5: u8 = 22;
    const BMP: u8 = 30;

    let only = |is_allowed: fn(u8) -> bool| ascii(content).filter(|text| text.bytes().all(is_allowed)).map(Into::into);
    let wide = |pair: &[u8]| match u16::from_be_bytes(pair.try_into().ok()?) {
        0xfdd0..=0xfdef | 0xfffe.. => None,
        unit => char::from_u32(unit.into()),
    };

    match tag {
        UTF8 => String::from_utf8(content.to_vec()).ok(),
        NUMERIC => only(|byte| byte.is_ascii_digit() || byte == b' '),
        PRINTABLE => only(|byte| byte.is_ascii_alphanumeric() || b" &'()*+,-./:=?".contains(&byte)),
        TELETEX => Some(content.iter().copied().map(char::from).collect()),
        IA5 => only(|_| true),
        BMP => content.chunks(2).map(wide).collect(),
        _ => is_well_formed(tag, Reader(whole)).then(String::new),
    }
}

/// Go checks only values of these types, and accepts all others.
fn is_well_formed(tag: u8, mut value: Reader<'_>) -> bool {
    match tag {
        BOOLEAN => value.flag().is_some(),
        INTEGER => value.number(INTEGER).is_some(),
        BITS => value.bits().is_some(),
        OID => value.oid().is_some(),
        UTC_TIME | GENERALIZED_TIME => value.time().is_some(),
        _ => true,
    }
}
