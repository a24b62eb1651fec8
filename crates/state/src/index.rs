//! Log indexes, and the table of the highest index per table and per service.
//!
//! The names in [`Indexes`] are those of Consul's own `index` table (`kvs`, `nodes`,
//! `service.web` …), because snapshot archives carry them.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::byte_map::{self, ByteMap};

/// A position in the replicated log. Zero means "never".
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Index(pub u64);

impl Index {
    /// Whether this is the zero index.
    #[must_use]
    pub fn is_zero(self) -> bool {
        self.0 == 0
    }
}

impl byte_map::Value for Index {}

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Highest index by name; a name that was never written has index zero.
#[derive(Debug, Clone, Default)]
pub struct Indexes {
    by_name: ByteMap<Index>,
}

impl Indexes {
    /// The index under `name`, zero when there is none.
    #[must_use]
    pub fn get(&self, name: &str) -> Index {
        self.by_name.get(name.as_bytes()).copied().unwrap_or_default()
    }

    /// The highest index among these names.
    #[must_use]
    pub fn max(&self, names: &[&str]) -> Index {
        names.iter().map(|name| self.get(name)).max().unwrap_or_default()
    }

    /// Whether `name` has an index.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.by_name.get(name.as_bytes()).is_some()
    }

    /// Raises the index under `name` to `index`; never lowers it.
    pub fn raise(&mut self, name: &str, index: Index) {
        match self.by_name.get_mut(name.as_bytes()) {
            Some(current) => *current = index.max(*current),
            None => {
                self.by_name.insert(name.as_bytes(), index);
            }
        }
    }

    /// Sets the index of `name` from a snapshot. The snapshot's objects were restored before, and some of them have no
    /// index of their own.
    pub fn restore(&mut self, name: &str, index: Index) {
        self.by_name.insert(name.as_bytes(), index);
    }

    /// Removes `name`, when a service's last instance was removed.
    pub fn forget(&mut self, name: &str) {
        self.by_name.remove(name.as_bytes());
    }

    /// All names with their indexes, in name order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Index)> {
        self.by_name.iter().map(|(name, index)| (str::from_utf8(name).expect("only text is inserted"), *index))
    }
}
