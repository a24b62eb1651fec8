//! Converts the whole state to and from a stream of snapshot records.
//!
//! This module defines the records and their order. `replica` encodes each as a type byte and a msgpack body.
//!
//! Invariants: `restore(records(state))` equals `state`, including indexes and tombstones. Records of unimplemented
//! features survive the round trip.

use std::sync::Arc;

use bytes::Bytes;
use wire::log_entry::MessageType;
use wire::msgpack;

use crate::consul::ConsulState;
use crate::federation_state::{self, FederationState, FederationStateRequest};
use crate::peering::{self, imports};
use crate::{
    Index, Level, State, acl, autopilot, ca, catalog, config_entry, coordinate, feature_gate, intention, kv, member,
    migration, prepared_query, receipt, session, system_metadata, timeline, tombstone, virtual_ip,
};

/// One record of a snapshot.
#[derive(Debug, Clone, PartialEq)]
pub enum Record {
    /// Type 0: a node, or a service or check of one.
    Register(Box<catalog::RegisterRequest>),
    /// Type 6.
    Coordinates(Vec<coordinate::Coordinate>),
    /// Type 3.
    Session(Box<session::Session>),
    /// Type 2.
    Kv(Arc<kv::Entry>),
    /// A TTL, or a part of the history of keys. Consul drops it.
    KvExtension(Box<kv::extension::Extension>),
    /// A part of a managed cluster. Consul drops it.
    Member(member::MemberRecord),
    /// A part of the timelines of services. Consul drops it.
    Timeline(timeline::TimelineRecord),
    /// Type 5.
    Tombstone(tombstone::Tombstone),
    /// Type 7.
    PreparedQuery(Box<prepared_query::PreparedQuery>),
    /// Type 9.
    Autopilot(autopilot::Config),
    /// Type 13.
    CaRoot(Box<ca::Root>),
    /// Type 14.
    CaProviderState(Box<ca::ProviderState>),
    /// Type 15.
    CaConfig(Box<ca::Config>),
    /// Type 22.
    ConfigEntry(Box<config_entry::Entry>),
    /// Type 17.
    AclToken(Box<acl::Token>),
    /// Type 19.
    AclPolicy(Box<acl::Policy>),
    /// Type 23.
    AclRole(Box<acl::Role>),
    /// Type 25.
    AclBindingRule(Box<acl::BindingRule>),
    /// Type 27.
    AclAuthMethod(Box<acl::AuthMethod>),
    /// Type 12, from Consul 1.8 and older. It is restored as part of a config entry, and never written.
    LegacyIntention(Box<intention::Intention>),
    /// Type 32.
    VirtualIp(virtual_ip::Assignment),
    /// Type 33.
    FreeVirtualIp(virtual_ip::FreeAddress),
    /// Type 31.
    SystemMetadata(system_metadata::MetadataEntry),
    /// Type 30. Like the next three and the registrations of peers, it is read as [`Record::Foreign`] at first.
    FederationState(Arc<FederationState>),
    /// Type 35.
    Peering(Arc<peering::Peering>),
    /// Type 38.
    TrustBundle(Arc<peering::TrustBundle>),
    /// Type 40.
    PeeringSecrets(Arc<peering::Secrets>),
    /// Type 45.
    FeatureGates(feature_gate::Table),
    /// A key whose last holder's session ended. Only our own snapshots have it.
    LockDelay(session::LockDelay),
    /// The index of the last restore. Only in Curule's own snapshots.
    Restored(Index),
    /// Only in Curule's own snapshots.
    FeatureLevel(Level),
    /// Only in Curule's own snapshots.
    Migration(migration::MigrationRecord),
    /// Only in Curule's own snapshots.
    Receipt(receipt::ReceiptRecord),
    /// Type 16: one row of the index table.
    Index { name: String, value: Index },
    /// Anything else that Consul is known to write.
    Foreign(Foreign),
}

/// A record of an unimplemented feature, kept verbatim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Foreign {
    /// The message type byte.
    pub kind: u8,
    /// The original msgpack body.
    pub body: Bytes,
}

