//! A parsed X.509 certificate.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use wire::time::GoTime;
use x509_parser::prelude::{FromDer as _, GeneralName, ParsedExtension, X509Certificate};

use crate::key::PublicKey;
use crate::{Error, KeyKind, colon_hex};

const LABEL: &str = "CERTIFICATE";

/// The parts of a certificate that the mesh looks at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    pub uris: Vec<String>,
    pub not_before: i64,
    pub not_after: i64,
    der: Vec<u8>,
    serial: Vec<u8>,
    /// Whether its constraints and key usage allow it to sign certificates.
    is_authority: bool,
    /// The distinguished name, encoded.
    pub(crate) subject: Vec<u8>,
    pub(crate) key: PublicKey,
    pub(crate) key_id: Vec<u8>,
}

impl Certificate {
    /// Reads the first certificate of a chain.
    pub fn from_pem(pem: &str) -> Result<Self, Error> {
        Self::from_der(&crate::from_pem(LABEL, pem)?)
    }

    /// Reads all certificates of a chain. Anything else, such as a private key, is an error.
    pub fn chain_from_pem(pem: &str) -> Result<Vec<Self>, Error> {
        let blocks = pem::parse_many(pem).map_err(|_| Error::new("no PEM-encoded data found"))?;
        let read = |block: &pem::Pem| match block.tag() {
            LABEL => Self::from_der(block.contents()),
            _ => Err(Error::new("every PEM-block should be CERTIFICATE type")),
        };
        blocks.iter().map(read).collect()
    }

    pub fn from_der(der: &[u8]) -> Result<Self, Error> {
        let (_, parsed) = X509Certificate::from_der(der).map_err(|_| Error::new("x509: malformed certificate"))?;
        let key = PublicKey::new(parsed.public_key())?;
        let mut certificate = Certificate {
            uris: Vec::new(),
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            der: der.to_vec(),
            serial: parsed.serial.to_bytes_be(),
            is_authority: parsed.is_ca(),
            subject: parsed.subject().as_raw().to_vec(),
            key_id: key.id(),
            key,
        };
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => certificate.key_id = id.0.to_vec(),
                ParsedExtension::KeyUsage(usage) => certificate.is_authority &= usage.key_cert_sign(),
                ParsedExtension::SubjectAlternativeName(names) => {
                    certificate.uris.extend(names.general_names.iter().filter_map(|name| match name {
                        GeneralName::URI(uri) => Some((*uri).to_owned()),
                        _ => None,
                    }));
                }
                _ => {}
            }
        }
        Ok(certificate)
    }

    #[must_use]
    pub fn pem(&self) -> String {
        crate::to_pem(LABEL, &self.der)
    }

    /// The SHA-1 fingerprint, which is the ID of a root. No trust decision depends on it.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        colon_hex(digest(&SHA1_FOR_LEGACY_USE_ONLY, &self.der).as_ref())
    }

    #[must_use]
    pub fn serial_number(&self) -> String {
        colon_hex(&self.serial)
    }

    /// The lowest 64 bits of the serial number.
    #[must_use]
    pub fn serial_u64(&self) -> u64 {
        self.serial.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
    }

    /// The subject key identifier.
    #[must_use]
    pub fn key_id(&self) -> String {
        colon_hex(&self.key_id)
    }

    /// The SHA-256 of the public key. Unlike [`Certificate::key_id`], the issuer cannot choose it.
    #[must_use]
    pub fn key_digest(&self) -> Vec<u8> {
        self.key.id()
    }

    #[must_use]
    pub fn key_kind(&self) -> KeyKind {
        self.key.kind
    }

    /// Whether this certificate names `issuer` as its issuer and has its signature.
    #[must_use]
    pub fn is_issued_by(&self, issuer: &Certificate) -> bool {
        X509Certificate::from_der(&self.der).is_ok_and(|(_, parsed)| {
            let (body, signature) = (parsed.tbs_certificate.as_ref(), &parsed.signature_value.data);
            parsed.issuer().as_raw() == issuer.subject
                && issuer.key.has_signed(body, &parsed.signature_algorithm, signature)
        })
    }

    /// Whether more than half of its lifetime has passed.
    #[must_use]
    pub fn is_half_expired(&self, now: i64) -> bool {
        now > i64::midpoint(self.not_before, self.not_after)
    }

    /// Fails unless this certificate can sign others at this time.
    pub fn check_authority(&self, now: i64) -> Result<(), Error> {
        let date = |seconds| GoTime::from_unix(seconds, 0);
        if !self.is_authority {
            Err(Error::new("not a CA certificate"))
        } else if now >= self.not_after {
            Err(Error(format!("certificate expired, expiration date: {}", date(self.not_after))))
        } else if now + crate::issuer::CLOCK_SKEW < self.not_before {
            Err(Error(format!("certificate is not valid before {}", date(self.not_before))))
        } else {
            Ok(())
        }
    }

    /// Fails if this certificate names SPIFFE trust domains, but not this one.
    pub fn check_trust_domain(&self, trust_domain: &str) -> Result<(), Error> {
        let named: Vec<&str> = self.uris.iter().filter_map(|uri| uri.strip_prefix("spiffe://")).collect();
        if named.is_empty() || named.iter().any(|name| name.eq_ignore_ascii_case(trust_domain)) {
            return Ok(());
        }
        Err(Error(format!("certificate is from a different trust domain: {}, we are {trust_domain}", named[0])))
    }
}
