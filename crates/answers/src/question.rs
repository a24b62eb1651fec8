//! A query and the token that asks it. Both are known only by their hashes.

use std::any::Any;
use std::sync::Arc;

use state::catalog::ServiceQuery;

pub type Digest = [u8; 32];

pub struct Question {
    /// The query as it is sent.
    pub query: Digest,
    pub token: Digest,
    /// Names the entry. It must differ for each token, and for each shape.
    pub key: Digest,
    pub shape: Shape,
    pub sharing: Sharing,
    /// Makes a lookup of instances with the same token, if the caller can send it.
    pub lookup: fn(&Question, ServiceQuery) -> Option<Question>,
    /// The memory that it takes, with its context.
    pub bytes: usize,
    /// What the caller needs in order to send it.
    pub context: Box<dyn Any + Send + Sync>,
}

#[derive(Debug, Clone)]
pub enum Shape {
    /// It is not answered without servers.
    Other,
    /// Discovery without health.
    Listing,
    Instances(Arc<ServiceQuery>),
    /// The instances that a prepared query has chosen.
    Executed,
}

impl Shape {
    pub(crate) fn is_discovery(&self) -> bool {
        !matches!(self, Shape::Other)
    }

    pub(crate) fn has_health(&self) -> bool {
        matches!(self, Shape::Instances(_) | Shape::Executed)
    }
}

/// With which other reads it may share a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sharing {
    /// It needs a plain call.
    None,
    /// It is costly, and must not delay other queries.
    SameQuery,
    Any,
}

/// Hashes these parts, which may contain any bytes.
#[must_use]
pub fn digest(parts: &[&[u8]]) -> Digest {
    acl::rules::digest_of_parts(parts)
}

#[cfg(test)]
mod tests {
    use super::digest;

    #[test]
    fn parts_of_a_key_do_not_run_together() {
        assert_ne!(digest(&[b"ab", b"c"]), digest(&[b"a", b"bc"]));
        assert_ne!(digest(&[b"a", b""]), digest(&[b"a"]));
    }
}
