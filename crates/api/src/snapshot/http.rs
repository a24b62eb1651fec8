//! `/v1/snapshot`: saves and restores the whole state as an archive.

use acl::{Access, Need, Resource};
use bytes::Bytes;
use server::ReadMode;

use crate::Api;
use crate::http::{Body, Caller, Facts, Failure, Guard, Reply, Request, Route, set_meta};

/// Larger archives are rejected: their state would not fit in a server's memory.
const ARCHIVE_MAX: usize = 4 << 30;

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    vec![Route {
        pattern: "/v1/snapshot",
        methods: &["GET", "PUT"],
        guard: Guard::Handler("acl:write, as an archive holds every secret"),
        facts: Facts::PLAIN.ignoring_tenancy(),
        handler: |api, req, caller| Box::pin(serve(api, req, caller)),
    }]
}

async fn serve(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    caller.may.require(Need { resource: Resource::Acl, access: Access::Write })?;
    if req.method == http::Method::PUT { restore(api, req, caller).await } else { save(api, req, caller).await }
}

async fn save(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    // Compat: all other read options are ignored.
    let mode = if req.has("stale") { ReadMode::Stale } else { ReadMode::Default };
    let (archive, meta) = caller.cluster(api).save_snapshot(mode, &caller.may).await?;
    let mut reply = Reply { body: Body::Stream(archive), ..Reply::empty() };
    reply.headers.insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static("application/x-gzip"));
    set_meta(&mut reply.headers, &meta, false);
    Ok(reply)
}

async fn restore(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let archive: Bytes = req
        .body(ARCHIVE_MAX, |size| {
            Failure::new(
                http::StatusCode::PAYLOAD_TOO_LARGE,
                format!("Request body({size} bytes) too large, max size: {ARCHIVE_MAX} bytes."),
            )
        })
        .await?;
    caller.cluster(api).restore_snapshot(archive, &caller.may).await?;
    Ok(Reply::empty())
}
