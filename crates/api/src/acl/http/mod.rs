//! `/v1/acl` and the other access control routes.
//!
//! Invariants: with ACLs disabled, every route returns 401 after checking only the method, as in Consul. Both the 1.22
//! API and the 1.1 API that Consul has since removed (`legacy`) are supported.

mod auth_method;
mod legacy;
mod login;
mod policy;
mod question;
mod role;
mod template;
mod token;

use cluster::Features;
use cluster::route::endpoint::Endpoint;
use cluster::rpc::RpcQuery;
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;

use crate::Api;
use crate::http::{
    Answer, Caller, Facts, Failure, Guard, Handler, Rendered, Reply, Request, Route, decode, read_options, serve_query,
};

const GET: &[&str] = &["GET"];
const PUT: &[&str] = &["PUT"];
const POST: &[&str] = &["POST"];
const CRUD: &[&str] = &["GET", "PUT", "DELETE"];

/// The server that executes the request authorizes it.
const EXECUTED: Guard = Guard::Executed;
/// The token only identifies the caller; it needs no permissions.
const BEARER: Guard = Guard::Bearer("the request is about the token itself");
const READER: Guard = Guard::Handler("acl:read");

const WITH_META: Facts = Facts::ACL.with_error_meta();
const NO_TENANCY: Facts = Facts::ACL.ignoring_tenancy();
const OF_PRIMARY: Facts = WITH_META.written_in_primary();
const OF_AGENT: Facts = Facts::AGENT.needing_acls();

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    let routes: [(&'static str, &'static [&'static str], Guard, Facts, Handler); 39] = [
        ("/v1/acl/bootstrap", PUT, BEARER, NO_TENANCY, |api, req, caller| Box::pin(login::bootstrap(api, req, caller))),
        ("/v1/acl/login", POST, BEARER, Facts::ACL, |api, req, caller| Box::pin(login::login(api, req, caller))),
        ("/v1/acl/logout", POST, BEARER, NO_TENANCY, |api, _req, caller| Box::pin(login::logout(api, caller))),
        ("/v1/acl/oidc/auth-url", POST, BEARER, Facts::ACL, |api, req, caller| {
            Box::pin(login::oidc_url(api, req, caller))
        }),
        ("/v1/acl/oidc/callback", POST, BEARER, Facts::ACL, |api, req, caller| {
            Box::pin(login::oidc_callback(api, req, caller))
        }),
        (
            "/v1/internal/ui/oidc-auth-methods",
            GET,
            Guard::Open("a user needs them to log in"),
            Facts::ACL,
            |api, _req, caller| Box::pin(login::oidc_methods(api, caller)),
        ),
        ("/v1/acl/replication", GET, BEARER, NO_TENANCY, |api, req, caller| {
            Box::pin(question::replication(api, req, caller))
        }),
        ("/v1/acl/policies", GET, EXECUTED, WITH_META, |api, req, caller| Box::pin(policy::list(api, req, caller))),
        ("/v1/acl/policy", PUT, EXECUTED, Facts::ACL.written_in_primary(), |api, req, caller| {
            Box::pin(policy::create(api, req, caller))
        }),
        ("/v1/acl/policy/", CRUD, EXECUTED, OF_PRIMARY, policy::serve),
        ("/v1/acl/policy/name/", GET, EXECUTED, OF_PRIMARY, |api, req, caller| {
            Box::pin(policy::named(api, req, caller))
        }),
        ("/v1/acl/roles", GET, EXECUTED, WITH_META, |api, req, caller| Box::pin(role::list(api, req, caller))),
        ("/v1/acl/role", PUT, EXECUTED, OF_PRIMARY, |api, req, caller| {
            Box::pin(role::write(api, req, caller, String::new()))
        }),
        ("/v1/acl/role/", CRUD, EXECUTED, OF_PRIMARY, role::serve),
        ("/v1/acl/role/name/", GET, EXECUTED, OF_PRIMARY, |api, req, caller| Box::pin(role::named(api, req, caller))),
        ("/v1/acl/binding-rules", GET, EXECUTED, WITH_META, |api, req, caller| {
            Box::pin(auth_method::list_rules(api, req, caller))
        }),
        ("/v1/acl/binding-rule", PUT, EXECUTED, WITH_META, |api, req, caller| {
            Box::pin(auth_method::write_rule(api, req, caller, String::new()))
        }),
        ("/v1/acl/binding-rule/", CRUD, EXECUTED, WITH_META, auth_method::serve_rule),
        ("/v1/acl/auth-methods", GET, EXECUTED, WITH_META, |api, req, caller| {
            Box::pin(auth_method::list(api, req, caller))
        }),
        ("/v1/acl/auth-method", PUT, EXECUTED, WITH_META, |api, req, caller| {
            Box::pin(auth_method::write(api, req, caller, String::new()))
        }),
        ("/v1/acl/auth-method/", CRUD, EXECUTED, WITH_META, auth_method::serve),
        ("/v1/acl/tokens", GET, EXECUTED, WITH_META, |api, req, caller| Box::pin(token::list(api, req, caller))),
        ("/v1/acl/token", PUT, EXECUTED, WITH_META, |api, req, caller| Box::pin(token::create(api, req, caller))),
        ("/v1/acl/token/", CRUD, EXECUTED, WITH_META, token::serve),
        ("/v1/acl/token/self", GET, BEARER, NO_TENANCY.with_error_meta(), |api, req, caller| {
            Box::pin(token::own(api, req, caller))
        }),
        ("/v1/acl/templated-policies", GET, READER, OF_AGENT, |api, req, caller| {
            Box::pin(template::list(api, req, caller))
        }),
        ("/v1/acl/templated-policy/name/", GET, READER, OF_AGENT, |api, req, caller| {
            Box::pin(template::read(api, req, caller))
        }),
        ("/v1/acl/templated-policy/preview/", POST, READER, OF_AGENT, |api, req, caller| {
            Box::pin(template::preview(api, req, caller))
        }),
        ("/v1/acl/explain", &["GET", "PUT"], EXECUTED, NO_TENANCY, |api, req, caller| {
            Box::pin(question::explain(api, req, caller))
        }),
        ("/v1/agent/token/", PUT, Guard::Agent(acl::Access::Write), OF_AGENT.ignoring_tenancy(), |api, req, caller| {
            Box::pin(token::set_agent_token(api, req, caller))
        }),
        (
            "/v1/internal/acl/authorize",
            POST,
            Guard::Handler("depends on the request"),
            NO_TENANCY,
            |api, req, caller| Box::pin(question::authorize(api, req, caller)),
        ),
        ("/v1/acl/create", PUT, EXECUTED, NO_TENANCY, |api, req, caller| {
            Box::pin(legacy::set(api, req, caller, false))
        }),
        ("/v1/acl/update", PUT, EXECUTED, NO_TENANCY, |api, req, caller| Box::pin(legacy::set(api, req, caller, true))),
        ("/v1/acl/destroy/", PUT, EXECUTED, NO_TENANCY, |api, req, caller| Box::pin(legacy::destroy(api, req, caller))),
        ("/v1/acl/info/", GET, BEARER, NO_TENANCY.with_error_meta(), |api, req, caller| {
            Box::pin(legacy::info(api, req, caller))
        }),
        ("/v1/acl/clone/", PUT, EXECUTED, NO_TENANCY, |api, req, caller| Box::pin(legacy::clone(api, req, caller))),
        ("/v1/acl/list", GET, EXECUTED, NO_TENANCY.with_error_meta(), |api, req, caller| {
            Box::pin(legacy::list(api, req, caller))
        }),
        ("/v1/acl/rules/translate", POST, READER, OF_AGENT.ignoring_tenancy(), |api, req, caller| {
            Box::pin(legacy::translate(api, req, caller))
        }),
        ("/v1/acl/rules/translate/", GET, EXECUTED, NO_TENANCY, |api, req, caller| {
            Box::pin(legacy::translate_token(api, req, caller))
        }),
    ];
    let route = |(pattern, methods, guard, facts, handler)| Route { pattern, methods, guard, facts, handler };
    routes.into_iter().map(route).collect()
}

/// The error for ACL routes while ACLs are disabled.
#[must_use]
pub fn disabled() -> Failure {
    Failure::new(StatusCode::UNAUTHORIZED, "ACL support disabled")
}

/// Reads one object, or returns Consul's not-found error. `what` names the object in that error.
async fn one<Q: RpcQuery<Answer = Option<T>>, T: serde::Serialize>(
    api: &Api,
    req: &Request,
    caller: &Caller,
    query: &Q,
    what: &str,
) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let reply = serve_query(api, req, caller, &options, query, None, |found| {
        let missing = || Failure::not_found(format!("Requested {what} does not exist: ACL not found"));
        found.map(|found| Rendered::json(&found)).ok_or_else(missing)
    });
    reply.await
}

