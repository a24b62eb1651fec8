//! Converts snapshot records for one release of Consul, without I/O.
//!
//! Consul crashes on a record type or a kind of config entry that it does not know, and ignores unknown fields.
//! Invariants: no such record is written. Whatever a user has stored and that release cannot hold is in the report.

use std::collections::BTreeSet;

use aws_lc_rs::digest::{SHA256, digest};
use serde::Serialize;
use state::State;
use state::catalog::RegisterRequest;
use state::snapshot::{Foreign, Record};
use state::system_metadata::MetadataEntry;
use wire::log_entry::MessageType;

use super::release::{Release, values_at};

/// The first release with system metadata, and with intentions as config entries.
pub(super) const INTENTION_ENTRIES: Release = Release(1, 9);
/// The first release with peerings, and with virtual IPs in today's form.
pub(super) const PEERING: Release = Release(1, 13);
/// System metadata with these prefixes is Curule's own. It would be outdated at the next import.
const OWN_METADATA: [&str; 3] = ["curule", "kv-mirror/", "acl-replicated-from"];
const INTENTION_FORMAT: &str = "intention-format";

/// How the exported state differs.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// Records that have another form and the same effect.
    pub converted: BTreeSet<String>,
    /// What the release cannot hold.
    pub lost: BTreeSet<String>,
}

pub(super) struct Conversion<'s> {
    state: &'s State,
    pub(super) release: Release,
    pub(super) report: Report,
    pub(super) ca_config: Option<Box<state::ca::Config>>,
    pub(super) ca_key_ids: Vec<String>,
}

impl<'s> Conversion<'s> {
    pub(super) fn new(state: &'s State, release: Release) -> Self {
        let (mut ca_config, mut ca_key_ids) = (None, Vec::new());
        for record in state.records() {
            match record {
                Record::CaConfig(config) => ca_config = Some(config),
                Record::CaProviderState(key) => ca_key_ids.push(key.id),
                _ => {}
            }
        }
        Conversion { state, release, report: Report::default(), ca_config, ca_key_ids }
    }

    /// Curule does not store this record. Without it, Consul sees no intentions at first.
    pub(super) fn marker(&self) -> Option<Record> {
        let (key, value, index) = (INTENTION_FORMAT.to_owned(), "config-entry".to_owned(), self.state.applied());
        let marker = MetadataEntry { key, value, create_index: index, modify_index: index };
        (self.release >= INTENTION_ENTRIES).then_some(Record::SystemMetadata(marker))
    }

