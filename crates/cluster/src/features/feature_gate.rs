//! Sets feature gates, and carries their state over RPC.

use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};
use state::feature_gate::{FeatureGate, FeatureGateGet, FeatureGateUpdate, FeatureGates};
use state::{Command, Index, Level, Outcome, Query, ReadSet, State};
use wire::msgpack;

use crate::route::endpoint::Endpoint;
use crate::rpc::audit::Object;
use crate::rpc::{Fields, RpcQuery};
use crate::{Error, LocalServer, MethodSpec};

/// How often a change is proposed while other changes come first.
const ATTEMPTS_MAX: usize = 32;

/// `structs.FeatureGateSetRequest`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FeatureGateSet {
    pub name: String,
    pub enabled: bool,
    /// Zero for no check-and-set.
    pub expected_policy_index: Index,
}

/// `structs.FeatureGateSetResponse`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FeatureGateChange {
    pub applied: bool,
    pub feature: FeatureGate,
}

impl Endpoint for FeatureGateSet {
    const SPEC: MethodSpec = MethodSpec::write("Operator.FeatureGateSet", Level::MESH).since_consul([2, 1, 0]).exempt();
    type Part = LocalServer;
    type Answer = FeatureGateChange;

    fn object(&self) -> Option<Object> {
        Some(Object::set("feature", &self.name))
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<FeatureGateChange, Error> {
        may.require(Need::write(Resource::Operator)).map_err(state::Error::from)?;
        if self.name.is_empty() {
            return Err(state::Error::invalid("Missing feature gate name").into());
        }
        for _ in 0..ATTEMPTS_MAX {
            let state = server.state();
            let feature = self.gate(&state)?;
            if !self.expected_policy_index.is_zero() && self.expected_policy_index != feature.policy_index {
                return Ok(FeatureGateChange { applied: false, feature });
            }
            let update = FeatureGateUpdate::new(&state, "operator", [(self.name.clone(), self.enabled)]);
            if server.write(Command::FeatureGate(update), &**may).await? == Outcome::Decided(true) {
                if self.enabled {
                    tracing::warn!(
                        gate = self.name,
                        "this feature is not supported yet; only Consul agents act on its gate"
                    );
                }
                return Ok(FeatureGateChange { applied: true, feature: self.gate(&server.state())? });
            }
        }
        Err(Error::Busy)
    }
}

impl FeatureGateSet {
    fn gate(&self, state: &State) -> Result<FeatureGate, Error> {
        let query = FeatureGateGet { name: self.name.clone(), ..FeatureGateGet::default() };
        query.run(state, &mut ReadSet::default())?.answer.features.pop().ok_or(Error::GatesUninitialized)
    }
}

impl RpcQuery for FeatureGateGet {
    fn pack(&self, answer: FeatureGates) -> Result<Fields, msgpack::Error> {
        Fields::all(&answer)
    }

    fn unpack(&self, fields: &Fields) -> Result<FeatureGates, msgpack::Error> {
        fields.read()
    }
}
