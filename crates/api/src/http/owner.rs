//! Requests of the account that owns the data directory of a managed cluster's member.

use std::sync::Arc;

use acl::Authorizer;
use http::{HeaderName, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use state::member::OWNER_HEADER;

use super::{Failure, Reply, Request, token};
use crate::Api;

/// `None` unless the request has the owner's token, and its route accepts that.
#[must_use]
pub fn owners_rights(api: &Api, req: &Request) -> Option<Arc<dyn Authorizer>> {
    req.facts.is_for_owner.then(|| api.agent.owners_rights(token(req))).flatten()
}

/// Tells a caller on this host where the owner's token is. Without servers, a refusal has the status 500.
pub(super) fn advise(api: &Api, req: &Request, failure: Failure) -> Failure {
    let is_refusal = matches!(failure.status, StatusCode::FORBIDDEN | StatusCode::INTERNAL_SERVER_ERROR);
    match owners_directory(api, req).filter(|_| is_refusal) {
        Some(dir) => failure.with_header(HeaderName::from_static(OWNER_HEADER), &dir),
        None => failure,
    }
}

/// The same for a list, from which ACLs drop rows without a refusal.
#[must_use]
pub fn advise_reader(api: &Api, req: &Request, reply: Reply) -> Reply {
    match owners_directory(api, req) {
        Some(dir) => reply.with_header(HeaderName::from_static(OWNER_HEADER), &dir),
        None => reply,
    }
}

/// Whether this refusal names the place of the owner's token.
pub(super) fn is_advised(failure: &Failure) -> bool {
    failure.headers.iter().any(|(name, _)| name == OWNER_HEADER)
}

fn owners_directory(api: &Api, req: &Request) -> Option<String> {
    let may_help = req.facts.is_for_owner && token(req).is_empty() && api.is_on_this_host(req);
    let dir = api.agent.owners_directory().filter(|_| may_help)?;

    Some(utf8_percent_encode(&dir.to_string_lossy(), NON_ALPHANUMERIC).to_string())
}
