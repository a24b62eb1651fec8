//! Reads the extensions of a certificate (RFC 5280, 4.2). Those that Go knows must be well formed, even if no rule uses
//! them.

use std::collections::BTreeSet;

use super::Fault;
use super::constraints::Constraints;
use super::der::{FIELD, INTEGER, NESTED, OCTETS, Reader, SEQUENCE};
use super::names::{Names, URI};
use super::policies::Policies;

#[derive(Default)]
pub(super) struct Extensions<'a> {
    pub is_authority: bool,
    pub intermediates_max: Option<usize>,
    /// Whether key usages are listed, but not `keyCertSign`.
    pub forbids_signing: bool,
    pub purposes: Vec<&'a [u8]>,
    pub names: Names<'a>,
    pub constraints: Option<Constraints<'a>>,
    pub policies: Policies<'a>,
    pub key_id: &'a [u8],
    pub issuer_key_id: &'a [u8],
    pub has_unknown_critical: bool,
}

impl<'a> Extensions<'a> {
    pub(super) fn parse(list: Reader<'a>) -> Result<Extensions<'a>, Fault> {
        let list = list.each(|item| {
            let mut fields = item.enter(SEQUENCE)?;
            Some((fields.oid()?, fields.flag()?, fields.enter(OCTETS)?))
        });

        let mut extensions = Extensions::default();
        let mut seen = BTreeSet::new();
        for (oid, is_critical, value) in list.ok_or(Fault::Malformed("extensions"))? {
            if !seen.insert(oid) {
                return Err(Fault::Malformed("repetition of an extension"));
            }
            extensions.add(oid, is_critical, value).map_err(Fault::Malformed)?;
        }
        Ok(extensions)
    }

    /// The error names what is malformed.
    fn add(&mut self, oid: &[u8], is_critical: bool, mut value: Reader<'a>) -> Result<(), &'static str> {
        const AUTHORITY_ACCESS: &[u8] = b"\x2b\x06\x01\x05\x05\x07\x01\x01";

        match oid {
            [0x55, 29, 14 | 35] if is_critical => return Err("critical flag on a key identifier"),
            [0x55, 29, 14] => self.key_id = value.content(OCTETS).ok_or("subjectKeyIdentifier")?,
            [0x55, 29, 15] => self.forbids_signing = forbids_signing(value).ok_or("keyUsage")?,
            [0x55, 29, 17] => {
                self.names = Names::parse(value).ok_or("subjectAltName")?;
                self.has_unknown_critical |= is_critical && self.names.count() == 0;
            }
            [0x55, 29, 19] => self.read_basic_constraints(value).ok_or("basicConstraints")?,
            [0x55, 29, 30] => {
                let constraints = Constraints::parse(value).ok_or("nameConstraints")?;
                self.has_unknown_critical |= is_critical && constraints.has_unknown_kind();
                self.constraints = Some(constraints);
            }
            [0x55, 29, 31] => skip_list(value, skip_distribution_point).ok_or("crlDistributionPoints")?,
            [0x55, 29, 32] => self.policies.read_list(value).ok_or("certificatePolicies")?,
            [0x55, 29, 33] => self.policies.read_mappings(value).ok_or("policyMappings")?,
            [0x55, 29, 35] => self.issuer_key_id = issuer_key_id(value).ok_or("authorityKeyIdentifier")?,
            [0x55, 29, 36] => self.policies.read_constraints(value).ok_or("policyConstraints")?,
            [0x55, 29, 37] => self.purposes = purposes(value).ok_or("extendedKeyUsage")?,
            [0x55, 29, 54] => self.policies.read_inhibit_any(value).ok_or("inhibitAnyPolicy")?,
            AUTHORITY_ACCESS if is_critical => return Err("critical flag on authorityInfoAccess"),
            AUTHORITY_ACCESS => skip_list(value, skip_access).ok_or("authorityInfoAccess")?,
            _ => self.has_unknown_critical |= is_critical,
        }
        Ok(())
    }

    fn read_basic_constraints(&mut self, mut value: Reader<'_>) -> Option<()> {
        let mut fields = value.enter(SEQUENCE)?;

        self.is_authority = fields.flag()?;
        if fields.is_at(INTEGER) {
            self.intermediates_max = Some(fields.number(INTEGER)?.try_into().ok()?);
        }
        Some(())
    }
}

fn forbids_signing(mut value: Reader<'_>) -> Option<bool> {
    const DEFINED: u16 = 0xff80;
    const KEY_CERT_SIGN: u16 = 0x0400;

    let bytes = value.bits()?.bytes;
    let usages = u16::from_be_bytes([0, 1].map(|at| bytes.get(at).copied().unwrap_or(0)));
    Some(usages & DEFINED != 0 && usages & KEY_CERT_SIGN == 0)
}

fn issuer_key_id(mut value: Reader<'_>) -> Option<&[u8]> {
    Some(value.enter(SEQUENCE)?.optional(FIELD)?.0)
}

fn purposes(mut value: Reader<'_>) -> Option<Vec<&[u8]>> {
    value.enter(SEQUENCE)?.each(Reader::oid)
}

fn skip_list(mut value: Reader<'_>, skip: fn(Reader<'_>) -> Option<()>) -> Option<()> {
    value.enter(SEQUENCE)?.each(|item| skip(item.enter(SEQUENCE)?)).map(drop)
}

fn skip_distribution_point(mut fields: Reader<'_>) -> Option<()> {
    if fields.is_at(NESTED) {
        let mut names = fields.enter(NESTED)?.enter(NESTED)?;
        while names.is_at(URI) {
            names.any()?;
        }
    }
    Some(())
}

fn skip_access(mut fields: Reader<'_>) -> Option<()> {
    fields.oid()?;
    fields.optional(URI).map(drop)
}
