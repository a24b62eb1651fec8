//! The two requests of an OIDC login, and the list of methods that a login page offers.

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::{AllowAll, Authorizer, Secret};
use serde::{Deserialize, Serialize};
use server::wall_clock;
use state::acl::{AuthMethod, OIDC_KEY, Token};
use state::receipt::Recalled;
use state::system_metadata::SystemMetadataRequest;
use state::{Command, Level, ReadSet, State};

use super::login::{grant, method_named};
use super::{AuthMethods, has_global_method, permit_acls, stored};
use crate::route::endpoint::Endpoint;
use crate::rpc::audit::Object;
use crate::tokens::auth_method::{Binding, OIDC};
use crate::{Error, LocalServer, MethodSpec};

/// Anybody can send a code, and it is passed on to the provider.
const CODE_BYTES_MAX: usize = 16 << 10;

fn refused(reason: String) -> Error {
    state::Error::invalid(format!("OIDC login failed: {reason}")).into()
}

/// Fails unless all servers can finish OIDC logins.
pub(super) async fn permit_oidc(server: &LocalServer) -> Result<(), Error> {
    permit_acls(server)?;
    if server.state().migration().is_some() {
        return Err(state::Error::failed("OIDC logins are refused until the migration is finished").into());
    }
    Ok(server.require_level(Level::HISTORY).await?)
}

/// The auth method of this name, and the key of its logins. The first login creates the key.
async fn oidc_method(methods: &AuthMethods, name: &str) -> Result<(Arc<AuthMethod>, Secret), Error> {
    let server = &methods.server;
    permit_oidc(server).await?;
    let method = method_named(server, name)?;
    if method.r#type != OIDC {
        return Err(refused(format!("the auth method {name:?} has the type {:?}", method.r#type)));
    }
    let _alone = methods.names.lock().await;
    if let Some(key) = server.state().system_metadata(OIDC_KEY) {
        return Ok((method, Secret::new(key)));
    }
    let key = wire::base64::encode(&rand::random::<[u8; 32]>());
    server.write(Command::SystemMetadata(SystemMetadataRequest::set(OIDC_KEY, key.clone())), &AllowAll).await?;
    Ok((method, Secret::new(key)))
}

/// Asks for the URL at which the user logs in (`api.ACLOIDCAuthURLParams`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct OidcBegin {
    pub auth_method: String,
    #[serde(rename = "RedirectURI")]
    pub redirect_uri: String,
    /// Only a client that repeats it can finish the login.
    #[serde(with = "acl::secret::exposed")]
    pub client_nonce: Secret,
    pub meta: BTreeMap<String, String>,
}

impl Endpoint for OidcBegin {
    const SPEC: MethodSpec = MethodSpec::read("ACL.OIDCBegin", Level::HISTORY)
        .only_in_curule("an OIDC login")
        .timed("curule.acl.oidc.begin")
        .without_token();
    type Part = Arc<AuthMethods>;
    type Answer = String;

    fn belongs_to_primary(&self, server: &LocalServer, _may: &dyn Authorizer) -> bool {
        has_global_method(server, &self.auth_method)
    }

    async fn run(self, methods: &Arc<AuthMethods>, _may: &Arc<dyn Authorizer>) -> Result<String, Error> {
        let (method, key) = oidc_method(methods, &self.auth_method).await?;
        let binding = Binding { key: key.expose(), method: &method.name, client_nonce: self.client_nonce.expose() };
        let flow = binding
            .begin(self.redirect_uri, self.meta, wall_clock().unix_seconds(), rand::random())
            .map_err(refused)?;
        methods.verifier.begin_oidc(&method, &flow).await.map_err(refused)
    }
}

/// Exchanges what the provider has sent back for a token (`api.ACLOIDCCallbackParams`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct OidcLogin {
    pub auth_method: String,
    pub state: String,
    #[serde(with = "acl::secret::exposed")]
    pub code: Secret,
    #[serde(with = "acl::secret::exposed")]
    pub client_nonce: Secret,
}

impl Endpoint for OidcLogin {
    const SPEC: MethodSpec = MethodSpec::once("ACL.OIDCLogin", Level::HISTORY)
        .only_in_curule("an OIDC login")
        .timed("curule.acl.oidc.login")
        .without_token();
    type Part = Arc<AuthMethods>;
    type Answer = Token;

    fn object(&self) -> Option<Object> {
        Some(Object::new("login", "auth-method", &self.auth_method))
    }

    fn made(answer: &Token) -> Option<Object> {
        Some(Object::of_token(answer))
    }

    fn belongs_to_primary(&self, server: &LocalServer, _may: &dyn Authorizer) -> bool {
        has_global_method(server, &self.auth_method)
    }

    fn recall(&self, state: &State, first: Recalled) -> Result<Token, Error> {
        stored(&first, |id| state.acl_token(id))
    }

    async fn run(self, methods: &Arc<AuthMethods>, _may: &Arc<dyn Authorizer>) -> Result<Token, Error> {
        let server = &methods.server;
        let (method, key) = oidc_method(methods, &self.auth_method).await?;
        if !(1..=CODE_BYTES_MAX).contains(&self.code.expose().len()) {
            return Err(refused(format!("the code must have 1 to {CODE_BYTES_MAX} bytes")));
        }
        let binding = Binding { key: key.expose(), method: &method.name, client_nonce: self.client_nonce.expose() };
        let flow = binding.resume(&self.state, wall_clock().unix_seconds()).map_err(refused)?;
        let (identity, subject) = methods.verifier.finish_oidc(&method, &flow, &self.code).await.map_err(refused)?;
        grant(server, &method, &identity, flow.meta(), subject).await
    }
}

/// Lists the `oidc` methods. It needs no token, because the login dialog shows their names.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct OidcMethods {}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct OfferedMethod {
    pub name: String,
    pub display_name: String,
}

impl Endpoint for OidcMethods {
    const SPEC: MethodSpec = MethodSpec::read("ACL.OIDCMethods", Level::HISTORY)
        .only_in_curule("an OIDC login")
        .on_any_server()
        .without_token();
    type Part = LocalServer;
    type Answer = Vec<OfferedMethod>;

    async fn run(self, server: &LocalServer, _may: &Arc<dyn Authorizer>) -> Result<Vec<OfferedMethod>, Error> {
        permit_acls(server)?;
        let all = state::execute(
            &state::acl::AuthMethodList::default(),
            &server.state(),
            &mut ReadSet::default(),
            &AllowAll,
        )?;
        let methods = all.answer.into_iter().filter(|method| method.r#type == OIDC);
        Ok(methods
            .map(|method| OfferedMethod { name: method.name.clone(), display_name: method.display_name.clone() })
            .collect())
    }
}
