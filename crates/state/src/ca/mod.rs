//! The certificate authority of the service mesh: its configuration, its roots, and the key of the built-in provider.
//!
//! Invariants: if there are roots, exactly one is active. Our leaders change configuration, roots and key in one
//! command, and only if nothing has changed since they read them. No query returns a private key.
//!
//! Not here: signing, which needs the time and randomness (`cluster::features::ca`).

pub mod admit;
mod issued;
mod root;
#[cfg(test)]
mod tests;
mod write;

use std::collections::BTreeMap;
use std::sync::Arc;

use ::ca::settings::Written;
use acl::{Authorizer, Secret};
use serde::{Deserialize, Serialize};

pub use self::issued::IssuedCert;
pub use self::root::{Root, Roots};
pub(crate) use self::write::apply;
pub use self::write::{CaCommand, CaRequest, LeafRequest};
use crate::snapshot::Record;
use crate::{Error, Found, Index, Query, ReadSet, State, Topic};

const ROOTS_INDEX: &str = "connect-ca-roots";
const KEYS_INDEX: &str = "connect-ca-builtin";

/// The provider and its settings (`structs.CAConfiguration`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "CAConfiguration|Alias", rename_all = "PascalCase")]
pub struct Config {
    /// The first label of the trust domain. The HTTP API leaves it out.
    #[serde(rename = "ClusterID", skip_serializing_if = "String::is_empty")]
    pub cluster_id: String,
    pub provider: String,
    pub config: Written,
    #[serde(with = "wire::nil_when_empty")]
    pub state: BTreeMap<String, String>,
    #[serde(alias = "force_without_cross_signing")]
    pub force_without_cross_signing: bool,
    pub create_index: Index,
    pub modify_index: Index,
}

/// The key of the built-in provider, with its certificate (`structs.CAConsulProviderState`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProviderState {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(with = "acl::secret::exposed")]
    pub private_key: Secret,
    pub root_cert: String,
    /// The certificate of the key in a secondary datacenter.
    pub intermediate_cert: String,
    pub create_index: Index,
    pub modify_index: Index,
}

/// Everything that is stored about the authority.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Authority {
    pub config: Option<Config>,
    /// By ID.
    pub roots: BTreeMap<String, Root>,
    /// By ID. Only a state that comes from Consul has more than one.
    pub keys: BTreeMap<String, ProviderState>,
}

impl Authority {
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let roots = self.roots.values().cloned().map(Box::new).map(Record::CaRoot);
        let keys = self.keys.values().cloned().map(Box::new).map(Record::CaProviderState);
        roots.chain(keys).chain(self.config.clone().map(Box::new).map(Record::CaConfig))
    }

    /// `<cluster ID>.consul`; `None` until the authority is initialized.
    #[must_use]
    pub fn trust_domain(&self) -> Option<String> {
        let cluster_id = &self.config.as_ref()?.cluster_id;
        (!cluster_id.is_empty()).then(|| ::ca::trust_domain(cluster_id))
    }
}

pub(crate) fn restore_root(state: &mut State, root: Root) {
    state.indexes.raise(ROOTS_INDEX, root.modify_index);
    Arc::make_mut(&mut state.ca).roots.insert(root.id.clone(), root);
}

pub(crate) fn restore_key(state: &mut State, key: ProviderState) {
    state.indexes.raise(KEYS_INDEX, key.modify_index);
    Arc::make_mut(&mut state.ca).keys.insert(key.id.clone(), key);
}

pub(crate) fn restore_config(state: &mut State, config: Config) {
    // Compat: old versions of Consul write an empty record if the mesh is off.
    Arc::make_mut(&mut state.ca).config = Some(config).filter(|config| !config.provider.is_empty());
}

impl State {
    #[must_use]
    pub fn ca(&self) -> &Arc<Authority> {
        &self.ca
    }

    /// The index at which the authority last changed. A restore counts as a change.
    #[must_use]
    pub fn ca_index(&self) -> Index {
        let config = self.ca.config.as_ref().map(|config| config.modify_index).unwrap_or_default();
        self.indexes.get(ROOTS_INDEX).max(config).max(self.restored)
    }

    /// The trust domain, for queries whose answer contains it.
    pub fn trust_domain(&self, seen: &mut ReadSet) -> Option<String> {
        seen.note(Topic::Ca);
        self.ca.trust_domain()
    }
}

/// The roots that are trusted. They are public.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct CaRoots {}

impl Query for CaRoots {
    const METHOD: &'static str = "ConnectCA.Roots";
    type Answer = Roots;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Roots>, Error> {
        let trust_domain = state.trust_domain(seen).ok_or(Error::failed("CA has not finished initializing"))?;
        let active_root_id = state.ca.active_root().map(|root| root.id.clone()).unwrap_or_default();
        let roots = state.ca.roots.values().map(Root::published).collect();
        Ok(Found::new(state.ca_index(), Roots { active_root_id, trust_domain, roots }))
    }

    fn redact(&self, _answer: &mut Roots, _may: &dyn Authorizer) -> bool {
        false
    }
}

impl From<::ca::Error> for Error {
    fn from(error: ::ca::Error) -> Self {
        Error::failed(error.to_string())
    }
}
