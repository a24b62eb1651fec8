//! Roots, and how they replace each other.
//!
//! Invariants: a replaced root stays trusted for twice the lifetime of a leaf certificate.

use ::ca::Certificate;
use serde::{Deserialize, Serialize};
use wire::duration::GoDuration;
use wire::time::GoTime;

use super::{Authority, Config};
use crate::{Error, Index};

/// Every proxy receives all trusted roots.
const ROOTS_MAX: usize = 128;

/// A trusted root (`structs.CARoot`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Root {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub serial_number: u64,
    /// The key that signs leaves in this datacenter: that of the root or of an intermediate.
    #[serde(rename = "SigningKeyID")]
    pub signing_key_id: String,
    /// The cluster ID.
    pub external_trust_domain: String,
    pub not_before: GoTime,
    pub not_after: GoTime,
    pub root_cert: String,
    /// The cross-signed root and the intermediates, oldest first.
    #[serde(with = "wire::nil_when_empty")]
    pub intermediate_certs: Vec<String>,
    pub active: bool,
    #[serde(skip_serializing_if = "GoTime::is_zero")]
    pub rotated_out_at: GoTime,
    pub private_key_type: String,
    pub private_key_bits: u32,
    pub create_index: Index,
    pub modify_index: Index,
}

/// All trusted roots (`structs.IndexedCARoots`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Roots {
    #[serde(rename = "ActiveRootID")]
    pub active_root_id: String,
    pub trust_domain: String,
    pub roots: Vec<Root>,
}

impl Roots {
    #[must_use]
    pub fn active(&self) -> Option<&Root> {
        self.roots.iter().find(|root| root.active)
    }

    /// The certificates of all roots, as PEM.
    #[must_use]
    pub fn trust_bundle(&self) -> String {
        self.roots.iter().map(|root| with_newline(&root.root_cert)).collect()
    }
}

impl Root {
    /// A root from its certificate, which the certificates of an external authority may follow.
    pub fn new(pem: &str, config: &Config) -> Result<Self, ::ca::Error> {
        let certificate = Certificate::from_pem(pem)?;
        let (key_type, private_key_bits) = certificate.key_kind().type_and_bits();
        let provider = if config.provider == ::ca::settings::VAULT { "Vault" } else { "Consul" };
        Ok(Root {
            id: certificate.fingerprint(),
            name: format!("{provider} CA Primary Cert"),
            serial_number: certificate.serial_u64(),
            signing_key_id: certificate.key_id(),
            external_trust_domain: config.cluster_id.clone(),
            not_before: GoTime::from_unix(certificate.not_before, 0),
            not_after: GoTime::from_unix(certificate.not_after, 0),
            // Roots are public, so nothing but certificates may get in.
            root_cert: Certificate::chain_from_pem(pem)?.iter().map(Certificate::pem).collect(),
            active: true,
            private_key_type: key_type.to_owned(),
            private_key_bits,
            ..Root::default()
        })
    }

    /// The certificate that signs leaves in this datacenter.
    pub fn signer(&self) -> Result<Certificate, ::ca::Error> {
        let root = Certificate::from_pem(&self.root_cert)?;
        // A cross-signed root has the key of the root itself.
        let signs = |other: &Certificate| other.key_id() == self.signing_key_id && other.key_id() != root.key_id();
        let mut intermediates = self.intermediate_certs.iter().rev().filter_map(|pem| Certificate::from_pem(pem).ok());
        Ok(intermediates.find(signs).unwrap_or(root))
    }

    /// Makes an intermediate the certificate that signs leaves.
    pub fn set_signer(&mut self, intermediate: &Certificate) {
        if self.signing_key_id != intermediate.key_id() {
            self.signing_key_id = intermediate.key_id();
            self.intermediate_certs.push(intermediate.pem());
        }
    }

    /// A leaf followed by the intermediates, newest first, as PEM.
    #[must_use]
    pub fn chain(&self, leaf: &Certificate) -> String {
        std::iter::once(leaf.pem()).chain(self.intermediate_certs.iter().rev().map(|pem| with_newline(pem))).collect()
    }

    pub(super) fn published(&self) -> Root {
        Root { rotated_out_at: GoTime::ZERO, root_cert: with_newline(&self.root_cert), ..self.clone() }
    }
}

impl Authority {
    #[must_use]
    pub fn active_root(&self) -> Option<&Root> {
        self.roots.values().find(|root| root.active)
    }

    /// Makes this root the active one.
    pub fn activate(&mut self, root: Root, now: GoTime) -> Result<(), Error> {
        if self.roots.len() >= ROOTS_MAX && !self.roots.contains_key(&root.id) {
            let text = format!("{ROOTS_MAX} roots are trusted already; old ones are removed after twice LeafCertTTL");
            return Err(Error::failed(text));
        }
        for old in self.roots.values_mut().filter(|old| old.active) {
            (old.active, old.rotated_out_at) = (false, now);
        }
        self.roots.insert(root.id.clone(), Root { active: true, ..root });
        Ok(())
    }

    /// Removes expired intermediates, and the roots that no leaf needs any more.
    pub fn prune(&mut self, leaf_ttl: GoDuration, now: GoTime) {
        self.roots.retain(|_, root| {
            if !root.active && root.rotated_out_at.is_zero() {
                root.rotated_out_at = now;
            }
            let is_expired = |pem: &str| Certificate::from_pem(pem).is_ok_and(|it| it.not_after < now.unix_seconds());
            root.intermediate_certs.retain(|pem| !is_expired(pem));
            root.active || now.since(&root.rotated_out_at).0 / 2 <= leaf_ttl.0
        });
    }
}

fn with_newline(pem: &str) -> String {
    format!("{}\n", pem.trim_end())
}
