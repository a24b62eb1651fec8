//! Certificate signing requests (PKCS #10).
//!
//! Invariants: only the key and the names are read from a request. Constraints and key usages that it asks for never
//! reach a certificate.

use std::net::IpAddr;

use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, SanType};
use x509_parser::prelude::{FromDer as _, GeneralName, ParsedExtension, X509CertificationRequest};

use crate::key::PublicKey;
use crate::{Error, PrivateKey, SpiffeId};

const LABEL: &str = "CERTIFICATE REQUEST";
/// Enough for an ingress gateway with a thousand host names.
const PEM_BYTES_MAX: usize = 64 << 10;

/// Subject alternative names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Names {
    pub uris: Vec<String>,
    pub dns: Vec<String>,
    pub ips: Vec<IpAddr>,
}

impl Names {
    /// Only this SPIFFE ID.
    #[must_use]
    pub fn of(id: &SpiffeId) -> Self {
        Names { uris: vec![id.to_string()], ..Names::default() }
    }

    fn add(&mut self, name: &GeneralName<'_>) -> Result<(), Error> {
        let is_printable = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        match *name {
            GeneralName::URI(uri) if is_printable(uri) => self.uris.push(uri.to_owned()),
            // Envoy would match a DNS name that looks like a SPIFFE ID against intentions.
            GeneralName::DNSName(name) if is_printable(name) && !name.contains('/') => self.dns.push(name.to_owned()),
            GeneralName::IPAddress(bytes) => {
                let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
                self.ips.push(address.map_err(|_| Error::new("CSR SAN contains an invalid IP address"))?);
            }
            GeneralName::RFC822Name(_) => return Err(Error::new("CSR SAN does not allow specifying email addresses")),
            _ => {
                return Err(Error::new("CSR SAN may contain only IP addresses, valid URIs and valid DNS names"));
            }
        }
        Ok(())
    }
}

/// A request whose sender has the private key.
#[derive(Debug, Clone)]
pub struct Csr {
    pub names: Names,
    /// The common names of its subject. Vault copies them to the certificate.
    pub common_names: Vec<String>,
    pub(crate) key: PublicKey,
    der: Vec<u8>,
}

impl Csr {
    /// A request for a leaf certificate, as PEM.
    pub fn for_leaf(key: &PrivateKey, names: &Names) -> Result<String, Error> {
        encode(key, names, DistinguishedName::new(), IsCa::NoCa)
    }

    /// A request for an intermediate certificate, as PEM.
    pub fn for_intermediate(key: &PrivateKey, id: &SpiffeId, common_name: &str) -> Result<String, Error> {
        let mut subject = DistinguishedName::new();
        subject.push(DnType::CommonName, common_name);
        encode(key, &Names::of(id), subject, IsCa::Ca(BasicConstraints::Constrained(0)))
    }

    pub fn from_pem(pem: &str) -> Result<Self, Error> {
        if pem.len() > PEM_BYTES_MAX {
            return Err(Error(format!("CSR is larger than {PEM_BYTES_MAX} bytes")));
        }
        let der = crate::from_pem(LABEL, pem)?;
        let malformed = || Error::new("x509: malformed certificate request");
        let (_, parsed) = X509CertificationRequest::from_der(&der).map_err(|_| malformed())?;
        let info = &parsed.certification_request_info;
        let key = PublicKey::new(&info.subject_pki)?;
        if !key.has_signed(info.raw, &parsed.signature_algorithm, &parsed.signature_value.data) {
            return Err(Error::new("CSR signature is invalid, or its key or hash is too weak"));
        }
        let mut names = Names::default();
        for extension in parsed.requested_extensions().into_iter().flatten() {
            if let ParsedExtension::SubjectAlternativeName(requested) = extension {
                requested.general_names.iter().try_for_each(|name| names.add(name))?;
            }
        }
        let common_names = info.subject.iter_common_name().map(|name| name.as_str().map(str::to_owned));
        let common_names = common_names.collect::<Result<_, _>>().map_err(|_| malformed())?;
        Ok(Csr { names, common_names, key, der: parsed.as_raw().to_vec() })
    }

    #[must_use]
    pub fn pem(&self) -> String {
        crate::to_pem(LABEL, &self.der)
    }
}

fn encode(key: &PrivateKey, names: &Names, subject: DistinguishedName, is_ca: IsCa) -> Result<String, Error> {
    let failed = |error: rcgen::Error| Error(format!("error creating CSR: {error}"));
    let uris = names.uris.iter().map(|uri| uri.as_str().try_into().map(SanType::URI));
    let dns = names.dns.iter().map(|name| name.as_str().try_into().map(SanType::DnsName));
    let ips = names.ips.iter().map(|address| Ok(SanType::IpAddress(*address)));
    let mut params = CertificateParams::default();
    params.subject_alt_names = uris.chain(dns).chain(ips).collect::<Result<_, _>>().map_err(failed)?;
    (params.distinguished_name, params.is_ca) = (subject, is_ca);
    params.serialize_request(&key.pair).and_then(|request| request.pem()).map_err(failed)
}
