//! A CA certificate with its private key, and the certificates that it signs.
//!
//! Invariants: no certificate is valid for longer than its issuer, and an expired issuer signs nothing.

use std::time::Duration;

use crate::der::{self, Holder, Role, Unsigned};
use crate::{Certificate, Csr, Error, Names, PrivateKey, SpiffeId};

/// Validity begins this many seconds in the past, so that a machine with a slow clock accepts a new certificate.
pub(crate) const CLOCK_SKEW: i64 = 60;

/// The serial number and lifetime of a new certificate.
#[derive(Debug, Clone, Copy)]
pub struct Terms {
    pub serial: u64,
    pub now: i64,
    pub ttl: Duration,
}

impl Terms {
    fn validity(&self) -> [i64; 2] {
        let ttl = i64::try_from(self.ttl.as_secs()).unwrap_or(i64::MAX);
        // Compat: the allowance for clocks counts towards the lifetime. It must not use all of it.
        let not_before = if ttl > CLOCK_SKEW { self.now - CLOCK_SKEW } else { self.now };
        [not_before, not_before.saturating_add(ttl)]
    }
}

/// The common name of a new CA certificate. `unique` distinguishes it from earlier ones.
#[must_use]
pub fn authority_name(provider: &str, is_primary: bool, unique: u32, trust_domain: &str) -> String {
    format!("{}-{unique:08x}.{provider}.ca.{trust_domain:.8}.consul", if is_primary { "pri" } else { "sec" })
}

/// Signs certificates.
pub struct Issuer {
    certificate: Certificate,
    key: PrivateKey,
}

impl Issuer {
    pub fn new(certificate: Certificate, key: PrivateKey) -> Result<Self, Error> {
        if certificate.key != key.public {
            return Err(Error::new("the private key does not match the certificate"));
        }
        Ok(Issuer { certificate, key })
    }

    /// Creates a self-signed root.
    pub fn new_root(key: PrivateKey, id: &SpiffeId, common_name: &str, terms: Terms) -> Result<Self, Error> {
        Issuer::new_root_for(key, &Names::of(id), common_name, terms)
    }

    /// The same outside of the mesh, where names are no SPIFFE IDs.
    pub fn new_root_for(key: PrivateKey, names: &Names, common_name: &str, terms: Terms) -> Result<Self, Error> {
        let (subject, key_id) = (&der::name(common_name), &key.public.id());
        let holder = Holder { role: Role::Root, subject, key: &key.public, key_id, names };
        let root = Unsigned {
            holder,
            serial: terms.serial,
            validity: terms.validity(),
            issuer: subject,
            issuer_key_id: key_id,
        };
        Ok(Issuer { certificate: root.sign(&key)?, key })
    }

    #[must_use]
    pub fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    /// A certificate for both ends of a TLS connection, with the names of the request.
    pub fn sign_leaf(&self, csr: &Csr, terms: Terms) -> Result<Certificate, Error> {
        let Csr { key, names, .. } = csr;
        self.sign(Holder { role: Role::Leaf, subject: der::EMPTY_NAME, key, key_id: &key.id(), names }, terms)
    }

    /// The same for the key of another certificate. The caller has seen the proof that its holder has that key.
    pub fn sign_key_of(&self, shown: &Certificate, names: &Names, terms: Terms) -> Result<Certificate, Error> {
        let key = &shown.key;
        self.sign(Holder { role: Role::Leaf, subject: der::EMPTY_NAME, key, key_id: &key.id(), names }, terms)
    }

    /// A certificate that can sign only leaves.
    pub fn sign_intermediate(&self, csr: &Csr, common_name: &str, terms: Terms) -> Result<Certificate, Error> {
        let (Csr { key, names, .. }, subject) = (csr, &der::name(common_name));
        self.sign(Holder { role: Role::Intermediate, subject, key, key_id: &key.id(), names }, terms)
    }

    /// A certificate with the name and key of another root. Peers that trust only this issuer then accept its leaves.
    pub fn cross_sign(&self, root: &Certificate, terms: Terms) -> Result<Certificate, Error> {
        let Certificate { subject, key, key_id, .. } = root;
        let names = &Names { uris: root.uris.clone(), ..Names::default() };
        self.sign(Holder { role: Role::Root, subject, key, key_id, names }, terms)
    }

    fn sign(&self, holder: Holder<'_>, terms: Terms) -> Result<Certificate, Error> {
        let own = &self.certificate;
        own.check_authority(terms.now)?;
        let validity = terms.validity().map(|time| time.min(own.not_after));
        Unsigned { holder, serial: terms.serial, validity, issuer: &own.subject, issuer_key_id: &own.key_id }
            .sign(&self.key)
    }
}
