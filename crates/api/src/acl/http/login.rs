//! ACL bootstrap, login and logout.

use std::sync::Arc;

use acl::{Authorizer, ForwardedToken, Secret};
use cluster::tokens::endpoint::{BootstrapTokens, Login, LoginParams, Logout, OidcBegin, OidcLogin, OidcMethods};
use http::StatusCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use state::acl::Token;

use crate::Api;
use crate::http::{Caller, Failure, Reply, Request, decode};

/// The bootstrap token, with its secret repeated in `ID` for legacy clients.
#[derive(Serialize)]
struct Bootstrapped {
    #[serde(rename = "ID", with = "acl::secret::exposed")]
    id: Secret,
    #[serde(flatten)]
    token: Token,
}

#[derive(Default, Deserialize)]
#[serde(default, rename = "BootstrapRequest", rename_all = "PascalCase")]
struct Bootstrap {
    #[serde(with = "acl::secret::exposed")]
    bootstrap_secret: Secret,
}

pub(super) async fn bootstrap(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let body = decode::whole(req).await?;
    let asked: Bootstrap = if body.is_empty() {
        Bootstrap::default()
    } else {
        decode::strict(&body).map_err(|error| Failure::bad_request(format!("Request decoding failed: {error}")))?
    };
    let request = BootstrapTokens { bootstrap_secret: asked.bootstrap_secret };
    let token = caller.cluster(api).run(&request, &caller.may).await?;
    Ok(Reply::json(&Bootstrapped { id: token.secret_id.clone(), token }))
}

pub(super) async fn login(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let params: LoginParams = params(req).await?;
    Ok(Reply::json(&caller.cluster(api).run(&Login { auth: Some(params) }, &without_token()).await?))
}

pub(super) async fn oidc_url(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let url = caller.cluster(api).run(&params::<OidcBegin>(req).await?, &without_token()).await?;
    Ok(Reply::json(&serde_json::json!({ "AuthURL": url })))
}

pub(super) async fn oidc_callback(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    Ok(Reply::json(&caller.cluster(api).run(&params::<OidcLogin>(req).await?, &without_token()).await?))
}

pub(super) async fn oidc_methods(api: &Api, caller: &Caller) -> Result<Reply, Failure> {
    Ok(Reply::json(&caller.cluster(api).run(&OidcMethods {}, &without_token()).await?))
}

async fn params<T: DeserializeOwned>(req: &mut Request) -> Result<T, Failure> {
    let body = decode::whole(req).await?;
    decode::strict(&body).map_err(|error| Failure::bad_request(format!("Failed to decode request body: {error}")))
}

/// Compat: a token in a login request is ignored.
fn without_token() -> Arc<dyn Authorizer> {
    Arc::new(ForwardedToken::refusing(Secret::default()))
}

pub(super) async fn logout(api: &Api, caller: &Caller) -> Result<Reply, Failure> {
    if caller.may.secret().is_none_or(Secret::is_empty) {
        return Err(Failure::new(StatusCode::UNAUTHORIZED, "Supplied token does not exist"));
    }
    caller.cluster(api).run(&Logout {}, &caller.may).await.map_err(|error| match error {
        cluster::Error::Refused(state::Error::NotFound(text)) => Failure::new(StatusCode::FORBIDDEN, text),
        error => error.into(),
    })?;
    Ok(Reply::json(&true))
}
