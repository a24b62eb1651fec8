//! Limits the memory that decoding a request may allocate.
//!
//! Three bytes of a body can stand for a struct of a kilobyte, so a limit on its size is not enough. The decoders of this
//! crate call `spend` before they add a value to a list or a map.
//!
//! A budget belongs to the running call of [`Budget::decode`]. It is not an argument, because types such as config
//! entries start a second decoder inside their `Deserialize`.
//!
//! Invariants: outside of such a call there is no limit, so stored data is always read.

use std::cell::Cell;
use std::fmt;

const MIB: usize = 1 << 20;
/// What a body may take whatever its size. A small body with short values is not refused.
const BASE_BYTES: usize = 4 * MIB;
/// What each byte of a body adds.
const BYTES_PER_BYTE: usize = 12;
const TREE_BYTES_MAX: usize = 24 * MIB;
/// Lower, because a request is copied several times on its way into the state.
const VALUE_BYTES_MAX: usize = 10 * MIB;
/// A `BTreeMap` allocates room for this many entries with its first one.
const MAP_NODE_ENTRIES: usize = 11;

thread_local! {
    /// The bytes that are left. Negative once the budget is exceeded.
    static LEFT: Cell<Option<isize>> = const { Cell::new(None) };
}

/// A number of bytes.
#[derive(Debug, Clone, Copy)]
pub struct Budget(usize);

/// The request has too many values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exceeded;

impl fmt::Display for Exceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("too many values in one request")
    }
}

impl std::error::Error for Exceeded {}

impl Budget {
    /// For the untyped tree of an HTTP body.
    #[must_use]
    pub fn for_tree(body: &[u8]) -> Budget {
        Budget((BASE_BYTES + BYTES_PER_BYTE * body.len()).min(TREE_BYTES_MAX))
    }

    /// For the typed value of an HTTP body.
    #[must_use]
    pub fn for_value(body: &[u8]) -> Budget {
        Budget(Budget::for_tree(body).0.min(VALUE_BYTES_MAX))
    }

    /// For the arguments of an RPC call. They may be a body that another agent has accepted.
    #[must_use]
    pub fn for_call(args: &[u8]) -> Budget {
        Budget(VALUE_BYTES_MAX + 4 * args.len())
    }

    /// Runs a decoder. If it exceeds the budget, its result is incomplete and is dropped.
    pub fn decode<T>(self, decode: impl FnOnce() -> T) -> Result<T, Exceeded> {
        /// Ends the limit even if the decoder panics.
        struct Restore(Option<isize>);

        impl Drop for Restore {
            fn drop(&mut self) {
                LEFT.set(self.0);
            }
        }

        let _outer = Restore(LEFT.replace(Some(self.0.cast_signed())));
        let decoded = decode();
        spend(0).map(|()| decoded)
    }
}

/// Once this has failed, it fails until the decoder ends.
pub(crate) fn spend(bytes: usize) -> Result<(), Exceeded> {
    let Some(left) = LEFT.get().map(|left| left.saturating_sub_unsigned(bytes)) else { return Ok(()) };
    LEFT.set(Some(left));
    if left < 0 { Err(Exceeded) } else { Ok(()) }
}

/// The memory of the entry at this position of a map from strings to `V`.
pub(crate) fn entry_bytes<V>(position: usize) -> usize {
    let entry = size_of::<String>() + size_of::<V>();
    match position {
        0 => MAP_NODE_ENTRIES * entry,
        1..MAP_NODE_ENTRIES => 0,
        // Further nodes are half full.
        _ => 2 * entry,
    }
}

/// Adds an item to a list of unknown length. The copies that growing leaves behind count too.
pub(crate) fn push<T>(list: &mut Vec<T>, item: T) -> Result<(), Exceeded> {
    if list.len() == list.capacity() {
        let more = list.len().max(2);
        spend((list.len() + more) * size_of::<T>())?;
        list.reserve_exact(more);
    }
    list.push(item);
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::{Budget, Exceeded};
    use crate::{json, msgpack, weak};

    #[derive(Debug, Default, Deserialize)]
    #[serde(default)]
    struct Large {
        _fields: [String; 32],
    }

    #[test]
    fn every_decoder_stops_at_the_budget_and_has_no_limit_afterwards() {
        let count = 20_000;
        let nulls = serde_json::Value::Array(vec![serde_json::Value::Null; count]);
        let (text, packed) = (json::to_vec(&nulls).unwrap(), msgpack::to_vec(&nulls).unwrap());
        let decoders: [&dyn Fn() -> Option<Vec<Large>>; 3] =
            [&|| json::from_slice(&text, json::Options::STRICT).ok(), &|| msgpack::from_slice(&packed).ok(), &|| {
                weak::decode(&nulls).ok().map(|(list, _)| list)
            }];
        for decode in decoders {
            let mut decoded = 0;
            let limited = Budget::for_call(&packed).decode(|| decoded = decode().map_or(0, |list| list.len()));
            assert!(limited == Err(Exceeded) && decoded < count);
            assert_eq!(decode().map(|list| list.len()), Some(count));
        }
    }
}
