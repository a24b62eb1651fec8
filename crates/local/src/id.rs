//! The IDs of services and checks.
//!
//! Compat: an agent tells `web` from `Web`, but the catalog does not. So several records here can stand for one there.

use std::sync::Arc;

use imbl::OrdMap;

/// An ID as the catalog compares it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Folded(Arc<str>);

impl Folded {
    pub(crate) fn new(id: &str) -> Self {
        Folded(id.to_lowercase().into())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// An ID as it was registered. All spellings of one ID are neighbours in its order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id {
    pub folded: Folded,
    pub exact: Arc<str>,
}

impl Id {
    pub(crate) fn new(id: &str) -> Self {
        Id { folded: Folded::new(id), exact: id.into() }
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