    /// The records that replace this one.
    pub(super) fn convert(&mut self, record: Record) -> Vec<Record> {
        let is_kept = match record {
            Record::ConfigEntry(entry) => return self.config_entry(entry),
            Record::CaProviderState(key) => return self.ca_key(key),
            Record::AclToken(token) => return self.token(token),
            Record::AclRole(role) => return self.role(role),
            Record::AclPolicy(policy) => return self.policy(policy),
            Record::AclAuthMethod(method) => return self.auth_method(method),
            Record::AclBindingRule(rule) => return self.binding_rule(rule),
            Record::Register(ref request) if self.release < PEERING && !request.peer_name.is_empty() => false,
            Record::Peering(ref peering) => {
                if self.release < PEERING {
                    self.lose(format!("peering {:?}, and the services that it has imported", peering.name));
                }
                self.release >= PEERING
            }
            Record::TrustBundle(_) | Record::PeeringSecrets(_) => self.release >= PEERING,
            Record::FederationState(_) => self.release >= Release(1, 8),
            Record::Register(ref request) => {
                self.note_registration(request);
                true
            }
            Record::Foreign(ref foreign) => self.holds_foreign(foreign),
            Record::PreparedQuery(ref query) => {
                self.note_later_fields("prepared query", &query.name, query);
                true
            }
            Record::SystemMetadata(MetadataEntry { ref key, .. }) => {
                let is_own = OWN_METADATA.iter().any(|prefix| key.starts_with(prefix));
                self.release >= INTENTION_ENTRIES && !is_own && key != INTENTION_FORMAT
            }
            Record::VirtualIp(_) | Record::FreeVirtualIp(_) => {
                if (Release(1, 11)..PEERING).contains(&self.release) {
                    self.lose("virtual IPs: Consul assigns new ones".to_owned());
                }
                self.release >= PEERING
            }
            Record::KvExtension(ref record) => {
                if record.renewal.is_some() {
                    self.lose(format!("the TTLs of {} keys: they stay forever", self.state.expiring_key_count()));
                }
                if let Some(log) = &record.log {
                    self.lose(format!("the history of the keys below {:?}", log.retention.prefix));
                }
                false
            }
            Record::FeatureGates(_) => self.release >= Release(2, 1),
            Record::Member(_)
            | Record::Timeline(_)
            | Record::LockDelay(_)
            | Record::Restored(_)
            | Record::FeatureLevel(_)
            | Record::Migration(_)
            | Record::Receipt(_) => false,
            Record::Coordinates(_)
            | Record::Session(_)
            | Record::Kv(_)
            | Record::Tombstone(_)
            | Record::Autopilot(_)
            | Record::CaRoot(_)
            | Record::CaConfig(_)
            | Record::LegacyIntention(_)
            | Record::Index { .. } => true,
        };
        Vec::from_iter(is_kept.then_some(record))
    }

    fn note_registration(&mut self, request: &RegisterRequest) {
        if let Some(service) = &request.service {
            let is_known = matches!(&*service.kind, "" | "connect-proxy" | "mesh-gateway");
            if !is_known && !self.release.config_kinds().any(|kind| kind == service.kind) {
                self.lose(format!("service {:?}: the kind {}", service.service, service.kind));
            }
            self.note_later_fields("service", &service.service, &**service);
        }
        if let Some(check) = request.check.as_ref().filter(|check| check.definition.has_thresholds()) {
            self.lose(format!("check {:?}: its thresholds", check.check_id));
        }
    }

    /// These records came from Consul, and Curule has not changed them.
    fn holds_foreign(&mut self, foreign: &Foreign) -> bool {
        let Some(kind) = MessageType::new(foreign.kind) else { return false };
        let is_known = match kind {
            // Parts of unfinished writes, and tables that Consul computes again.
            MessageType::CHUNKING_STATE | MessageType::FEDERATION_STATE | MessageType::KIND_SERVICE_NAMES => {
                return false;
            }
            MessageType::LEGACY_ACL | MessageType::ACL_BOOTSTRAP => self.release < Release(1, 11),
            // These registrations were imported from peers.
            MessageType::REGISTER
            | MessageType::PEERING_WRITE
            | MessageType::PEERING_TRUST_BUNDLE_WRITE
            | MessageType::PEERING_SECRETS_WRITE => self.release >= PEERING,
            MessageType::RESOURCE_OPERATION => self.release >= Release(1, 16),
            _ => false,
        };
        if !is_known {
            self.lose(format!("records of the type {kind} that Curule does not read"));
        }
        is_known
    }

    pub(super) fn note_later_fields(&mut self, kind: &str, name: &str, record: &impl Serialize) {
        let tree = serde_json::to_value(record).expect("stored records have a JSON form");
        for path in self.release.later_fields(kind).filter(|path| !values_at(&tree, path).is_empty()) {
            self.lose(format!("{kind} {name:?}: the field {path}"));
        }
    }

    pub(super) fn lose(&mut self, what: String) {
        self.report.lost.insert(what);
    }
}

/// A UUID that is the same on every server and in every datacenter.
pub(super) fn derived_id(parts: &[&str]) -> String {
    let hash = digest(&SHA256, parts.join("\0").as_bytes());
    uuid::Uuid::from_bytes(std::array::from_fn(|at| hash.as_ref()[at])).to_string()
}