impl Foreign {
    /// The record, if [`Level::PEERING`] reads it.
    #[must_use]
    pub fn decoded(&self) -> Option<Record> {
        let body = &self.body;
        Some(match MessageType::new(self.kind)? {
            MessageType::REGISTER => Record::Register(msgpack::from_slice(body).ok()?),
            MessageType::FEDERATION_STATE => {
                Record::FederationState(msgpack::from_slice::<FederationStateRequest>(body).ok()?.state)
            }
            MessageType::PEERING_WRITE => Record::Peering(protobuf(body)?),
            MessageType::PEERING_TRUST_BUNDLE_WRITE => Record::TrustBundle(protobuf(body)?),
            MessageType::PEERING_SECRETS_WRITE => Record::PeeringSecrets(protobuf(body)?),
            _ => return None,
        })
    }
}

fn protobuf<T: prost::Message + Default>(body: &[u8]) -> Option<Arc<T>> {
    T::decode(msgpack::from_slice::<Bytes>(body).ok()?).ok().map(Arc::new)
}

/// Brings the records into use that lower levels keep verbatim. Servers of different versions agree on those until then.
pub(crate) fn read_foreign(state: &mut State) {
    let unread = std::mem::take(&mut state.foreign);
    let mut restore = Restore { state: std::mem::take(state), ..Restore::default() };
    for foreign in unread {
        restore.add(foreign.decoded().unwrap_or(Record::Foreign(foreign)));
    }
    *state = restore.state;
    imports::take_indexes(state);
}

impl State {
    /// The lock-delays that may still be running.
    pub fn lock_delays(&self) -> impl Iterator<Item = &session::LockDelay> {
        self.session.lock_delays.iter()
    }

    /// The records that Curule's own snapshots contain in addition to [`State::records`].
    pub fn own_records(&self) -> impl Iterator<Item = Record> + '_ {
        let restored = (!self.restored.is_zero()).then_some(Record::Restored(self.restored));
        let level = (self.level >= Level::RECORDED).then_some(Record::FeatureLevel(self.level));
        let migration = migration::records(self).map(Record::Migration);
        let receipts = self.receipts.records().map(Record::Receipt);
        self.lock_delays().cloned().map(Record::LockDelay).chain(restored).chain(level).chain(migration).chain(receipts)
    }

    /// All records that Consul supports, in the order in which it writes them.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let catalogs = std::iter::once(self).chain(imports::catalogs(self));
        let catalog = catalogs.flat_map(catalog::records).map(|request| Record::Register(Box::new(request)));
        let coordinates = self.coordinate.records().map(|coordinate| Record::Coordinates(vec![coordinate.clone()]));
        let sessions = self.session.iter().map(|session| Record::Session(Box::new(session::Session::clone(session))));
        let kv = self.kv.records().map(Record::Kv);
        let kv = kv.chain(kv::extension::records(self).map(|record| Record::KvExtension(Box::new(record))));
        let tombstones = self.tombstone.records().map(Record::Tombstone);
        let queries = self.prepared_query.iter();
        let queries = queries.map(|query| Record::PreparedQuery(Box::new(prepared_query::PreparedQuery::clone(query))));
        let autopilot = self.autopilot.get().cloned().map(Record::Autopilot);
        let entries = self.config_entry.iter();
        let entries = entries.map(|entry| Record::ConfigEntry(Box::new(config_entry::Entry::clone(entry))));
        let facts =
            self.system_metadata.iter().map(|fact| Record::SystemMetadata(system_metadata::MetadataEntry::clone(fact)));
        let foreign = self.foreign.iter().cloned().map(Record::Foreign);
        let indexes = self.indexes.iter();
        let indexes = indexes.map(|(name, value)| Record::Index { name: name.to_owned(), value });
        self.virtual_ip
            .records()
            .chain(catalog)
            .chain(coordinates)
            .chain(sessions)
            .chain(acl::records(self))
            .chain(kv)
            .chain(tombstones)
            .chain(queries)
            .chain(autopilot)
            .chain(self.ca.records())
            .chain(entries)
            .chain(facts)
            .chain(self.feature_gate.record().map(Record::FeatureGates))
            .chain(self.federation_state.values().cloned().map(Record::FederationState))
            .chain(self.peering.records())
            .chain(self.member.records().map(Record::Member))
            .chain(self.timelines.records().map(Record::Timeline))
            .chain(foreign)
            .chain(indexes)
            .chain(imports::index_records(self))
    }
}

