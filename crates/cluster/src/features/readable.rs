//! Servers before Consul 1.11 do not say that ACLs have filtered a list, and others may not say so to the anonymous
//! token. Before a copy of such a list loses rows, they are asked whether the token could have seen them.

use std::sync::Arc;

use acl::{Authorizer, ForwardedToken, Secret};
use state::acl::ANONYMOUS_SECRET;

use crate::route::endpoint::Endpoint;
use crate::rpc::versions::Version;
use crate::tokens::endpoint::{Allowed, AuthorizationRequest, Authorize};
use crate::{Error, LocalServer};

const REPORTS_FILTERING_SINCE: Version = Version::new(1, 11, 0);
/// How many permissions one call asks for.
const BATCH: usize = 1024;

/// Fails if the servers of this datacenter would silently hide one of these pairs of resource and name.
pub(crate) async fn require_readable(
    server: &LocalServer,
    datacenter: &str,
    token: Secret,
    mut rows: Vec<(&'static str, String)>,
) -> Result<(), Error> {
    let oldest = server.client().versions.oldest_in(datacenter).ok_or(Error::NoPath)?;
    let is_old = oldest.version < REPORTS_FILTERING_SINCE;
    if !oldest.has_acls || !(is_old || token.is_empty() || token.matches(ANONYMOUS_SECRET)) {
        return Ok(());
    }
    // Old servers have nothing that needs this permission, and may not know it.
    rows.retain(|(resource, _)| !is_old || *resource != "mesh");
    let (cluster, may): (_, Arc<dyn Authorizer>) =
        (server.in_datacenter(datacenter), Arc::new(ForwardedToken::granting(token)));
    for rows in rows.chunks(BATCH) {
        let request = &Authorize { requests: rows.iter().map(reading).collect() };
        let answers: Vec<Allowed> = cluster.ask(&Authorize::SPEC, request, &may).await?;
        if let Some(Allowed { resource, .. }) = answers.iter().find(|answer| !answer.allow) {
            let text = format!("the token may not read every {resource} that is copied from datacenter {datacenter:?}");
            return Err(state::Error::failed(text).into());
        }
    }
    Ok(())
}

/// Like `require_readable`, for a copy that can go on without these rows. Returns what it should report.
pub(crate) async fn doubt_about(
    server: &LocalServer,
    datacenter: &str,
    token: Secret,
    rows: Vec<(&'static str, String)>,
) -> Result<Option<String>, Error> {
    match require_readable(server, datacenter, token, rows).await {
        Err(Error::Refused(error)) => Ok(Some(error.to_string())),
        result => result.map(|()| None),
    }
}

fn reading((resource, name): &(&str, String)) -> AuthorizationRequest {
    AuthorizationRequest { resource: (*resource).to_owned(), segment: name.clone(), access: "read".to_owned() }
}
