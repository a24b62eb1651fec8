//! `/v1/acl` and the other access control routes.
//!
//! Always true: with ACLs disabled, every route returns 401 after checking only the method, as in Consul. Both the 1.22
//! API and the 1.1 API that Consul has since removed (`legacy`) are supported.

mod auth_method;
mod legacy;
mod login;
mod policy;
mod question;
mod role;
mod template;
mod token;

use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use server::endpoint::Endpoint;
use server::rpc::RpcQuery;

use crate::Api;
use crate::http::{
    Answer, Answered, Asker, Failure, Guard, Handler, Reply, Request, Route, decode, read_options, serve_query,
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

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    // Pattern, methods, guard and handler.
    let routes: [(&'static str, &'static [&'static str], Guard, Handler); 36] = [
        ("/v1/acl/bootstrap", PUT, BEARER, |api, req, asker| Box::pin(login::bootstrap(api, req, asker))),
        ("/v1/acl/login", POST, BEARER, |api, req, asker| Box::pin(login::login(api, req, asker))),
        ("/v1/acl/logout", POST, BEARER, |api, _req, asker| Box::pin(login::logout(api, asker))),
        ("/v1/acl/replication", GET, BEARER, |api, req, asker| Box::pin(question::replication(api, req, asker))),
        ("/v1/acl/policies", GET, EXECUTED, |api, req, asker| Box::pin(policy::list(api, req, asker))),
        ("/v1/acl/policy", PUT, EXECUTED, |api, req, asker| Box::pin(policy::create(api, req, asker))),
        ("/v1/acl/policy/", CRUD, EXECUTED, policy::serve),
        ("/v1/acl/policy/name/", GET, EXECUTED, |api, req, asker| Box::pin(policy::named(api, req, asker))),
        ("/v1/acl/roles", GET, EXECUTED, |api, req, asker| Box::pin(role::list(api, req, asker))),
        ("/v1/acl/role", PUT, EXECUTED, |api, req, asker| Box::pin(role::write(api, req, asker, String::new()))),
        ("/v1/acl/role/", CRUD, EXECUTED, role::serve),
        ("/v1/acl/role/name/", GET, EXECUTED, |api, req, asker| Box::pin(role::named(api, req, asker))),
        ("/v1/acl/binding-rules", GET, EXECUTED, |api, req, asker| Box::pin(auth_method::list_rules(api, req, asker))),
        ("/v1/acl/binding-rule", PUT, EXECUTED, |api, req, asker| {
            Box::pin(auth_method::write_rule(api, req, asker, String::new()))
        }),
        ("/v1/acl/binding-rule/", CRUD, EXECUTED, auth_method::serve_rule),
        ("/v1/acl/auth-methods", GET, EXECUTED, |api, req, asker| Box::pin(auth_method::list(api, req, asker))),
        ("/v1/acl/auth-method", PUT, EXECUTED, |api, req, asker| {
            Box::pin(auth_method::write(api, req, asker, String::new()))
        }),
        ("/v1/acl/auth-method/", CRUD, EXECUTED, auth_method::serve),
        ("/v1/acl/tokens", GET, EXECUTED, |api, req, asker| Box::pin(token::list(api, req, asker))),
        ("/v1/acl/token", PUT, EXECUTED, |api, req, asker| Box::pin(token::create(api, req, asker))),
        ("/v1/acl/token/", CRUD, EXECUTED, token::serve),
        ("/v1/acl/token/self", GET, BEARER, |api, req, asker| Box::pin(token::own(api, req, asker))),
        ("/v1/acl/templated-policies", GET, READER, |api, req, asker| Box::pin(template::list(api, req, asker))),
        ("/v1/acl/templated-policy/name/", GET, READER, |api, req, asker| Box::pin(template::read(api, req, asker))),
        ("/v1/acl/templated-policy/preview/", POST, READER, |api, req, asker| {
            Box::pin(template::preview(api, req, asker))
        }),
        ("/v1/acl/explain", &["GET", "PUT"], EXECUTED, |api, req, asker| Box::pin(question::explain(api, req, asker))),
        ("/v1/agent/token/", PUT, Guard::Agent(acl::Access::Write), |api, req, asker| {
            Box::pin(token::set_agents(api, req, asker))
        }),
        ("/v1/internal/acl/authorize", POST, Guard::Handler("depends on the request"), |api, req, asker| {
            Box::pin(question::authorize(api, req, asker))
        }),
        ("/v1/acl/create", PUT, EXECUTED, |api, req, asker| Box::pin(legacy::set(api, req, asker, false))),
        ("/v1/acl/update", PUT, EXECUTED, |api, req, asker| Box::pin(legacy::set(api, req, asker, true))),
        ("/v1/acl/destroy/", PUT, EXECUTED, |api, req, asker| Box::pin(legacy::destroy(api, req, asker))),
        ("/v1/acl/info/", GET, BEARER, |api, req, asker| Box::pin(legacy::info(api, req, asker))),
        ("/v1/acl/clone/", PUT, EXECUTED, |api, req, asker| Box::pin(legacy::clone(api, req, asker))),
        ("/v1/acl/list", GET, EXECUTED, |api, req, asker| Box::pin(legacy::list(api, req, asker))),
        ("/v1/acl/rules/translate", POST, READER, |api, req, asker| Box::pin(legacy::translate(api, req, asker))),
        ("/v1/acl/rules/translate/", GET, EXECUTED, |api, req, asker| {
            Box::pin(legacy::translate_token(api, req, asker))
        }),
    ];
    let route = |(pattern, methods, guard, handler)| Route { pattern, methods, guard, handler };
    routes.into_iter().map(route).collect()
}

/// Whether this is an ACL route, which always fails while ACLs are disabled.
#[must_use]
pub fn is_about_acls(pattern: &str) -> bool {
    pattern.starts_with("/v1/acl/") || matches!(pattern, "/v1/agent/token/" | "/v1/internal/acl/authorize")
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
    asker: &Asker,
    query: &Q,
    what: &str,
) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let reply = serve_query(api, req, asker, &options, query, None, |found| {
        let missing = || Failure::not_found(format!("Requested {what} does not exist: ACL not found"));
        found.map(|found| Answered::json(&found)).ok_or_else(missing)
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
async fn run<E: Endpoint>(api: &Api, asker: &Asker, request: &E) -> Result<E::Answer, Failure> {
    // Compat: on writes, a missing object is a 403, not a 404.
    let refused = |error| match error {
        server::Error::Refused(state::Error::NotFound(text)) => Failure::new(StatusCode::FORBIDDEN, text),
        error => error.into(),
    };
    asker.cluster(api).run(request, &asker.may).await.map_err(refused)
}

/// Deletes an object, or returns Consul's error if it does not exist.
async fn delete<E: Endpoint>(api: &Api, asker: &Asker, request: &E, what: &str) -> Result<Reply, Failure> {
    match asker.cluster(api).run(request, &asker.may).await {
        Ok(_) => Ok(Reply::json(&true)),
        Err(server::Error::Refused(state::Error::NotFound(_))) => {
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
