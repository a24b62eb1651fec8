//! The size limit of bodies that are decoded before the request can be authorized, because the permission depends on
//! their content.
//!
//! Invariants: the limit is enforced before the token is resolved, with or without `Content-Length`.

use super::{Failure, Request, decode};

const BODY_MAX: usize = 512 << 10;

pub(super) fn applies_to(pattern: &str) -> bool {
    matches!(
        pattern,
        "/v1/agent/check/register"
            | "/v1/agent/check/update/"
            | "/v1/agent/connect/authorize"
            | "/v1/agent/service/register"
    )
}

/// Reads the body and leaves it in the request for the handler.
pub(super) async fn enforce(req: &mut Request) -> Result<(), Failure> {
    let body = decode::at_most(req, BODY_MAX).await?;
    req.put_back(body);
    Ok(())
}
