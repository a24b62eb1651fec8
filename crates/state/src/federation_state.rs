//! The mesh gateways of each datacenter, for WAN federation through gateways.
//!
//! Each leader reports its gateways to the primary datacenter, and copies the whole table from there. So a gateway knows
//! the others before it can reach their servers.

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use wire::time::GoTime;

use crate::catalog::{CheckServiceNode, fold};
use crate::health::HealthFilter;
use crate::{Apply, Error, Folded, Found, Index, Outcome, Query, ReadSet, State, Topic};

const INDEX: &str = "federation-states";
/// The metadata of a mesh gateway that forwards the traffic of servers.
pub const EXPOSES_SERVERS: &str = "consul-wan-federation";
const UPSERT: &str = "upsert";
const DELETE: &str = "delete";

/// `structs.FederationState`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FederationState {
    pub datacenter: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mesh_gateways: Vec<CheckServiceNode>,
    pub updated_at: GoTime,
    /// `ModifyIndex` in the primary datacenter.
    pub primary_modify_index: Index,
    pub create_index: Index,
    pub modify_index: Index,
}

/// Log message and snapshot record type 30.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FederationStateRequest {
    /// `upsert` or `delete`.
    pub op: String,
    pub state: Arc<FederationState>,
}

impl FederationStateRequest {
    #[must_use]
    pub fn upsert(state: Arc<FederationState>) -> Self {
        FederationStateRequest { op: UPSERT.to_owned(), state }
    }

    #[must_use]
    pub fn delete(datacenter: &str) -> Self {
        let state = FederationState { datacenter: datacenter.to_owned(), ..FederationState::default() };
        FederationStateRequest { op: DELETE.to_owned(), state: Arc::new(state) }
    }

    pub(crate) fn authorize(may: &dyn Authorizer) -> Result<(), Error> {
        Ok(may.require(Need::write(Resource::Operator))?)
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.state.datacenter.is_empty() {
            return Err(Error::failed("invalid request: missing federation state datacenter"));
        }
        if !matches!(&*self.op, UPSERT | DELETE) {
            return Err(Error::failed(format!("Invalid federation state operation: {}", self.op)));
        }
        Ok(())
    }
}

/// By the folded name of the datacenter.
pub(crate) type Table = OrdMap<Folded, Arc<FederationState>>;

pub(crate) fn restore(state: &mut State, stored: Arc<FederationState>) {
    state.indexes.raise(INDEX, stored.modify_index);
    state.federation_state.insert(fold(&stored.datacenter), stored);
}

/// Returns [`Outcome::Done`].
pub(crate) fn apply(state: &mut State, apply: &mut Apply, request: FederationStateRequest) -> Outcome {
    if let Err(error) = request.check() {
        return Outcome::Failed(error);
    }
    let stored = state.federation_state.remove(&fold(&request.state.datacenter));
    if request.op == UPSERT {
        let mut new = Arc::unwrap_or_clone(request.state);
        (new.create_index, new.modify_index) = (stored.map_or(apply.index, |stored| stored.create_index), apply.index);
        if new.primary_modify_index.is_zero() {
            new.primary_modify_index = apply.index;
        }
        restore(state, Arc::new(new));
    } else if stored.is_none() {
        return Outcome::Done;
    }
    state.indexes.raise(INDEX, apply.index);
    apply.touch(Topic::FederationStates);
    Outcome::Done
}

/// The addresses of the healthy gateways that forward the traffic of servers.
#[must_use]
pub fn server_gateways(gateways: &[CheckServiceNode], over_wan: bool) -> Vec<String> {
    let is_usable = |gateway: &&CheckServiceNode| {
        let exposes = gateway.service.meta.as_ref().and_then(|meta| meta.get(EXPOSES_SERVERS));
        exposes.is_some_and(|value| value == "1") && gateway.passes(HealthFilter::NotCritical, &[])
    };
    gateways.iter().filter(is_usable).map(|gateway| gateway.socket_address(over_wan)).collect()
}

impl State {
    pub fn federation_states<'a>(
        &'a self,
        seen: &mut ReadSet,
    ) -> impl Iterator<Item = &'a Arc<FederationState>> + use<'a> {
        seen.note(Topic::FederationStates);
        self.federation_state.values()
    }

    pub fn federation_state(&self, datacenter: &str, seen: &mut ReadSet) -> Option<&Arc<FederationState>> {
        seen.note(Topic::FederationStates);
        self.federation_state.get(&fold(datacenter))
    }

    /// The commands that make this table a copy of the primary datacenter's.
    #[must_use]
    pub fn federation_state_changes(&self, primary: &[Arc<FederationState>]) -> Vec<FederationStateRequest> {
        let mut own = self.federation_state.clone();
        let mut changes = Vec::new();
        for wanted in primary {
            let is_same = |own: Arc<FederationState>| {
                own.primary_modify_index == wanted.modify_index && own.updated_at == wanted.updated_at
            };
            if !own.remove(&fold(&wanted.datacenter)).is_some_and(is_same) {
                let copy =
                    FederationState { primary_modify_index: wanted.modify_index, ..FederationState::clone(wanted) };
                changes.push(FederationStateRequest::upsert(Arc::new(copy)));
            }
        }
        changes.extend(own.values().map(|gone| FederationStateRequest::delete(&gone.datacenter)));
        changes
    }
}

/// `structs.FederationStateQuery`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FederationStateGet {
    /// The datacenter whose state is read. Consul's servers route by the next field instead.
    pub datacenter: String,
    pub target_datacenter: String,
}

impl Query for FederationStateGet {
    const METHOD: &'static str = "FederationState.Get";
    type Answer = Option<Arc<FederationState>>;

    fn authorize(&self, _state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        Ok(may.require(Need::read(Resource::Operator))?)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        Ok(Found::new(state.indexes.get(INDEX), state.federation_state(&self.datacenter, seen).cloned()))
    }

    fn redact(&self, _answer: &mut Self::Answer, _may: &dyn Authorizer) -> bool {
        false
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FederationStateList {}

impl Query for FederationStateList {
    const METHOD: &'static str = "FederationState.List";
    type Answer = Vec<Arc<FederationState>>;

    fn authorize(&self, _state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        Ok(may.require(Need::read(Resource::Operator))?)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        Ok(Found::new(state.indexes.get(INDEX), state.federation_states(seen).cloned().collect()))
    }

    fn redact(&self, _answer: &mut Self::Answer, _may: &dyn Authorizer) -> bool {
        false
    }
}

/// The gateways by datacenter.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FederatedGateways {}

impl Query for FederatedGateways {
    const METHOD: &'static str = "FederationState.ListMeshGateways";
    type Answer = BTreeMap<String, Vec<CheckServiceNode>>;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        let all = state.federation_states(seen).filter(|one| !one.mesh_gateways.is_empty());
        Ok(Found::new(
            state.indexes.get(INDEX),
            all.map(|one| (one.datacenter.clone(), one.mesh_gateways.clone())).collect(),
        ))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        let count = |answer: &Self::Answer| answer.values().map(Vec::len).sum::<usize>();
        let before = count(answer);
        answer.retain(|_, gateways| {
            crate::health::redact_instances(gateways, may);
            !gateways.is_empty()
        });
        count(answer) != before
    }
}
