//! Endpoints that write and delete auth methods and binding rules.

use std::sync::Arc;

use acl::Authorizer;
use serde::{Deserialize, Serialize};
use state::acl::admit::{self, Lifetimes};
use state::acl::{
    AclCommand, AuthMethod, AuthMethodBatchDelete, AuthMethodBatchSet, BindingRule, BindingRuleBatchDelete,
    BindingRuleBatchSet, BindingRuleRead,
};
use state::receipt::Recalled;
use state::{Level, ReadSet, State, execute};

use super::oidc::permit_oidc;
use super::{AuthMethods, change_acls, fresh_id, has_global_method, permit_acl_change, stored};
use crate::route::endpoint::Endpoint;
use crate::rpc::audit::Object;
use crate::tokens::auth_method::{OIDC, binding_rule, token_name_format};
use crate::{Error, LocalServer, MethodSpec};

fn missing(what: &str) -> Error {
    state::Error::not_found(format!("{what} does not exist: ACL not found")).into()
}

/// Creates or updates an auth method (`structs.ACLAuthMethodSetRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AuthMethodSet {
    pub auth_method: AuthMethod,
}

impl Endpoint for AuthMethodSet {
    const SPEC: MethodSpec = MethodSpec::once("ACL.AuthMethodSet", Level::FIRST)
        .with_later_fields(&[
            ([1, 8, 0], &["AuthMethod.DisplayName", "AuthMethod.MaxTokenTTL", "AuthMethod.TokenLocality=global"]),
            ([1, 22, 7], &["AuthMethod.TokenNameFormat"]),
        ])
        .timed("consul.acl.authmethod.upsert");
    type Part = Arc<AuthMethods>;
    type Answer = AuthMethod;

    fn object(&self) -> Option<Object> {
        Some(Object::set("auth-method", &self.auth_method.name))
    }

    fn belongs_to_primary(&self, _server: &LocalServer, _may: &dyn Authorizer) -> bool {
        self.auth_method.makes_global_tokens()
    }

    fn recall(&self, state: &State, first: Recalled) -> Result<AuthMethod, Error> {
        stored(&first, |name| state.acl_auth_method(name))
    }

    async fn run(self, methods: &Arc<AuthMethods>, may: &Arc<dyn Authorizer>) -> Result<AuthMethod, Error> {
        let server = &methods.server;
        let state = permit_acl_change(server, &**may)?;
        if !server.keeps_tokens() {
            return Err(state::Error::failed("Token replication is required for auth methods to function").into());
        }
        let mut method = admit::auth_method(&state, self.auth_method, Lifetimes::default(), true)?;
        drop(state);
        if method.r#type == OIDC {
            permit_oidc(server).await?;
        }
        methods.verifier.check(&method).await?;
        // The default format must not make the request need a higher level, or a later version of Consul.
        if (server.state().level() >= Level::MESH && server.stage().is_none()) || !method.token_name_format.is_empty() {
            token_name_format(&mut method)?;
        }
        let name = method.name.clone();
        let _naming = methods.names.lock().await;
        if let Some(primary) = server.remote_primary().filter(|_| has_global_method(server, &name)) {
            let text = format!(
                "the global auth method {name:?} belongs to datacenter {primary:?}: choose another name for a local \
                 one, or change its TokenLocality there"
            );
            return Err(state::Error::failed(text).into());
        }
        let batch = AuthMethodBatchSet { auth_methods: vec![method] };
        let state = change_acls(server, AclCommand::AuthMethodSet(batch), &name).await?;
        Ok(state.acl_auth_method(&name).map(Arc::unwrap_or_clone).unwrap_or_default())
    }
}

/// Deletes an auth method along with its binding rules and tokens (`structs.ACLAuthMethodDeleteRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AuthMethodDelete {
    pub auth_method_name: String,
}

