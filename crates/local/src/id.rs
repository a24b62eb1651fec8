//! The IDs of services and checks.
//!
//! Compat: an agent tells `web` from `Web`, but the catalog does not. So several records here can stand for one there.

use std::sync::Arc;

use imbl::OrdMap;
use state::Folded;

/// An ID as it was registered. All spellings of one ID are neighbours in its order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id {
    pub folded: Folded,
    pub exact: Arc<str>,
}

impl Id {
    pub(crate) fn new(id: &str) -> Self {
        Id { folded: Folded::from(id), exact: id.into() }
    }

    /// No spelling of `folded` sorts before this.
    pub(crate) fn first(folded: &Folded) -> Self {
        Id { folded: folded.clone(), exact: Arc::default() }
    }
}

/// The records whose ID is a spelling of `folded`.
pub(crate) fn spellings<'a, V: Clone>(
    records: &'a OrdMap<Id, V>,
    folded: &Folded,
) -> impl Iterator<Item = &'a V> + use<'a, V> {
    let first = Id::first(folded);
    records.range(first.clone()..).take_while(move |(id, _)| id.folded == first.folded).map(|(_, record)| record)
}
