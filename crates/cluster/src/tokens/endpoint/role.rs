//! Endpoints that write and delete roles.

use std::sync::Arc;

use acl::Authorizer;
use serde::{Deserialize, Serialize};
use state::acl::{AclCommand, Role, RoleBatchDelete, RoleBatchSet, admit};
use state::receipt::Recalled;
use state::{Level, State};

use super::{change_acls, fresh_id, permit_acl_change, stored};
use crate::route::endpoint::Endpoint;
use crate::rpc::audit::Object;
use crate::{Error, LocalServer, MethodSpec};

/// Creates or updates a role (`structs.ACLRoleSetRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RoleSet {
    pub role: Role,
}

impl Endpoint for RoleSet {
    const SPEC: MethodSpec = MethodSpec::once("ACL.RoleSet", Level::FIRST)
        .with_later_fields(&[([1, 8, 1], &["Role.NodeIdentities"]), ([1, 17, 0], &["Role.TemplatedPolicies"])])
        .timed("consul.acl.role.upsert");
    type Part = LocalServer;
    type Answer = Role;

    fn object(&self) -> Option<Object> {
        Some(Object::set("role", &self.role.name))
    }

    fn belongs_to_primary(&self, _server: &LocalServer, _may: &dyn Authorizer) -> bool {
        true
    }

    fn recall(&self, state: &State, first: Recalled) -> Result<Role, Error> {
        stored(&first, |id| state.acl_role(id))
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Role, Error> {
        let state = permit_acl_change(server, &**may)?;
        let role = admit::role(&state, self.role, &fresh_id())?;
        let id = role.id.clone();
        let batch = RoleBatchSet { roles: vec![role], ..RoleBatchSet::default() };
        let state = change_acls(server, AclCommand::RoleSet(batch), &id).await?;
        Ok(state.acl_role(&id).map(Arc::unwrap_or_clone).unwrap_or_default())
    }
}

/// Deletes a role; returns its name (`structs.ACLRoleDeleteRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RoleDelete {
    #[serde(rename = "RoleID")]
    pub role_id: String,
}

impl Endpoint for RoleDelete {
    const SPEC: MethodSpec = MethodSpec::once("ACL.RoleDelete", Level::FIRST).timed("consul.acl.role.delete");
    type Part = LocalServer;
    type Answer = String;

    fn object(&self) -> Option<Object> {
        Some(Object::delete("role", &self.role_id))
    }

    fn made(answer: &String) -> Option<Object> {
        (!answer.is_empty()).then(|| Object::delete("role", answer))
    }

    fn belongs_to_primary(&self, _server: &LocalServer, _may: &dyn Authorizer) -> bool {
        true
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<String, Error> {
        let state = permit_acl_change(server, &**may)?;
        admit::deletable_role(&state, &self.role_id)?;
        let name = state.acl_role(&self.role_id).map(|role| role.name.clone()).unwrap_or_default();
        change_acls(server, AclCommand::RoleDelete(RoleBatchDelete { role_ids: vec![self.role_id] }), &name).await?;
        Ok(name)
    }
}
