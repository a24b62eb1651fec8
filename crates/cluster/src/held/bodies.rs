//! Lets responses with the same bytes share one copy of them.
//!
//! Different queries often get the same response. DNS and `?passing` do while no instance has a warning.
//!
//! Invariants: a body is listed only while a response has it. Only the bytes are shared, so each response keeps its own
//! renderings, and counts in full against the limit of the store.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::chunks::Digest;

/// The bodies by their digest. Clones share them. The lock is held for one look-up, and no other is taken meanwhile.
#[derive(Clone, Default)]
pub(super) struct Bodies(Arc<Mutex<HashMap<Digest, Body>>>);

struct Body {
    bytes: Bytes,
    users: usize,
}

impl std::fmt::Debug for Bodies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Bodies")
    }
}

impl Bodies {
    /// Returns the first copy of these bytes. Each call needs one [`Bodies::release`].
    pub(super) fn share(&self, digest: Digest, bytes: &Bytes) -> Bytes {
        let mut bodies = self.0.lock();
        let body = bodies.entry(digest).or_insert_with(|| Body { bytes: bytes.clone(), users: 0 });
        body.users += 1;
        body.bytes.clone()
    }

    pub(super) fn release(&self, digest: Digest) {
        if let Entry::Occupied(mut body) = self.0.lock().entry(digest) {
            body.get_mut().users -= 1;
            if body.get().users == 0 {
                body.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::held::Response;
    use crate::held::chunks::{Chunked, SMALL_BYTES_MAX};

    #[test]
    fn equal_responses_have_one_body_until_the_last_is_dropped() {
        for size in [100, 2 * SMALL_BYTES_MAX] {
            let bodies = Bodies::default();
            let response = |byte| Response::sharing(Chunked::split(&vec![byte; size].into()), &bodies);
            let [first, second, other] = [1, 1, 2].map(response);
            let address = first.body.as_ptr();
            assert_eq!((second.body.as_ptr(), other.body[0]), (address, 2));
            assert!(second.chunks().is_none_or(|chunks| chunks.bytes.as_ptr() == address));
            drop(first);
            assert_eq!(response(1).body.as_ptr(), address);
            drop((second, other));
            assert!(bodies.0.lock().is_empty());
        }
    }
}
