//! Routes that check and explain a token's permissions.

use std::sync::Arc;

use acl::{DefaultPolicy, Grants, Named, Need, Resource, Rules};
use cluster::features::replication::ReplicationStatus;
use cluster::tokens::endpoint::{AuthorizationRequest, Authorize, Explain, Explained};
use http::Method;

use crate::Api;
use crate::http::{Caller, Decides, Failure, Reply, Request, decode, read_options};

/// Maximum number of authorization checks per request.
const REQUESTS_MAX: usize = 64;
/// Anybody may try rules up to this size. Larger ones need `acl:read`.
const OPEN_RULES_BYTES_MAX: usize = 64 << 10;

pub(super) async fn authorize(_api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let body = decode::whole(req).await?;
    let requests: Option<Vec<AuthorizationRequest>> = decode::lenient(&body)
        .map_err(|error| Failure::bad_request(format!("Failed to decode request body: {error}")))?;
    let requests = requests.unwrap_or_default();
    if requests.len() > REQUESTS_MAX {
        let text = format!("Refusing to process more than {REQUESTS_MAX} authorizations at once");
        return Err(Failure::bad_request(text));
    }
    let request = Authorize { requests };
    let answers = match &caller.elsewhere {
        Some(there) => there.run(&request, &caller.may).await?,
        None => request.decide(&*caller.may)?,
    };
    Ok(Reply::json(&answers))
}

/// `GET /v1/acl/explain?resource=&segment=&access=&accessor=`: a Curule extension. With `PUT`, the body holds the rules
/// of a policy, and the response is for a token that has only this policy. This allows testing rules before they are
/// saved.
pub(super) async fn explain(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let param = |name: &str| req.param(name).unwrap_or("").to_owned();
    let wanted =
        AuthorizationRequest { resource: param("resource"), segment: param("segment"), access: param("access") };
    if req.method == Method::PUT {
        let body = decode::whole(req).await?;
        if body.len() > OPEN_RULES_BYTES_MAX {
            api.resolve(&caller.token, Decides::Here).await?.may.require(Need::read(Resource::Acl))?;
        }
        return Ok(Reply::json(&try_rules(wanted, &body, api.settings.default_policy)?));
    }
    let request = Explain { accessor_id: param("accessor"), wanted };
    let explained = caller.cluster(api).run(&request, &caller.may).await?;
    Ok(Reply::json(&explained))
}

fn try_rules(wanted: AuthorizationRequest, text: &[u8], default: &str) -> Result<Explained, Failure> {
    let text = std::str::from_utf8(text).map_err(|_| Failure::bad_request("The rules are not UTF-8"))?;
    let rules = Rules::parse(text).map_err(|error| Failure::bad_request(error.to_string()))?;
    let default = if default == "allow" { DefaultPolicy::Allow } else { DefaultPolicy::Deny };
    let grants = Grants::compile(&[Named { name: "the given rules".into(), rules: Arc::new(rules) }], default);
    let need = Need::parse(&wanted.resource, &wanted.segment, &wanted.access).map_err(Failure::bad_request)?;
    let explanation = grants.explain(need);
    Ok(Explained::new(wanted, explanation, String::new()))
}

pub(super) async fn replication(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    read_options(api, req)?;
    Ok(Reply::json(&caller.cluster(api).run(&ReplicationStatus {}, &caller.may).await?))
}
