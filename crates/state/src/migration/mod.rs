//! A live migration from Consul: the state of a cluster that shares one log with Consul's servers.
//!
//! Invariants: while a migration lasts, the state has Consul's indexes and follows Consul's rules. It changes only
//! through entries of the bridge's journal, which Consul's servers apply too.
//!
//! Not here: the protocol (`bridge`), and decoding the journal's entries (`replica::migration`).

mod commands;
mod snapshot;
mod survey;

use std::collections::BTreeMap;
use std::sync::Arc;

use bridge::{Identity, Journal};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use self::commands::ForConsul;
pub use self::snapshot::MigrationRecord;
pub(crate) use self::snapshot::{records, restore};
use crate::consul::{EmptyFields, Version};
use crate::{Error, Index, State};

/// The parts of Consul's large commands that are not complete yet, by operation.
pub type Parts = BTreeMap<u64, Vec<Option<Bytes>>>;

/// Everything that is stored about a migration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Migration {
    pub journal: Journal,
    /// Counts the bridge's changes to the journal, so that changes based on an older one are refused.
    pub revision: u64,
    /// The version of Consul whose rules apply.
    pub version: Version,
    pub parts: Parts,
    /// The term of the last entry that was applied.
    pub term: u64,
    /// The index of the first entry that could not be read; zero if there was none.
    pub unreadable: Index,
}

impl State {
    #[must_use]
    pub fn migration(&self) -> Option<&Migration> {
        self.migration.as_deref()
    }

    pub fn migration_mut(&mut self) -> Option<&mut Migration> {
        self.migration.as_mut().map(Arc::make_mut)
    }

    /// Whether nothing was ever stored, apart from the feature level.
    #[must_use]
    pub fn is_blank(&self) -> bool {
        self.migration.is_none() && self.records().next().is_none()
    }

    /// Starts again at index zero, for Consul's log.
    pub fn begin_migration(&mut self, version: Version, bridge: Identity) -> Result<(), Error> {
        if !self.is_blank() {
            return Err(Error::failed("these servers have data already. A migration needs empty data directories"));
        }
        self.migration = Some(Arc::new(Migration { journal: Journal::new(bridge), version, ..Migration::default() }));
        (self.consul, self.applied) = (Some(version), Index(0));
        Ok(())
    }

    /// Replaces all data with that of one of Consul's snapshots, which has this index.
    pub fn install_consul_snapshot(&mut self, snapshot: State, index: Index) {
        let (limits, level, consul, migration) = (self.limits, self.level, self.consul, self.migration.take());
        *self = State { applied: index, limits, level, consul, migration, ..snapshot };
    }

    /// Advances to the index of one of Consul's entries.
    pub fn advance_with_consul(&mut self, index: Index) {
        self.applied = self.applied.max(index);
    }

    /// From now on, Curule's own rules apply.
    pub fn end_migration(&mut self) {
        for mut mark in snapshot::marks(self).collect::<Vec<_>>() {
            mark.empty = EmptyFields::default();
            mark.restore(self);
        }
        self.migration = None;
        self.leave_consul_rules();
    }
}
