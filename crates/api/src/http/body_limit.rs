//! The size limit of `connect/authorize`, whose body is decoded before the request can be authorized.
//!
//! Invariants: the limit is enforced before the token is resolved, with or without `Content-Length`.

use super::{Failure, Request, decode};

const BODY_MAX: usize = 512 << 10;

/// Reads the body and leaves it in the request for the handler.
pub(super) async fn enforce(req: &mut Request) -> Result<(), Failure> {
    let body = decode::at_most(req, BODY_MAX).await?;
    req.put_back(body);
    Ok(())
}
