//! `/v1/acl/templated-policies`: the built-in policy templates, and the policies that they produce.

use std::collections::BTreeMap;

use acl::{Need, Resource};
use serde::Serialize;
use state::acl::{TEMPLATES, Template, TemplatedPolicy, Variables, admit, template};

use crate::Api;
use crate::http::{Caller, Failure, Reply, Request, decode};

const NEED: Need<'static> = Need::read(Resource::Acl);

/// `api.ACLTemplatedPolicyResponse`
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TemplateResponse {
    template_name: &'static str,
    schema: &'static str,
    template: &'static str,
    description: &'static str,
}

fn shown(template: &Template) -> TemplateResponse {
    let Template { name, schema, rules, description, .. } = *template;
    TemplateResponse { template_name: name, schema, template: rules, description }
}

pub(super) async fn list(_api: &Api, _req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    caller.may.require(NEED)?;
    let all: BTreeMap<&str, TemplateResponse> =
        TEMPLATES.iter().map(|template| (template.name, shown(template))).collect();
    Ok(Reply::json(&all))
}

pub(super) async fn read(_api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let name = req.rest("/v1/acl/templated-policy/name/");
    if name.is_empty() {
        return Err(Failure::bad_request("Missing templated policy Name"));
    }
    caller.may.require(NEED)?;
    let found = template(name);
    let found = found.ok_or_else(|| Failure::bad_request(format!("Invalid templated policy Name: {name}")))?;
    Ok(Reply::json(&shown(found)))
}

pub(super) async fn preview(_api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let name = req.rest("/v1/acl/templated-policy/preview/").to_owned();
    if name.is_empty() {
        return Err(Failure::bad_request("Missing templated policy Name"));
    }
    caller.may.require(NEED)?;
    let quoted = go::quote(&name);
    let Some(found) = template(&name) else {
        return Err(Failure::bad_request(format!("templated policy {quoted} does not exist")));
    };
    let body = decode::whole(req).await?;
    let variables: Variables = decode::lenient(&body)
        .map_err(|error| Failure::bad_request(format!("Failed to decode request body: {error}")))?;
    let policy = TemplatedPolicy {
        template_id: found.id.to_owned(),
        template_name: name,
        template_variables: Some(variables),
        ..TemplatedPolicy::default()
    };
    admit::templated_policy(&policy, found)
        .map_err(|error| Failure::bad_request(format!("validation error for templated policy: {quoted}: {error}")))?;
    let rendered = policy.policy().ok_or_else(|| Failure::internal("Failed to generate synthetic policy"))?;
    Ok(Reply::json(&rendered))
}
