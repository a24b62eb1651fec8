//! Encodes and signs a certificate (RFC 5280, section 4.1).
//!
//! Distinguished names are copied byte for byte, because verifiers compare them that way. `rcgen` cannot do this: it
//! keeps one attribute of each type, which breaks chains below a root named `DC=example, DC=com`.

use std::net::IpAddr;

use x509_parser::time::ASN1Time;
use yasna::models::{GeneralizedTime, ObjectIdentifier, UTCTime};
use yasna::{DERWriter, DERWriterSeq, Tag};

use crate::key::PublicKey;
use crate::{Certificate, Error, KeyKind, Names, PrivateKey};

const COMMON_NAME: &[u64] = &[2, 5, 4, 3];
const SUBJECT_KEY_ID: &[u64] = &[2, 5, 29, 14];
const KEY_USAGE: &[u64] = &[2, 5, 29, 15];
const SUBJECT_ALT_NAME: &[u64] = &[2, 5, 29, 17];
const BASIC_CONSTRAINTS: &[u64] = &[2, 5, 29, 19];
const AUTHORITY_KEY_ID: &[u64] = &[2, 5, 29, 35];
const EXTENDED_KEY_USAGE: &[u64] = &[2, 5, 29, 37];
const SERVER_AUTH: &[u64] = &[1, 3, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u64] = &[1, 3, 6, 1, 5, 5, 7, 3, 2];
const ECDSA_SHA256: &[u64] = &[1, 2, 840, 10045, 4, 3, 2];
const ECDSA_SHA384: &[u64] = &[1, 2, 840, 10045, 4, 3, 3];
const ECDSA_SHA512: &[u64] = &[1, 2, 840, 10045, 4, 3, 4];
const RSA_SHA256: &[u64] = &[1, 2, 840, 113_549, 1, 1, 11];
const VERSION_3: u8 = 2;
/// Digital signature, key encipherment, data encipherment and key agreement.
const LEAF_USAGE: u8 = 0b1011_1000;
/// Digital signature, certificate signing and CRL signing.
const AUTHORITY_USAGE: u8 = 0b1000_0110;

/// A distinguished name without attributes.
pub(crate) const EMPTY_NAME: &[u8] = &[0x30, 0];

/// What a certificate may sign.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Root,
    /// Signs only leaves.
    Intermediate,
    Leaf,
}

/// What a certificate says about its subject.
pub(crate) struct Holder<'a> {
    pub role: Role,
    pub subject: &'a [u8],
    pub key: &'a PublicKey,
    pub key_id: &'a [u8],
    pub names: &'a Names,
}

/// A certificate before it is signed.
pub(crate) struct Unsigned<'a> {
    pub holder: Holder<'a>,
    pub serial: u64,
    pub validity: [i64; 2],
    pub issuer: &'a [u8],
    pub issuer_key_id: &'a [u8],
}

impl Unsigned<'_> {
    pub(crate) fn sign(&self, key: &PrivateKey) -> Result<Certificate, Error> {
        let validity = [time(self.validity[0])?, time(self.validity[1])?];
        let algorithm = algorithm(key.public.kind);
        let body = sequence(|out| {
            out.next().write_tagged(Tag::context(0), |out| out.write_u8(VERSION_3));
            out.next().write_u64(self.serial);
            out.next().write_der(&algorithm);
            out.next().write_der(self.issuer);
            out.next().write_sequence(|out| validity.iter().for_each(|time| out.next().write_der(time)));
            out.next().write_der(self.holder.subject);
            out.next().write_der(&self.holder.key.der);
            out.next().write_tagged(Tag::context(3), |out| out.write_sequence(|out| self.extensions(out)));
        });
        let signature = key.sign(&body)?;
        Certificate::from_der(&sequence(|out| {
            out.next().write_der(&body);
            out.next().write_der(&algorithm);
            out.next().write_bitvec_bytes(&signature, signature.len() * 8);
        }))
    }

    fn extensions(&self, out: &mut DERWriterSeq<'_>) {
        let Holder { role, subject, key_id, names, .. } = self.holder;
        let usage = if role == Role::Leaf { LEAF_USAGE } else { AUTHORITY_USAGE };
        let usage = yasna::construct_der(|out| out.write_bitvec_bytes(&[usage], 8 - usage.trailing_zeros() as usize));
        extension(out, KEY_USAGE, true, &usage);
        if role == Role::Leaf {
            let purposes = sequence(|out| [CLIENT_AUTH, SERVER_AUTH].iter().for_each(|id| oid(out.next(), id)));
            extension(out, EXTENDED_KEY_USAGE, false, &purposes);
        }
        let constraints = sequence(|out| {
            if role != Role::Leaf {
                out.next().write_bool(true);
            }
            if role == Role::Intermediate {
                out.next().write_u8(0);
            }
        });
        extension(out, BASIC_CONSTRAINTS, true, &constraints);
        extension(out, SUBJECT_KEY_ID, false, &yasna::construct_der(|out| out.write_bytes(key_id)));
        extension(out, AUTHORITY_KEY_ID, false, &sequence(|out| tagged(out, 0, self.issuer_key_id)));
        if *names != Names::default() {
            extension(out, SUBJECT_ALT_NAME, subject == EMPTY_NAME, &alternative_names(names));
        }
    }
}

