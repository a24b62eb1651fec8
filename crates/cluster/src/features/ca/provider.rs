//! A provider holds the private keys of the authority and signs with them.

use std::sync::Arc;

use ca::settings::{self, Common, Settings};
use ca::{Certificate, Csr, SpiffeId, Subject};
use state::ca::{Authority, Config};

use super::built_in::BuiltIn;
use super::vault::Vault;
use super::{Ca, begins_later, refused, unix_now};
use crate::Error;

pub(super) struct Provider {
    pub common: Common,
    /// The SPIFFE ID of the authority.
    pub id: SpiffeId,
    pub keys: Keys,
}

/// Where the keys are.
pub(super) enum Keys {
    BuiltIn(Box<BuiltIn>),
    Vault(Arc<Vault>),
}

impl Provider {
    /// The provider of a configuration, which need not be the stored one.
    pub(super) async fn open(ca: &Ca, config: &Config, stored: &Authority) -> Result<Self, Error> {
        let is_primary = ca.server.remote_primary().is_none();
        let is_known = [settings::BUILT_IN, settings::VAULT].contains(&config.provider.as_str());
        let context = if is_known { "error configuring provider" } else { "could not initialize provider" };
        let Settings { common, provider } =
            Settings::parse(&config.provider, &config.config, is_primary).map_err(|error| error.context(context))?;
        let keys = match provider {
            settings::Provider::BuiltIn(own) => {
                Keys::BuiltIn(Box::new(BuiltIn::new(own, common.clone(), is_primary, stored)))
            }
            settings::Provider::Vault(own) => {
                let session = ca.vault.lock().clone().filter(|vault| vault.is_for(&own, &common));
                let vault = match session {
                    Some(vault) => vault,
                    None => {
                        let connected = Vault::connect(*own, common.clone(), &ca.settings).await;
                        Arc::new(connected.map_err(|error| error.context(context))?)
                    }
                };
                Keys::Vault(vault)
            }
        };
        let id = SpiffeId::new(&ca::trust_domain(&config.cluster_id), Subject::Authority);
        let provider = Provider { common, id, keys };
        if ca.ca_config().config == config.config {
            provider.keep_session(ca);
        }
        Ok(provider)
    }

    /// Lets later requests use this provider's session with Vault, and ends any other.
    pub(super) fn keep_session(&self, ca: &Ca) {
        *ca.vault.lock() = match &self.keys {
            Keys::Vault(vault) => Some(Arc::clone(vault)),
            Keys::BuiltIn(_) => None,
        };
    }

    /// The root certificate as PEM. It is created if there is none. Only for the primary datacenter.
    pub(super) async fn root(&mut self) -> Result<String, ca::Error> {
        match &mut self.keys {
            Keys::BuiltIn(own) => own.root(&self.id).await,
            Keys::Vault(vault) => vault.root(&self.id).await,
        }
    }

    /// The intermediate that signs leaves. `sign` is asked for a new one if `root` has not issued one, if half of
    /// its lifetime has passed, if it is not valid yet, or if it is too short for Vault's leaves.
    pub(super) async fn intermediate<F>(
        &mut self,
        root: &Certificate,
        sign: impl FnOnce(String) -> F,
    ) -> Result<Certificate, Error>
    where
        F: Future<Output = Result<Certificate, Error>>,
    {
        let current = match &self.keys {
            Keys::BuiltIn(own) => own.intermediate(),
            Keys::Vault(vault) => vault.intermediate().await?,
        };
        let is_due = |current: &Certificate| {
            let is_too_short = matches!(&self.keys, Keys::Vault(vault) if vault.is_too_short(current));
            let ends_soon = current.is_half_expired(unix_now()) || is_too_short;
            (ends_soon && current.not_after < root.not_after) || begins_later(current.not_before)
        };
        if let Some(current) = current.filter(|current| current.is_issued_by(root) && !is_due(current)) {
            return Ok(current);
        }
        let id = &self.id;
        let sign = |csr| async move {
            let signed = sign(csr).await?;
            let checked = signed.check_authority(unix_now()).and_then(|()| signed.check_trust_domain(&id.trust_domain));
            checked.map_err(|error| error.context("invalid intermediate"))?;
            if signed.is_issued_by(root) {
                Ok(signed)
            } else {
                Err(refused("the intermediate is not signed by the active root"))
            }
        };
        match &mut self.keys {
            Keys::BuiltIn(own) => {
                let signed = sign(own.request_intermediate(id).await?).await?;
                own.install_intermediate(&signed, root)?;
                Ok(signed)
            }
            Keys::Vault(vault) => {
                let (csr, key_id) = vault.request_intermediate(id).await?;
                let signed = sign(csr).await;
                match &signed {
                    Ok(signed) => vault.install_intermediate(signed, &key_id).await?,
                    Err(_) => vault.discard_key(&key_id).await,
                }
                signed
            }
        }
    }

    pub(super) async fn sign_leaf(&self, csr: &Csr) -> Result<Certificate, ca::Error> {
        match &self.keys {
            Keys::BuiltIn(own) => own.sign_leaf(csr),
            Keys::Vault(vault) => vault.sign_leaf(csr).await,
        }
    }

    pub(super) async fn sign_intermediate(&self, csr: &Csr) -> Result<Certificate, ca::Error> {
        // Consul's requests have no subject, but OpenSSL cannot build a chain through an authority without one.
        let generated = || ca::authority_name(settings::BUILT_IN, false, rand::random(), &self.id.trust_domain);
        let name = csr.common_names.first().cloned().unwrap_or_else(generated);
        match &self.keys {
            Keys::BuiltIn(own) => own.sign_intermediate(csr, &name),
            Keys::Vault(vault) => vault.sign_intermediate(csr, &name).await,
        }
    }

    pub(super) async fn cross_sign(&self, root: &Certificate) -> Result<Certificate, ca::Error> {
        match &self.keys {
            Keys::BuiltIn(own) => own.cross_sign(root),
            Keys::Vault(vault) => vault.cross_sign(root).await,
        }
    }
}
