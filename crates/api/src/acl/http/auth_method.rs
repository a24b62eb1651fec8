//! `/v1/acl/auth-method` and `/v1/acl/binding-rule`, with their lists.

use cluster::tokens::auth_method::OIDC_KEYS;
use cluster::tokens::endpoint::{AuthMethodDelete, AuthMethodSet, BindingRuleDelete, BindingRuleSet};
use http::Method;
use state::acl::{AuthMethod, AuthMethodList, AuthMethodRead, BindingRule, BindingRuleList, BindingRuleRead};

use super::{decoded, delete, id_below, one, refuse, run};
use crate::Api;
use crate::http::{Answer, Caller, Failure, Rendered, Reply, Request, read_options, serve_query};

pub(super) async fn list(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    serve_query(api, req, caller, &options, &AuthMethodList {}, None, |methods| {
        Ok(Rendered::json(&methods.iter().map(|method| method.stub()).collect::<Vec<_>>()))
    })
    .await
}

pub(super) fn serve<'a>(api: &'a Api, req: &'a mut Request, caller: &'a Caller) -> Answer<'a> {
    let name = match id_below(req, "/v1/acl/auth-method/", "Missing auth method name") {
        Ok(name) => name,
        Err(failure) => return refuse(failure),
    };
    match req.method {
        Method::PUT => Box::pin(write(api, req, caller, name)),
        Method::DELETE => {
            let request = AuthMethodDelete { auth_method_name: name };
            Box::pin(async move { delete(api, caller, &request, "auth method").await })
        }
        _ => {
            let query = AuthMethodRead { auth_method_name: name };
            Box::pin(async move { one(api, req, caller, &query, "auth method").await })
        }
    }
}

pub(super) async fn write(api: &Api, req: &mut Request, caller: &Caller, name: String) -> Result<Reply, Failure> {
    let mut auth_method: AuthMethod = decoded(req, "AuthMethod").await?;
    if !name.is_empty() {
        if !auth_method.name.is_empty() && auth_method.name != name {
            return Err(Failure::bad_request("AuthMethod Name in URL and payload do not match"));
        }
        auth_method.name = name;
    }
    if let Some(config) = auth_method.config.as_mut().filter(|_| auth_method.r#type == "jwt") {
        config.retain(|key, value| {
            !OIDC_KEYS.contains(&key.as_str()) || !(value.is_null() || *value == "" || *value == false)
        });
    }
    Ok(Reply::json(&run(api, caller, &AuthMethodSet { auth_method }).await?))
}

pub(super) async fn list_rules(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let query = BindingRuleList { auth_method: req.param("authmethod").unwrap_or("").to_owned() };
    serve_query(api, req, caller, &options, &query, None, |rules| Ok(Rendered::json(&rules))).await
}

pub(super) fn serve_rule<'a>(api: &'a Api, req: &'a mut Request, caller: &'a Caller) -> Answer<'a> {
    let id = match id_below(req, "/v1/acl/binding-rule/", "Missing binding rule ID") {
        Ok(id) => id,
        Err(failure) => return refuse(failure),
    };
    match req.method {
        Method::PUT => Box::pin(write_rule(api, req, caller, id)),
        Method::DELETE => {
            let request = BindingRuleDelete { binding_rule_id: id };
            Box::pin(async move { delete(api, caller, &request, "binding rule").await })
        }
        _ => {
            let query = BindingRuleRead { binding_rule_id: id };
            Box::pin(async move { one(api, req, caller, &query, "binding rule").await })
        }
    }
}

pub(super) async fn write_rule(api: &Api, req: &mut Request, caller: &Caller, id: String) -> Result<Reply, Failure> {
    let mut binding_rule: BindingRule = decoded(req, "BindingRule").await?;
    if !binding_rule.id.is_empty() && binding_rule.id != id {
        return Err(Failure::bad_request("BindingRule ID in URL and payload do not match"));
    }
    binding_rule.id = id;
    Ok(Reply::json(&run(api, caller, &BindingRuleSet { binding_rule }).await?))
}
