//! The replicated state machine: the data model, its commands and its queries.
//!
//! A [`State`] is an immutable value. A single writer produces the next one by applying [`Command`]s in log order,
//! while readers can keep an old one indefinitely. A [`Query`] runs against one state and records the topics it read in
//! [`ReadSet`]. It only needs to run again when one of them is [`Touched`].
//!
//! Invariants:
//! - `apply` is total and deterministic: commands carry their ids and timestamps, a committed command never panics, and
//!   the same command on the same state always has the same result.
//! - A command keeps the result that it had when it was written (see [`Level`]).
//! - Writing unchanged data advances no index and touches no topic.
//! - A table is written only by the module that owns it; cascades call one way: catalog → session → kv, and
//!   session → prepared query.
//!
//! Not here: time, randomness, files, sockets and authentication (the caller passes an [`::acl::Authorizer`]).

pub mod acl;
pub mod autopilot;
mod batching;
mod by_id;
mod byte_map;
pub mod ca;
pub mod catalog;
mod command;
pub mod config_entry;
mod consistency;
pub mod consul;
pub mod coordinate;
pub mod discovery_chain;
mod error;
pub mod event;
pub mod feature_gate;
mod feature_level;
pub mod federation_state;
mod folded;
pub mod health;
mod index;
pub mod intention;
pub mod kv;
pub mod member;
pub mod migration;
mod octets;
pub mod peering;
pub mod prepared_query;
mod query;
pub mod receipt;
mod rules;
#[cfg(test)]
mod scenario;
pub mod session;
pub mod snapshot;
pub mod system_metadata;
pub mod timeline;
pub mod tombstone;
mod topic;
pub mod txn;
pub mod usage;
pub mod virtual_ip;
pub mod watch;

pub use command::{Applied, Apply, Command, Effect, Outcome};
pub use consistency::{QueryMeta, ReadMode};
pub use error::Error;
pub use feature_level::Level;
pub use folded::Folded;
pub use index::{Index, Indexes};
pub use query::{Found, Query, execute};
use rules::Rule;
pub use topic::{ReadSet, Topic, Touched};

/// Everything that is replicated, as one immutable value. Cloning copies a few pointers.
#[derive(Debug, Clone, Default)]
pub struct State {
    /// Index of the last applied log entry.
    applied: Index,
    /// The index of the last restore from an archive; zero if there was none.
    restored: Index,
    level: Level,
    /// Set while the log of this version of Consul is applied. Its rules then replace those of the level.
    consul: Option<consul::Version>,
    migration: Option<std::sync::Arc<migration::Migration>>,
    /// Consul's `index` table: highest index per table and per service.
    pub(crate) indexes: Indexes,
    pub(crate) catalog: catalog::Table,
    pub(crate) health: health::Table,
    pub(crate) timelines: timeline::Table,
    pub(crate) coordinate: coordinate::Table,
    pub(crate) session: session::Table,
    pub(crate) kv: kv::Table,
    pub(crate) expiry: kv::expiry::Table,
    pub(crate) history: kv::history::Table,
    pub(crate) tombstone: tombstone::Table,
    pub(crate) prepared_query: prepared_query::Table,
    pub(crate) autopilot: autopilot::Table,
    pub(crate) config_entry: config_entry::Table,
    pub(crate) acl: acl::Table,
    pub(crate) ca: std::sync::Arc<ca::Authority>,
    pub(crate) system_metadata: system_metadata::Table,
    pub(crate) feature_gate: feature_gate::Table,
    pub(crate) member: member::Table,
    pub(crate) virtual_ip: virtual_ip::Table,
    pub(crate) peering: peering::Table,
    pub(crate) federation_state: federation_state::Table,
    pub(crate) receipts: receipt::Table,
    /// Empty, except in the state that holds a peer's catalog (`peering::imports`).
    pub(crate) peer: Folded,
    /// The limits that `prepare` enforces.
    pub limits: Limits,
    /// Restored records of unimplemented features, kept verbatim so that saving a new archive loses nothing.
    pub(crate) foreign: imbl::Vector<snapshot::Foreign>,
}

/// Settings of this server that validation and queries depend on. They are not replicated, so `apply` never reads them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// `session_ttl_min`, in nanoseconds.
    pub session_ttl_min_ns: i64,
    /// `connect.enabled`.
    pub mesh_enabled: bool,
    /// `peering.enabled`.
    pub peering_enabled: bool,
    pub default_intention: intention::DefaultIntention,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            session_ttl_min_ns: session::TTL_MIN_NS,
            mesh_enabled: true,
            peering_enabled: true,
            default_intention: intention::DefaultIntention::ALLOW,
        }
    }
}

impl State {
    /// The state before the first entry of a log.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        State { limits, level: Level::FIRST, ..State::default() }
    }

    /// Index of the last applied log entry; zero before the first.
    #[must_use]
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// Fails if the service mesh is turned off on this server.
    pub fn require_mesh(&self) -> Result<(), Error> {
        if self.limits.mesh_enabled {
            Ok(())
        } else {
            Err(Error::failed("Connect must be enabled in order to use this endpoint"))
        }
    }

    /// Applies one committed command. `index` is its log index and must increase with each call.
    pub fn apply(&mut self, index: Index, mut command: Command) -> Applied {
        let mut apply = Apply::new(index);
        apply.timeline_author = command.author_mut().and_then(Option::take);
        let outcome = command::dispatch(self, &mut apply, command);
        if !matches!(outcome, Outcome::Failed(_)) {
            timeline::record(self, &mut apply);
        }
        self.applied = self.applied.max(index);
        apply.finish(outcome)
    }

    /// Marks this state as restored from an archive at `index`, which must exceed all indexes of the old and new
    /// states. `level` is that of the cluster.
    ///
    /// From now on no query reports a lower index, so clients blocking on an old index see the change.
    pub fn restored_at(&mut self, index: Index, level: Level) {
        let archive = self.applied;
        self.advance(index);
        self.level = level;
        self.receipts = if level >= Level::RECEIPTS { receipt::Table::after(index) } else { receipt::Table::default() };
        if level >= Level::TIMELINE {
            self.timelines.note_restore();
        } else {
            self.timelines = timeline::Table::default();
        }
        if self.follows(Rule::HistoryKnowsRestores) {
            self.history.note_restore(kv::history::Gap { archive, restore: index });
        }
        if self.follows(Rule::RestoreRaisesIndexes) {
            self.restored = index;
        }
        if !self.follows(Rule::RestoreKeepsImportedServices) {
            self.foreign.retain(|record| record.kind != wire::log_entry::MessageType::REGISTER.number());
        }
        if level >= Level::PEERING {
            snapshot::read_foreign(self);
        }
    }

    /// Advances to `index` for a log entry that does not change the state. During a migration, only Consul's entries
    /// have an index.
    pub fn advance(&mut self, index: Index) {
        if self.migration.is_none() {
            self.applied = self.applied.max(index);
        }
    }
}