/// Decodes a request body. `what` names the object in errors.
async fn decoded<T: DeserializeOwned>(req: &mut Request, what: &str) -> Result<T, Failure> {
    let body = decode::whole(req).await?;
    decode::strict(&body).map_err(|mut error: String| {
        if error.ends_with("unknown field \"Namespace\"") {
            error.push_str(" - Namespaces are a Consul Enterprise feature");
        }
        Failure::bad_request(format!("{what} decoding failed: {error}"))
    })
}

/// Runs a write endpoint.
async fn run<E: Endpoint>(api: &Api, caller: &Caller, request: &E) -> Result<E::Answer, Failure>
where
    Features: AsRef<E::Part>,
{
    // Compat: on writes, a missing object is a 403, not a 404.
    let refused = |error| match error {
        cluster::Error::Refused(state::Error::NotFound(text)) => Failure::new(StatusCode::FORBIDDEN, text),
        error => error.into(),
    };
    caller.cluster(api).run(request, &caller.may).await.map_err(refused)
}

/// Deletes an object, or returns Consul's error if it does not exist.
async fn delete<E: Endpoint>(api: &Api, caller: &Caller, request: &E, what: &str) -> Result<Reply, Failure>
where
    Features: AsRef<E::Part>,
{
    match caller.cluster(api).run(request, &caller.may).await {
        Ok(_) => Ok(Reply::json(&true)),
        Err(cluster::Error::Refused(state::Error::NotFound(_))) => {
            Err(Failure::not_found(format!("Cannot find {what} to delete")))
        }
        Err(error) => Err(error.into()),
    }
}

/// The id in the path of a CRUD route. It may be omitted only for writes.
fn id_below(req: &Request, prefix: &str, missing: &'static str) -> Result<String, Failure> {
    match req.rest(prefix) {
        "" if req.method != Method::PUT => Err(Failure::bad_request(missing)),
        id => Ok(id.to_owned()),
    }
}

fn refuse<'a>(failure: Failure) -> Answer<'a> {
    Box::pin(async move { Err(failure) })
}
