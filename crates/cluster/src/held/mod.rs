//! The responses that a client agent holds, in one store. Each [`Class`] of entries has its own memory limit.
//!
//! Three modules keep entries in it, and share its responses: `reuse` for the next read, `cache` for `?cached`, and
//! `outage` for the time without servers.

mod bodies;
pub(crate) mod chunks;
mod response;
mod store;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

pub(crate) use self::chunks::Digest;
pub use self::response::{Held, Rendering};
pub(crate) use self::response::{Response, Stored};
pub(crate) use self::store::{Class, Entries, Entry, Key, Store};
use crate::Error;
use crate::rpc::AnyRpcQuery;

/// A query as it is sent.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct Question {
    pub key: Key,
    pub method: &'static str,
    pub args: Bytes,
}

impl Question {
    pub(crate) fn of(query: &dyn AnyRpcQuery) -> Result<Self, Error> {
        let (spec, args) = (query.spec(), query.encode().map_err(Error::other)?);
        let is_bulk = spec.caching.reuse.is_some() && query.discovery().is_none();
        let class = if is_bulk { Class::Bulk } else { Class::Lasting };
        Ok(Question {
            key: Key { class, id: digest(&[spec.name.as_bytes(), &args]) },
            method: spec.name,
            args: args.into(),
        })
    }
}

/// Hashes these parts, which may contain any bytes.
pub(crate) fn digest(parts: &[&[u8]]) -> Digest {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    hash.finalize().into()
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