impl Endpoint for AuthMethodDelete {
    const SPEC: MethodSpec =
        MethodSpec::once("ACL.AuthMethodDelete", Level::FIRST).timed("consul.acl.authmethod.delete");
    type Part = LocalServer;
    type Answer = bool;

    fn object(&self) -> Option<Object> {
        Some(Object::delete("auth-method", &self.auth_method_name))
    }

    fn belongs_to_primary(&self, server: &LocalServer, _may: &dyn Authorizer) -> bool {
        has_global_method(server, &self.auth_method_name)
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<bool, Error> {
        let state = permit_acl_change(server, &**may)?;
        state.acl_auth_method(&self.auth_method_name).ok_or_else(|| missing("auth method"))?;
        let auth_method_names = vec![self.auth_method_name];
        change_acls(server, AclCommand::AuthMethodDelete(AuthMethodBatchDelete { auth_method_names }), true).await?;
        Ok(true)
    }
}

/// Creates or updates a binding rule (`structs.ACLBindingRuleSetRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BindingRuleSet {
    pub binding_rule: BindingRule,
}

impl Endpoint for BindingRuleSet {
    const SPEC: MethodSpec = MethodSpec::once("ACL.BindingRuleSet", Level::FIRST)
        .with_later_fields(&[([1, 17, 0], &["BindingRule.BindVars"])])
        .timed("consul.acl.bindingrule.upsert");
    type Part = LocalServer;
    type Answer = BindingRule;

    fn made(answer: &BindingRule) -> Option<Object> {
        Some(Object::set("binding-rule", &answer.id))
    }

    fn belongs_to_primary(&self, server: &LocalServer, _may: &dyn Authorizer) -> bool {
        let known = server.state().acl_binding_rule(&self.binding_rule.id);
        let method = known.map_or_else(|| self.binding_rule.auth_method.clone(), |known| known.auth_method.clone());
        has_global_method(server, &method)
    }

    fn recall(&self, state: &State, first: Recalled) -> Result<BindingRule, Error> {
        stored(&first, |id| state.acl_binding_rule(id))
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<BindingRule, Error> {
        let state = permit_acl_change(server, &**may)?;
        let rule = binding_rule(&state, self.binding_rule, &fresh_id())?;
        let id = rule.id.clone();
        let batch = BindingRuleBatchSet { binding_rules: vec![rule] };
        let state = change_acls(server, AclCommand::BindingRuleSet(batch), &id).await?;
        Ok(state.acl_binding_rule(&id).map(Arc::unwrap_or_clone).unwrap_or_default())
    }
}

/// Deletes a binding rule (`structs.ACLBindingRuleDeleteRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BindingRuleDelete {
    #[serde(rename = "BindingRuleID")]
    pub binding_rule_id: String,
}

impl Endpoint for BindingRuleDelete {
    const SPEC: MethodSpec =
        MethodSpec::once("ACL.BindingRuleDelete", Level::FIRST).timed("consul.acl.bindingrule.delete");
    type Part = LocalServer;
    type Answer = bool;

    fn object(&self) -> Option<Object> {
        Some(Object::delete("binding-rule", &self.binding_rule_id))
    }

    fn belongs_to_primary(&self, server: &LocalServer, _may: &dyn Authorizer) -> bool {
        let known = server.state().acl_binding_rule(&self.binding_rule_id);
        known.is_some_and(|known| has_global_method(server, &known.auth_method))
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<bool, Error> {
        let state = permit_acl_change(server, &**may)?;
        let known = BindingRuleRead { binding_rule_id: self.binding_rule_id.clone() };
        let known = execute(&known, &state, &mut ReadSet::default(), &**may)?.answer;
        known.ok_or_else(|| missing("binding rule"))?;
        let binding_rule_ids = vec![self.binding_rule_id];
        change_acls(server, AclCommand::BindingRuleDelete(BindingRuleBatchDelete { binding_rule_ids }), true).await?;
        Ok(true)
    }
}
