//! Endpoints that write and delete policies.

use std::sync::Arc;

use acl::Authorizer;
use serde::{Deserialize, Serialize};
use state::acl::{AclCommand, Policy, PolicyBatchDelete, PolicyBatchSet, admit};
use state::receipt::Recalled;
use state::{Level, State};

use super::{change_acls, fresh_id, permit_acl_change, stored};
use crate::route::endpoint::Endpoint;
use crate::rpc::audit::Object;
use crate::{Error, LocalServer, MethodSpec};

/// Creates or updates a policy (`structs.ACLPolicySetRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PolicySet {
    pub policy: Policy,
}

impl Endpoint for PolicySet {
    const SPEC: MethodSpec = MethodSpec::once("ACL.PolicySet", Level::FIRST).timed("consul.acl.policy.upsert");
    type Part = LocalServer;
    type Answer = Policy;

    fn object(&self) -> Option<Object> {
        Some(Object::set("policy", &self.policy.name))
    }

    fn belongs_to_primary(&self, _server: &LocalServer, _may: &dyn Authorizer) -> bool {
        true
    }

    fn recall(&self, state: &State, first: Recalled) -> Result<Policy, Error> {
        stored(&first, |id| state.acl_policy(id))
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Policy, Error> {
        let state = permit_acl_change(server, &**may)?;
        let policy = admit::policy(&state, self.policy, &fresh_id())?;
        let id = policy.id.clone();
        let state = change_acls(server, AclCommand::PolicySet(PolicyBatchSet { policies: vec![policy] }), &id).await?;
        Ok(state.acl_policy(&id).map(Arc::unwrap_or_clone).unwrap_or_default())
    }
}

/// Deletes a policy; returns its name (`structs.ACLPolicyDeleteRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PolicyDelete {
    #[serde(rename = "PolicyID")]
    pub policy_id: String,
}

impl Endpoint for PolicyDelete {
    const SPEC: MethodSpec = MethodSpec::once("ACL.PolicyDelete", Level::FIRST).timed("consul.acl.policy.delete");
    type Part = LocalServer;
    type Answer = String;

    fn object(&self) -> Option<Object> {
        Some(Object::delete("policy", &self.policy_id))
    }

    fn made(answer: &String) -> Option<Object> {
        (!answer.is_empty()).then(|| Object::delete("policy", answer))
    }

    fn belongs_to_primary(&self, _server: &LocalServer, _may: &dyn Authorizer) -> bool {
        true
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<String, Error> {
        let state = permit_acl_change(server, &**may)?;
        admit::deletable_policy(&state, &self.policy_id)?;
        let name = state.acl_policy(&self.policy_id).map(|policy| policy.name.clone()).unwrap_or_default();
        let policy_ids = vec![self.policy_id];
        change_acls(server, AclCommand::PolicyDelete(PolicyBatchDelete { policy_ids }), &name).await?;
        Ok(name)
    }
}