/// Builds a state from snapshot records.
#[derive(Default)]
pub struct Restore {
    state: State,
    keys: kv::Restore,
    /// The archive's index, used for objects that have none of their own.
    at: Index,
    legacy_intentions: Vec<intention::Intention>,
}

impl Restore {
    /// Starts from nothing; `limits` are the configured ones, `at` is the archive's last index.
    #[must_use]
    pub fn new(limits: crate::Limits, at: Index) -> Self {
        Restore { state: State::new(limits), at, ..Restore::default() }
    }

    /// Restores one record.
    pub fn add(&mut self, record: Record) {
        let state = &mut self.state;
        match record {
            Record::Register(request) if request.peer_name.is_empty() => catalog::restore(state, self.at, *request),
            Record::Register(request) => {
                catalog::restore(imports::restoring(state, &request.peer_name), self.at, *request);
            }
            Record::FederationState(stored) => federation_state::restore(state, stored),
            Record::Peering(peering) => peering::restore(state, peering),
            Record::TrustBundle(bundle) => peering::restore_bundle(state, bundle),
            Record::PeeringSecrets(secrets) => peering::restore_secrets(state, secrets),
            Record::Coordinates(batch) => {
                for coordinate in batch {
                    state.coordinate.restore(coordinate, self.at, &mut state.indexes);
                }
            }
            Record::Session(session) => state.session.restore(*session, &mut state.indexes),
            Record::Kv(entry) => {
                if !entry.session.is_empty() {
                    state.session.lock_moved(&entry.key, "", &entry.session);
                }
                self.keys.add(entry, &mut state.indexes);
            }
            Record::KvExtension(record) => kv::extension::restore(state, *record),
            Record::Member(record) => state.member.restore(record),
            Record::Timeline(record) => state.timelines.restore(record),
            Record::Tombstone(stone) => state.tombstone.restore(stone, &mut state.indexes),
            Record::PreparedQuery(query) => state.prepared_query.restore(*query, &mut state.indexes),
            Record::Autopilot(config) => state.autopilot.restore(config, &mut state.indexes),
            Record::ConfigEntry(entry) => state.config_entry.restore(*entry, &mut state.indexes),
            Record::CaRoot(root) => ca::restore_root(state, *root),
            Record::CaProviderState(key) => ca::restore_key(state, *key),
            Record::CaConfig(config) => ca::restore_config(state, *config),
            Record::LegacyIntention(intention) => self.legacy_intentions.push(*intention),
            Record::VirtualIp(assignment) => state.virtual_ip.restore(assignment),
            Record::FreeVirtualIp(free) => state.virtual_ip.restore_free(&free),
            Record::AclToken(token) => acl::restore_token(state, *token),
            Record::AclPolicy(policy) => acl::restore_policy(state, *policy),
            Record::AclRole(role) => acl::restore_role(state, *role),
            Record::AclBindingRule(rule) => acl::restore_binding_rule(state, *rule),
            Record::AclAuthMethod(method) => acl::restore_auth_method(state, *method),
            Record::SystemMetadata(fact) => state.system_metadata.restore(fact, &mut state.indexes),
            Record::FeatureGates(table) => state.feature_gate = table,
            Record::LockDelay(delay) => state.session.lock_delays.restore(delay),
            Record::Restored(index) => state.restored = index,
            Record::FeatureLevel(level) => state.raise_level(level),
            Record::Migration(record) => migration::restore(state, record),
            Record::Receipt(record) => state.receipts.restore(record),
            Record::Index { name, value } => state.indexes.restore(&name, value),
            Record::Foreign(foreign) => state.foreign.push_back(foreign),
        }
    }

    /// The state of a Consul server, to apply its log to.
    #[must_use]
    pub fn finish_for_consul(mut self) -> ConsulState {
        let intentions = intention::LegacyTable::of(std::mem::take(&mut self.legacy_intentions));
        ConsulState::new(self.finish(), intentions)
    }

    /// The restored state.
    #[must_use]
    pub fn finish(mut self) -> State {
        intention::restore_legacy(&mut self.state, self.legacy_intentions);
        imports::take_indexes(&mut self.state);
        self.state.kv = self.keys.finish();
        kv::expiry::complete_entries(&mut self.state);
        self.state.applied = self.at;
        self.state.raise_level(self.state.implied_level());
        self.state
    }
}
