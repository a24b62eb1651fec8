//! The queries whose responses are reused.

use std::any::Any;

use state::catalog::{CatalogListNodes, CatalogListServices, CatalogNodeServices, CatalogServiceNodes};
use state::coordinate::Source;
use state::health::{ChecksInState, HealthNodeChecks, HealthServiceChecks, HealthServiceNodes};
use state::kv::{KvGet, KvKeys, KvList};

use crate::rpc::{AnyRpcQuery, Decode, RpcQuery, decoder};

/// What evaluating a query may cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cost {
    /// It reads one key, one node or one service, so it may share a call with other queries.
    Low,
    /// It may scan a whole table, even for a small answer.
    High,
}

struct Kind {
    method: &'static str,
    cost: Cost,
    decode: Decode,
    /// Whether this query is of this kind and can be cached.
    matches: fn(&dyn Any) -> bool,
}

macro_rules! kind {
    ($query:ty, $cost:ident) => {
        kind!($query, $cost, |query| query.is::<$query>())
    };
    ($query:ty, $cost:ident, unless sorted) => {
        kind!($query, $cost, |query| query.downcast_ref::<$query>().is_some_and(|query| !is_sorted(&query.0.source)))
    };
    ($query:ty, $cost:ident, $matches:expr) => {
        Kind { method: <$query>::SPEC.name, cost: Cost::$cost, decode: decoder::<$query>, matches: $matches }
    };
}

const KINDS: [Kind; 11] = [
    kind!(KvGet, Low),
    kind!(HealthServiceNodes, Low, unless sorted),
    kind!(CatalogServiceNodes, Low, unless sorted),
    kind!(HealthServiceChecks, Low, unless sorted),
    kind!(CatalogNodeServices, Low),
    kind!(HealthNodeChecks, Low),
    kind!(KvList, High),
    kind!(KvKeys, High),
    kind!(CatalogListServices, High),
    kind!(CatalogListNodes, High, unless sorted),
    kind!(ChecksInState, High, unless sorted),
];

/// An order by distance changes without invalidating a server's cache.
fn is_sorted(source: &Source) -> bool {
    !source.node.is_empty()
}

/// `None` if the responses to this query are not reused.
pub(super) fn cost(query: &dyn AnyRpcQuery) -> Option<Cost> {
    KINDS.iter().find(|kind| (kind.matches)(query)).map(|kind| kind.cost)
}

/// Whether a server may cache the response to this query.
pub(crate) fn is_cacheable(query: &dyn AnyRpcQuery) -> bool {
    cost(query).is_some()
}

pub(super) fn decoder_of(method: &str) -> Option<Decode> {
    KINDS.iter().find(|kind| kind.method == method).map(|kind| kind.decode)
}