/// A distinguished name that has only a common name.
pub(crate) fn name(common_name: &str) -> Vec<u8> {
    let attribute = sequence(|out| {
        oid(out.next(), COMMON_NAME);
        out.next().write_utf8_string(common_name);
    });
    sequence(|out| out.next().write_set(|out| out.next().write_der(&attribute)))
}

fn alternative_names(names: &Names) -> Vec<u8> {
    const DNS: u64 = 2;
    const URI: u64 = 6;
    const IP: u64 = 7;
    sequence(|out| {
        names.dns.iter().for_each(|name| tagged(out, DNS, name.as_bytes()));
        names.ips.iter().for_each(|address| match address {
            IpAddr::V4(address) => tagged(out, IP, &address.octets()),
            IpAddr::V6(address) => tagged(out, IP, &address.octets()),
        });
        names.uris.iter().for_each(|uri| tagged(out, URI, uri.as_bytes()));
    })
}

/// The signature algorithm that `rcgen` uses with such a key.
fn algorithm(kind: KeyKind) -> Vec<u8> {
    sequence(|out| match kind {
        KeyKind::Ec(256) => oid(out.next(), ECDSA_SHA256),
        KeyKind::Ec(384) => oid(out.next(), ECDSA_SHA384),
        KeyKind::Ec(_) => oid(out.next(), ECDSA_SHA512),
        KeyKind::Rsa(_) => {
            oid(out.next(), RSA_SHA256);
            out.next().write_null();
        }
    })
}

/// Years before 2050 must be written with two digits.
fn time(seconds: i64) -> Result<Vec<u8>, Error> {
    let out_of_range = || Error::new("the validity period is out of range");
    let time = ASN1Time::from_timestamp(seconds).map_err(|_| out_of_range())?.to_datetime();
    match (UTCTime::from_datetime_opt(time), GeneralizedTime::from_datetime_opt(time)) {
        (Some(time), _) => Ok(yasna::construct_der(|out| out.write_utctime(&time))),
        (None, Some(time)) => Ok(yasna::construct_der(|out| out.write_generalized_time(&time))),
        (None, None) => Err(out_of_range()),
    }
}

fn extension(out: &mut DERWriterSeq<'_>, id: &[u64], is_critical: bool, value: &[u8]) {
    out.next().write_sequence(|out| {
        oid(out.next(), id);
        if is_critical {
            out.next().write_bool(true);
        }
        out.next().write_bytes(value);
    });
}

fn sequence(fields: impl FnOnce(&mut DERWriterSeq<'_>)) -> Vec<u8> {
    yasna::construct_der(|out| out.write_sequence(fields))
}

fn tagged(out: &mut DERWriterSeq<'_>, tag: u64, bytes: &[u8]) {
    out.next().write_tagged_implicit(Tag::context(tag), |out| out.write_bytes(bytes));
}

fn oid(out: DERWriter<'_>, id: &[u64]) {
    out.write_oid(&ObjectIdentifier::from_slice(id));
}
