//! The commands of the certificate authority.
//!
//! Our leaders write only `replace`. The other operations are Consul's, and occur in its log.

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use super::{Authority, Config, KEYS_INDEX, ProviderState, ROOTS_INDEX, Root};
use crate::{Apply, Error, Index, Outcome, Rule, State, Topic};

const REPLACE: &str = "replace";
/// Consul keeps its last serial number in the index table. Our serial numbers are random.
const SERIAL: &str = "connect-ca-builtin-serial";

/// A command about the authority.
#[derive(Debug, Clone, PartialEq)]
pub enum CaCommand {
    Change(Box<CaRequest>),
    /// A leaf was signed. This changes nothing, but gives the leaf a higher index than all earlier ones.
    Leaf(LeafRequest),
}

/// Log message type 13 (`structs.CARequest`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CaRequest {
    pub op: String,
    /// The index that the change is based on.
    pub index: Index,
    pub roots: Vec<Root>,
    pub config: Option<Config>,
    pub provider_state: Option<ProviderState>,
}

/// Log message type 21.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeafRequest {}

impl CaCommand {
    /// Replaces the authority if [`State::ca_index`] is still `index`. `next` has at most one key.
    #[must_use]
    pub fn replace(index: Index, next: Authority) -> Self {
        let (roots, provider_state) = (next.roots.into_values().collect(), next.keys.into_values().next());
        CaCommand::Change(Box::new(CaRequest {
            op: REPLACE.to_owned(),
            index,
            roots,
            config: next.config,
            provider_state,
        }))
    }

    pub(crate) fn authorize(&self, may: &dyn Authorizer) -> Result<(), Error> {
        Ok(may.require(Need::write(Resource::Operator))?)
    }
}

impl CaRequest {
    /// Consul's operations with the same effect, except that old keys stay.
    pub(crate) fn for_consul(&self, state: &State) -> Result<Vec<CaRequest>, Error> {
        let (stored, next) = (state.ca(), changed(state, self.clone())?);
        let new_keys = next.keys.into_iter().filter(|(id, key)| stored.keys.get(id) != Some(key));
        let set_key =
            |(_, key)| CaRequest { op: "set-provider-state".into(), provider_state: Some(key), ..Self::default() };
        let mut requests: Vec<CaRequest> = new_keys.map(set_key).collect();
        if (&next.roots, &next.config) != (&stored.roots, &stored.config) {
            let modify_index = stored.config.as_ref().map(|config| config.modify_index).unwrap_or_default();
            requests.push(CaRequest {
                op: "set-roots-config".into(),
                index: state.indexes.get(ROOTS_INDEX),
                roots: next.roots.into_values().collect(),
                config: next.config.map(|config| Config { modify_index, ..config }),
                provider_state: None,
            });
        }
        Ok(requests)
    }
}

/// Answers [`Outcome::Done`].
pub(crate) fn apply(state: &mut State, apply: &mut Apply, command: CaCommand) -> Outcome {
    match command {
        CaCommand::Leaf(_) => {}
        CaCommand::Change(request) if request.op == "increment-provider-serial" => {
            let last = state.indexes.get(if state.indexes.contains(SERIAL) { SERIAL } else { KEYS_INDEX });
            state.indexes.raise(SERIAL, Index(last.0.saturating_add(1)));
        }
        CaCommand::Change(request) => match changed(state, *request) {
            Ok(next) => store(state, apply, next),
            Err(error) => return Outcome::Failed(error),
        },
    }
    Outcome::Done
}

/// The authority after a request, without new indexes.
fn changed(state: &State, request: CaRequest) -> Result<Authority, Error> {
    let CaRequest { op, index, roots, config, provider_state } = request;
    let mut next = Authority::clone(&state.ca);
    let keys = provider_state.map(|key| (key.id.clone(), key));
    let expect = |expected: Index, found: Index| {
        if expected == found { Ok(()) } else { Err(Error::failed("could not atomically update roots and config")) }
    };
    match (op.as_str(), config, keys) {
        (REPLACE, config @ Some(_), keys) => {
            expect(index, state.ca_index())?;
            next = Authority { config, roots: by_id(roots)?, keys: keys.into_iter().collect() };
        }
        ("set-roots" | "set-roots-config", config, _) => {
            expect(index, state.indexes.get(ROOTS_INDEX))?;
            (next.roots, next.config) = (by_id(roots)?, config.or(next.config));
            // Consul moves the index even if the roots are the same, and its next request expects that.
            next.roots.values_mut().for_each(|root| root.modify_index = Index(0));
        }
        ("set-config", Some(config), _) => {
            if let Some(stored) = next.config.as_ref().filter(|_| !config.modify_index.is_zero()) {
                expect(config.modify_index, stored.modify_index)?;
            }
            next.config = Some(config);
        }
        ("set-provider-state", _, Some((id, key))) => {
            next.keys.insert(id, ProviderState { modify_index: Index(0), ..key });
        }
        ("delete-provider-state", _, Some((id, _))) => drop(next.keys.remove(&id)),
        _ => return Err(Error::failed(format!("Invalid CA operation '{op}'"))),
    }
    if let ("set-config" | "set-roots-config", Some(config)) = (op.as_str(), &mut next.config) {
        // The same holds for the index of the configuration.
        config.modify_index = Index(0);
        if let Some(stored) = state.ca.config.as_ref().filter(|_| config.cluster_id.is_empty()) {
            config.cluster_id.clone_from(&stored.cluster_id);
        }
    }
    Ok(next)
}

fn by_id(roots: Vec<Root>) -> Result<BTreeMap<String, Root>, Error> {
    let roots: BTreeMap<_, _> = roots.into_iter().map(|root| (root.id.clone(), root)).collect();
    if roots.values().filter(|root| root.active).count() != 1 {
        return Err(Error::failed("there must be exactly one active CA"));
    }
    Ok(roots)
}

/// Stores the authority, with new indexes for the parts that differ.
fn store(state: &mut State, apply: &mut Apply, mut next: Authority) {
    let (old, index) = (Arc::clone(&state.ca), apply.index);
    if next.roots != old.roots {
        for (id, root) in &mut next.roots {
            (root.create_index, root.modify_index) = (old.roots.get(id).map_or(index, |old| old.create_index), index);
        }
        state.indexes.raise(ROOTS_INDEX, index);
        apply.touch(Topic::Ca);
    }
    if next.keys != old.keys {
        for (id, key) in
            next.keys.iter_mut().filter(|(_, key)| key.modify_index.is_zero() || state.follows(Rule::CaHasOneKey))
        {
            (key.create_index, key.modify_index) = (old.keys.get(id).map_or(index, |old| old.create_index), index);
        }
        state.indexes.raise(KEYS_INDEX, index);
    }
    if next.config != old.config
        && let Some(config) = &mut next.config
    {
        (config.create_index, config.modify_index) = (old.config.as_ref().map_or(index, |old| old.create_index), index);
        apply.touch(Topic::Ca);
    }
    state.ca = Arc::new(next);
}
