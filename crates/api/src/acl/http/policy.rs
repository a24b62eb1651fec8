//! `/v1/acl/policies` and `/v1/acl/policy`.

use cluster::tokens::endpoint::{PolicyDelete, PolicySet};
use http::{HeaderName, Method};
use state::acl::{Policy, PolicyList, PolicyRead};

use super::{decoded, delete, id_below, one, refuse, run};
use crate::Api;
use crate::http::{Answer, Caller, Failure, Rendered, Reply, Request, read_options, serve_query};
use crate::member::policy::warning_for_deletion;

const WARNING: HeaderName = HeaderName::from_static("x-curule-warning");

pub(super) async fn list(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    serve_query(api, req, caller, &options, &PolicyList {}, None, |policies| {
        Ok(Rendered::json(&policies.iter().map(|policy| policy.stub()).collect::<Vec<_>>()))
    })
    .await
}

pub(super) fn serve<'a>(api: &'a Api, req: &'a mut Request, caller: &'a Caller) -> Answer<'a> {
    let id = match id_below(req, "/v1/acl/policy/", "Missing policy ID") {
        Ok(id) => id,
        Err(failure) => return refuse(failure),
    };
    match req.method {
        Method::PUT => Box::pin(write(api, req, caller, id)),
        Method::DELETE => Box::pin(remove(api, caller, id)),
        _ => Box::pin(read(api, req, caller, PolicyRead { policy_id: id, ..PolicyRead::default() })),
    }
}

async fn remove(api: &Api, caller: &Caller, policy_id: String) -> Result<Reply, Failure> {
    let warning = warning_for_deletion(api, caller, &policy_id).await;
    let reply = delete(api, caller, &PolicyDelete { policy_id }, "policy").await?;
    let Some(warning) = warning else { return Ok(reply) };

    tracing::warn!(target: "agent", "a policy was deleted. {warning}");
    Ok(reply.with_header(WARNING, &warning))
}

async fn read(api: &Api, req: &Request, caller: &Caller, query: PolicyRead) -> Result<Reply, Failure> {
    one(api, req, caller, &query, "policy").await
}

pub(super) async fn named(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    // Compat: decoded twice, since a name may hold a slash.
    let name = req.rest("/v1/acl/policy/name/").replace('+', " ");
    let name = percent_encoding::percent_decode_str(&name).decode_utf8_lossy().into_owned();
    if name.is_empty() {
        return Err(Failure::bad_request("Missing policy Name"));
    }
    read(api, req, caller, PolicyRead { policy_name: name, ..PolicyRead::default() }).await
}

pub(super) async fn create(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let policy: Policy = decoded(req, "Policy").await?;
    if !policy.id.is_empty() {
        return Err(Failure::bad_request("Cannot specify the ID when creating a new policy"));
    }
    Ok(Reply::json(&run(api, caller, &PolicySet { policy }).await?))
}

async fn write(api: &Api, req: &mut Request, caller: &Caller, id: String) -> Result<Reply, Failure> {
    let mut policy: Policy = decoded(req, "Policy").await?;
    if !policy.id.is_empty() && policy.id != id {
        return Err(Failure::bad_request("Policy ID in URL and payload do not match"));
    }
    policy.id = id;
    Ok(Reply::json(&run(api, caller, &PolicySet { policy }).await?))
}
