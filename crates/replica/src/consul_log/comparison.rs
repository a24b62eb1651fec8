//! Compares Curule's state with Consul's, record by record.
//!
//! Invariants: a difference names the record and its fields, never a value or a secret.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use state::State;
use state::consul::Version;
use state::snapshot::Record;
use wire::log_entry::MessageType;

use super::difference::differing_fields;
use super::fields::unwrapped;
use crate::codec;

/// No more differences are described.
const LISTED_MAX: usize = 100;
/// The IDs of sessions and prepared queries are secrets, so only this much of them is shown.
const ID_CHARACTERS: usize = 8;

/// The result of comparing two states at the same index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Comparison {
    pub compared: u64,
    pub differing: u64,
    /// The first few.
    pub differences: Vec<String>,
}

impl Comparison {
    /// `version` is that of the Consul server which has written `theirs`.
    #[must_use]
    pub fn of(ours: &State, theirs: &State, version: Version) -> Self {
        let [mut ours, mut theirs] =
            [ours, theirs].map(|state| state.records().filter_map(move |record| record.comparable(version)));
        let mut comparison = Comparison::default();
        // Both have the same order. So few records wait here for their counterpart, unless many differ.
        let mut waiting: BTreeMap<(String, String), [Option<Record>; 2]> = BTreeMap::new();
        loop {
            let pair = [ours.next(), theirs.next()];
            match &pair {
                [None, None] => break,
                [one, other] if one == other => {
                    comparison.compared += 1;
                    continue;
                }
                _ => {}
            }
            for (side, record) in pair.into_iter().enumerate().filter_map(|(side, record)| Some((side, record?))) {
                let name = name(&record);
                let mut found = waiting.remove(&name).unwrap_or_default();
                found[side] = Some(record);
                match found {
                    [Some(one), Some(other)] => comparison.count(&name.0, fields(one, other)),
                    alone => drop(waiting.insert(name, alone)),
                }
            }
        }
        for ((name, _), [ours, _]) in waiting {
            comparison
                .count(&name, Some(if ours.is_some() { "only Curule has it" } else { "only Consul has it" }.into()));
        }
        comparison
    }

    fn count(&mut self, name: &str, difference: Option<String>) {
        self.compared += 1;
        let Some(difference) = difference else { return };
        self.differing += 1;
        if self.differences.len() < LISTED_MAX {
            self.differences.push(format!("{name}: {difference}"));
        }
    }
}

fn fields(one: Record, other: Record) -> Option<String> {
    let kind = if matches!(one, Record::ConfigEntry(_)) { MessageType::CONFIG_ENTRY } else { MessageType::KVS };
    let [one, other] = [one, other].map(|record| unwrapped(kind, &with_field_names(record)?).ok());
    let Some((one, other)) = one.zip(other) else { return Some("it cannot be encoded".to_owned()) };
    let fields = Vec::from_iter(differing_fields(one.as_bytes(), other.as_bytes()));
    (!fields.is_empty()).then(|| format!("differs in {}", fields.join(", ")))
}

fn with_field_names(record: Record) -> Option<Vec<u8>> {
    match record {
        Record::Peering(peering) => wire::msgpack::to_vec(&peering).ok(),
        Record::TrustBundle(bundle) => wire::msgpack::to_vec(&bundle).ok(),
        Record::PeeringSecrets(secrets) => wire::msgpack::to_vec(&secrets).ok(),
        other => codec::record_body(other).ok(),
    }
}

