//! Legacy tokens from Consul 1.3 and earlier (`/v1/acl/create` and related endpoints).

use std::sync::Arc;

use acl::rules::Rules;
use acl::{Authorizer, Denied};
use serde::{Deserialize, Serialize};
use state::Level;
use state::acl::{ANONYMOUS_SECRET, AclCommand, CLIENT, DELETE, LegacyRequest, LegacyToken, MANAGEMENT, SET, Token};

use super::{change_acls, fresh_id, permit_acl_change};
use crate::route::endpoint::Endpoint;
use crate::rpc::audit::Object;
use crate::{Error, LocalServer, MethodSpec};

/// Sets or deletes a legacy token and returns its secret, which is also its id (`structs.ACLRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LegacyApply {
    /// `set` or `delete`.
    #[serde(rename = "Op")]
    pub op: String,
    #[serde(rename = "ACL")]
    pub acl: LegacyToken,
}

impl Endpoint for LegacyApply {
    const SPEC: MethodSpec = MethodSpec::once("ACL.Apply", Level::FIRST);
    type Part = LocalServer;
    type Answer = String;

    fn object(&self) -> Option<Object> {
        // Its ID is its secret.
        Some(Object::new(if self.op == "delete" { "delete" } else { "set" }, "legacy-token", &self.acl.name))
    }

    fn belongs_to_primary(&self, _server: &LocalServer, _may: &dyn Authorizer) -> bool {
        true
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<String, Error> {
        let state = permit_acl_change(server, &**may)?;
        let LegacyApply { op, mut acl } = self;
        if acl.id.is_empty() && op == SET {
            acl.id = acl::Secret::new(fresh_id());
        }
        let known = state.acl_token_by_secret(acl.id.expose());
        admit(&op, &acl, known.as_deref())?;
        let id = acl.id.expose().to_owned();
        let request = LegacyRequest { op, acl, accessor_id: fresh_id(), ..LegacyRequest::default() };
        change_acls(server, AclCommand::Legacy(request), &id).await?;
        Ok(id)
    }
}

/// Validates the request with the same checks, order and messages as Consul.
fn admit(op: &str, token: &LegacyToken, known: Option<&Token>) -> Result<(), state::Error> {
    let refuse = |text: &'static str| Err(state::Error::failed(text));
    if token.id.is_empty() {
        return refuse("Missing ACL ID");
    }
    match op {
        SET if token.id.is_placeholder() => refuse("Invalid ACL ID: it is the placeholder for hidden secrets"),
        SET => {
            if ![CLIENT, MANAGEMENT].contains(&token.r#type.as_str()) {
                return refuse("Invalid ACL Type");
            }
            if known.is_some_and(|known| !known.is_legacy() && !known.is_anonymous()) {
                return refuse("Cannot use legacy endpoint to modify a non-legacy token");
            }
            if ["allow", "deny", "manage"].contains(&token.id.expose()) {
                return Err(Denied::because("Cannot modify root ACL").into());
            }
            let rules = Rules::parse_legacy(&token.rules);
            rules.map(drop).map_err(|error| state::Error::failed(format!("ACL rule compilation failed: {error}")))
        }
        DELETE if token.id.matches(ANONYMOUS_SECRET) => Err(Denied::because("Cannot delete anonymous token").into()),
        DELETE => Ok(()),
        _ => refuse("Invalid ACL Operation"),
    }
}
