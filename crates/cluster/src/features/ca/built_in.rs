//! The built-in provider, whose key is part of the replicated state.
//!
//! A new key exists only in this value until the caller stores it together with the roots.

use std::time::Duration;

use ca::settings::{self, BUILT_IN, Common};
use ca::{Certificate, Csr, Error, Issuer, PrivateKey, SpiffeId, Terms, authority_name};
use state::ca::{Authority, ProviderState};

use super::{generate_key, unix_now};

/// By then every proxy has the new root itself.
const CROSS_SIGNED_TTL: Duration = Duration::from_secs(7 * 24 * 3600);

pub(super) struct BuiltIn {
    pub settings: settings::BuiltIn,
    pub state: ProviderState,
    common: Common,
    is_primary: bool,
}

impl BuiltIn {
    /// Uses the stored key for these settings, if there is one.
    pub(super) fn new(settings: settings::BuiltIn, common: Common, is_primary: bool, stored: &Authority) -> Self {
        let ids = settings.state_ids(&common, is_primary);
        let found = ids.iter().find_map(|id| stored.keys.get(id)).cloned().unwrap_or_default();
        let [id, ..] = ids;
        BuiltIn { settings, state: ProviderState { id, ..found }, common, is_primary }
    }

    pub(super) async fn root(&mut self, id: &SpiffeId) -> Result<String, Error> {
        if self.state.root_cert.is_empty() {
            let key = if self.settings.private_key.is_empty() {
                generate_key(self.common.key_kind()?).await?
            } else {
                PrivateKey::from_pem(&self.settings.private_key)?
            };
            self.state.private_key = key.pem().clone();
            self.state.root_cert = if self.settings.root_cert.is_empty() {
                let name = authority_name(BUILT_IN, true, rand::random(), &id.trust_domain);
                Issuer::new_root(key, id, &name, terms(self.common.root_ttl.to_std()))?.certificate().pem()
            } else {
                Issuer::new(Certificate::from_pem(&self.settings.root_cert)?, key)?;
                self.settings.root_cert.clone()
            };
        }
        Ok(self.state.root_cert.clone())
    }

    pub(super) fn intermediate(&self) -> Option<Certificate> {
        self.issuer().ok().map(|issuer| issuer.certificate().clone())
    }

    pub(super) async fn request_intermediate(&mut self, id: &SpiffeId) -> Result<String, Error> {
        let key = generate_key(self.common.key_kind()?).await?;
        self.state.private_key = key.pem().clone();
        Csr::for_intermediate(&key, id, &authority_name(BUILT_IN, false, rand::random(), &id.trust_domain))
    }

    pub(super) fn install_intermediate(&mut self, intermediate: &Certificate, root: &Certificate) -> Result<(), Error> {
        (self.state.intermediate_cert, self.state.root_cert) = (intermediate.pem(), root.pem());
        self.issuer().map(drop)
    }

    pub(super) fn sign_leaf(&self, csr: &Csr) -> Result<Certificate, Error> {
        self.issuer()?.sign_leaf(csr, terms(self.common.leaf_ttl.to_std()))
    }

    pub(super) fn sign_intermediate(&self, csr: &Csr, name: &str) -> Result<Certificate, Error> {
        self.issuer()?.sign_intermediate(csr, name, terms(self.common.intermediate_ttl.to_std()))
    }

    pub(super) fn cross_sign(&self, root: &Certificate) -> Result<Certificate, Error> {
        if self.settings.disable_cross_signing {
            return Err(Error::new("The current CA Provider does not support cross-signing"));
        }
        self.issuer()?.cross_sign(root, terms(CROSS_SIGNED_TTL))
    }

    fn issuer(&self) -> Result<Issuer, Error> {
        let pem = if self.is_primary { &self.state.root_cert } else { &self.state.intermediate_cert };
        if pem.is_empty() {
            return Err(Error::new("the CA of this datacenter has no signing key yet"));
        }
        Issuer::new(Certificate::from_pem(pem)?, PrivateKey::from_pem(&self.state.private_key)?)
    }
}

/// Serial numbers are random, so they need no write and do not repeat after a restore. They are above those that Consul
/// counts up, and small enough for clients that read JSON numbers as floats.
fn terms(ttl: Duration) -> Terms {
    Terms { serial: rand::random_range(1 << 48..1 << 53), now: unix_now(), ttl }
}
