//! The legacy ACL API of Consul 1.1, which identifies tokens by their secrets, and translation of legacy rules.

use std::sync::Arc;

use acl::{Denied, Need, Resource, Secret};
use cluster::tokens::endpoint::LegacyApply;
use http::StatusCode;
use http::header::HeaderName;
use serde::{Deserialize, Serialize};
use server::{ReadMode, ReadOptions, wall_clock};
use state::acl::{CLIENT, DELETE, LegacyToken, SET, Token, TokenAnswer, TokenBatchRead, TokenList, TokenRead};

use super::run;
use crate::Api;
use crate::http::{Caller, Failure, Rendered, Reply, Request, decode, failed, read_options, serve_query};

#[derive(Serialize)]
struct Created {
    #[serde(rename = "ID")]
    id: String,
}

/// `structs.ACL` as a request body: the type is optional.
#[derive(Deserialize)]
#[serde(default, rename = "ACL", rename_all = "PascalCase")]
struct LegacyTokenBody {
    #[serde(rename = "ID", with = "acl::secret::exposed")]
    id: Secret,
    name: String,
    r#type: String,
    rules: String,
}

impl Default for LegacyTokenBody {
    fn default() -> Self {
        let (name, rules) = (String::new(), String::new());
        LegacyTokenBody { id: Secret::default(), name, r#type: CLIENT.to_owned(), rules }
    }
}

pub(super) async fn set(api: &Api, req: &mut Request, caller: &Caller, update: bool) -> Result<Reply, Failure> {
    let body = decode::whole(req).await?;
    let sent: LegacyTokenBody = if body.is_empty() {
        LegacyTokenBody::default()
    } else {
        decode::lenient(&body).map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))?
    };
    if update && sent.id.is_empty() {
        return Err(Failure::bad_request("ACL ID must be set"));
    }
    let LegacyTokenBody { id, name, r#type, rules } = sent;
    store(api, caller, LegacyToken { id, name, r#type, rules, ..LegacyToken::default() }).await
}

async fn store(api: &Api, caller: &Caller, token: LegacyToken) -> Result<Reply, Failure> {
    let id = run(api, caller, &LegacyApply { op: SET.to_owned(), acl: token }).await?;
    Ok(Reply::json(&Created { id }))
}

fn secret_of(req: &Request, prefix: &str) -> Result<String, Failure> {
    match req.rest(prefix) {
        "" => Err(Failure::bad_request("Missing ACL")),
        id => Ok(id.to_owned()),
    }
}

pub(super) async fn destroy(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let id = Secret::new(secret_of(req, "/v1/acl/destroy/")?);
    let acl = LegacyToken { id, ..LegacyToken::default() };
    run(api, caller, &LegacyApply { op: DELETE.to_owned(), acl }).await?;
    Ok(Reply::json(&true))
}

fn by_secret(token_id: String) -> TokenRead {
    TokenRead { token_id, token_id_type: "secret".to_owned(), expanded: false }
}

fn as_legacy(answer: &TokenAnswer) -> Option<LegacyToken> {
    answer.token.as_ref().filter(|token| !token.is_expired(wall_clock()))?.as_legacy()
}

/// Knowing a token's secret is enough to read the token.
pub(super) async fn info(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let query = by_secret(secret_of(req, "/v1/acl/info/")?);
    serve_query(api, req, caller, &options, &query, None, |answer| {
        Ok(Rendered::json(&as_legacy(&answer).into_iter().collect::<Vec<_>>()))
    })
    .await
}

pub(super) async fn clone(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let query = by_secret(secret_of(req, "/v1/acl/clone/")?);
    let options = ReadOptions { mode: ReadMode::Default, ..ReadOptions::default() };
    let found = caller.cluster(api).read(&query, &options, &caller.may).await?;
    let index = found.meta.index.0.to_string();
    // Compat: the error does not reveal whether the token exists.
    let Some(token) = as_legacy(&found.answer) else {
        return Err(Failure::from(Denied::because("")).with_header(INDEX, &index));
    };
    let copy = LegacyToken { id: Secret::default(), ..token };
    Ok(store(api, caller, copy).await?.with_header(INDEX, &index))
}

const INDEX: HeaderName = HeaderName::from_static("x-consul-index");

pub(super) async fn list(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let mut options = read_options(api, req)?;
    let query = TokenList { include_global: true, ..TokenList::default() };
    let render = |tokens: Vec<Arc<Token>>| {
        // Legacy ids are secrets, so listing needs `acl:write`. Without it, a remote server hides them.
        if tokens.iter().any(|token| token.secret_id.is_placeholder()) {
            return Err(Failure::from(Denied::because("")));
        }
        let now = wall_clock();
        let legacy = tokens.iter().filter(|token| !token.is_expired(now)).filter_map(|token| token.as_legacy());
        Ok(Rendered::json(&legacy.collect::<Vec<_>>()))
    };
    if caller.cluster(api).answering_server().is_some() {
        caller.may.require(Need::write(Resource::Acl)).map_err(|denied| failed(req, denied.into()))?;
    }
    // The listing of another server has no types and rules, and before Consul 1.11 no secrets.
    let listed = caller.cluster(api).read(&query, &options.read, &caller.may).await?;
    let accessor_ids =
        listed.answer.iter().map(|token| token.accessor_id.clone()).filter(|id| !id.is_empty()).collect();
    options.read.min_index = state::Index(0);
    let reply = serve_query(api, req, caller, &options, &TokenBatchRead { accessor_ids }, None, render).await?;
    // A token may have been added since the listing.
    Ok(reply.with_header(INDEX, &listed.meta.index.0.to_string()))
}

pub(super) async fn translate(_api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    caller.may.require(Need::read(Resource::Acl))?;
    let body = decode::whole(req).await?;
    let text = acl::rules::translate(&String::from_utf8_lossy(&body));
    Ok(Reply::text(text.map_err(|error| Failure::bad_request(error.to_string()))?))
}

pub(super) async fn translate_token(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let token_id = req.rest("/v1/acl/rules/translate/").to_owned();
    if token_id.is_empty() {
        return Err(Failure::bad_request("Missing token ID"));
    }
    let mut options = read_options(api, req)?;
    options.read.min_index = state::Index(0);
    let query = TokenRead { token_id, token_id_type: "accessor".to_owned(), expanded: false };
    serve_query(api, req, caller, &options, &query, None, |TokenAnswer { token, .. }| {
        let Some(token) = token else { return Err(Failure::new(StatusCode::FORBIDDEN, "ACL not found")) };
        if token.rules.is_empty() {
            return Err(Failure::internal("The specified token does not have any rules set"));
        }
        let text = acl::rules::translate(&token.rules);
        let text = text.map_err(|error| Failure::internal(format!("Failed to parse legacy rules: {error}")))?;
        Ok(Rendered::Reply(Box::new(Reply::text(text))))
    })
    .await
}