/// The name that is shown, and the secret part of the record's identity.
fn name(record: &Record) -> (String, String) {
    let with_secret = |kind: &str, id: &str| {
        (format!("{kind} {}…", id.chars().take(ID_CHARACTERS).collect::<String>()), id.to_owned())
    };
    let of_peer = |peer: &str| if peer.is_empty() { String::new() } else { format!(" of the peer {peer:?}") };
    let shown = match record {
        Record::Session(session) => return with_secret("session", &session.id),
        Record::PreparedQuery(query) => return with_secret("prepared query", &query.id),
        Record::CaProviderState(key) => return with_secret("CA key", &key.id),
        Record::Register(request) => {
            let node = format!("node {:?}{}", request.node, of_peer(&request.peer_name));
            match (&request.service, &request.check) {
                (Some(service), _) => format!("service {:?} on {node}", service.id),
                (_, Some(check)) => format!("check {:?} on {node}", check.check_id),
                (None, None) => node,
            }
        }
        Record::Peering(peering) => format!("peering {:?}", peering.name),
        Record::TrustBundle(bundle) => format!("trust bundle{}", of_peer(&bundle.peer_name)),
        Record::PeeringSecrets(secrets) => format!("secrets of the peering {}", secrets.peering_id),
        Record::Coordinates(batch) => format!("coordinate of {:?}", batch.first().map_or("", |one| &one.node)),
        Record::Kv(entry) => format!("key {:?}", entry.key),
        Record::Tombstone(tombstone) => format!("deleted key {:?}", tombstone.key),
        Record::ConfigEntry(entry) => format!("config entry {} {:?}", entry.kind(), entry.name()),
        Record::AclToken(token) => format!("token with the accessor {}", token.accessor_id),
        Record::AclPolicy(policy) => format!("policy {}", policy.id),
        Record::AclRole(role) => format!("role {}", role.id),
        Record::AclBindingRule(rule) => format!("binding rule {}", rule.id),
        Record::AclAuthMethod(method) => format!("auth method {:?}", method.name),
        Record::CaRoot(root) => format!("CA root {}", root.id),
        Record::CaConfig(_) => "CA configuration".to_owned(),
        Record::Autopilot(_) => "autopilot configuration".to_owned(),
        Record::VirtualIp(assignment) => {
            format!("virtual IP of {:?}{}", assignment.service().service(), of_peer(assignment.service().peer()))
        }
        Record::FreeVirtualIp(free) => format!("unused virtual IP {free:?}"),
        Record::SystemMetadata(entry) => format!("system metadata {:?}", entry.key),
        Record::FeatureGates(_) => "feature gates".to_owned(),
        Record::LegacyIntention(_)
        | Record::LockDelay(_)
        | Record::KvExtension(_)
        | Record::Member(_)
        | Record::Timeline(_)
        | Record::Restored(_)
        | Record::FeatureLevel(_)
        | Record::Migration(_)
        | Record::Receipt(_)
        | Record::FederationState(_)
        | Record::Index { .. }
        | Record::Foreign(_) => "internal record".to_owned(),
    };
    (shown, String::new())
}

#[cfg(test)]
mod tests {
    use state::kv::{Entry, KvsRequest, Octets, Op};
    use state::{Command, Index};

    use super::*;

    fn state(writes: &[(u64, &str, &str)]) -> State {
        let mut state = State::default();
        for (index, key, value) in writes {
            let dir_ent = Entry { key: (*key).into(), value: Octets::copied(value.as_bytes()), ..Entry::default() };
            state.apply(Index(*index), Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() }));
        }
        state
    }

    #[test]
    fn differences_name_keys_and_fields_but_no_values() {
        let ours = state(&[(1, "a", "x"), (2, "b", "x"), (3, "c", "secret"), (4, "d", "x"), (5, "e", "x")]);
        let theirs = state(&[(2, "b", "x"), (3, "c", "other"), (4, "d", "x"), (6, "e", "x"), (7, "f", "x")]);
        let comparison = Comparison::of(&ours, &theirs, Version([1, 16, 3]));
        assert_eq!((comparison.compared, comparison.differing), (6, 4));
        assert_eq!(
            comparison.differences,
            [
                r#"key "c": differs in Value"#,
                r#"key "e": differs in CreateIndex, ModifyIndex"#,
                r#"key "a": only Curule has it"#,
                r#"key "f": only Consul has it"#,
            ]
        );
    }
}
