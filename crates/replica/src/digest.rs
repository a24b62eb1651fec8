//! Digests that show whether servers have the same state.
//!
//! The leader writes a checkpoint to the log. Each server keeps the state that it had at this entry, and hashes it when
//! the leader asks. A checkpoint changes nothing, and every release can skip it, so it needs no feature level.
//!
//! Not here: when that happens (`server::digest`).

use std::collections::{BTreeMap, BTreeSet};

use digest_io::IoWrapper;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use state::snapshot::Record;
use state::{Index, Level, State};

use crate::codec;

/// The message type of checkpoints.
pub(crate) const CHECKPOINT: u8 = 124 | codec::IGNORABLE;

/// A server's state at a checkpoint.
#[derive(Debug, Clone)]
pub struct Checkpoint {
    /// Random, and known only to the servers. It is needed to ask for the digest.
    pub id: u64,
    pub state: State,
}

/// The log entry of a checkpoint.
#[must_use]
pub fn entry(id: u64) -> Vec<u8> {
    [&[CHECKPOINT][..], &id.to_be_bytes()].concat()
}

pub(crate) fn checkpoint_id(entry: &[u8]) -> Option<u64> {
    entry.strip_prefix(&[CHECKPOINT])?.try_into().ok().map(u64::from_be_bytes)
}

/// A hash of each table of a state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Digest {
    pub index: Index,
    tables: BTreeMap<String, String>,
}

/// How a server's state compared with that of the others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Comparison {
    pub index: Index,
    /// The tables that differ; empty if the states are equal.
    pub differences: Vec<String>,
}

impl Digest {
    /// Reads the whole state, so it takes about as long as a snapshot.
    pub fn of(state: &State) -> Result<Digest, codec::Error> {
        let mut hashes = BTreeMap::<_, IoWrapper<Sha256>>::new();
        let records = state.records().map(|record| comparable(record, state.level()));
        let mut records = records.filter_map(|record| Some((table(&record)?, record))).peekable();
        while let Some(&(table, _)) = records.peek() {
            let run = std::iter::from_fn(|| records.next_if(|(next, _)| *next == table)).map(|(_, record)| record);
            codec::write_at(Index(0), run, hashes.entry(table).or_insert_with(|| IoWrapper(Sha256::new())))?;
        }
        let tables = hashes.into_iter().map(|(table, hash)| (table.to_owned(), hex::encode(hash.0.finalize())));
        Ok(Digest { index: state.applied(), tables: tables.collect() })
    }

    fn compared_with(&self, other: &Digest) -> Comparison {
        let tables: BTreeSet<&String> = self.tables.keys().chain(other.tables.keys()).collect();
        let differences = tables.into_iter().filter(|table| self.tables.get(*table) != other.tables.get(*table));
        Comparison { index: self.index, differences: differences.cloned().collect() }
    }
}

/// Entries of level 13 may spell a node differently on each server. Compat: at that level, other servers hash the spelling.
fn comparable(record: Record, level: Level) -> Record {
    match record {
        Record::Timeline(timeline) if level > Level::TIMELINE => Record::Timeline(timeline.with_folded_nodes()),
        other => other,
    }
}

fn table(record: &Record) -> Option<&'static str> {
    Some(match record {
        Record::Register(_) => "catalog",
        Record::Coordinates(_) => "coordinates",
        Record::Session(_) => "sessions",
        Record::Kv(_) | Record::KvExtension(_) => "kv",
        Record::Member(_) => "members",
        Record::Timeline(_) => "timelines",
        Record::PreparedQuery(_) => "prepared-queries",
        Record::Autopilot(_) | Record::SystemMetadata(_) | Record::FeatureGates(_) => "settings",
        Record::CaRoot(_) | Record::CaProviderState(_) | Record::CaConfig(_) => "ca",
        Record::ConfigEntry(_) | Record::LegacyIntention(_) => "config-entries",
        Record::AclToken(_)
        | Record::AclPolicy(_)
        | Record::AclRole(_)
        | Record::AclBindingRule(_)
        | Record::AclAuthMethod(_) => "acl",
        Record::VirtualIp(_) | Record::FreeVirtualIp(_) => "virtual-ips",
        Record::Peering(_) | Record::TrustBundle(_) | Record::PeeringSecrets(_) => "peerings",
        Record::FederationState(_) => "federation-states",
        Record::Foreign(_) => "unsupported",
        // These only decide `X-Consul-Index`. Older releases left harmless differences in them.
        Record::Index { .. } | Record::Tombstone(_) => return None,
        // These are not among `State::records`.
        Record::LockDelay(_)
        | Record::Restored(_)
        | Record::FeatureLevel(_)
        | Record::Migration(_)
        | Record::Receipt(_) => return None,
    })
}

/// Compares each server's digest with the most common one. In a tie, the leader's counts. A single digest proves nothing.
#[must_use]
pub fn compare(digests: &BTreeMap<String, Digest>, leader: &str) -> BTreeMap<String, Comparison> {
    let votes = |digest: &Digest| digests.values().filter(|other| *other == digest).count();
    let common = digests.iter().max_by_key(|(server, digest)| (votes(digest), *server == leader));
    let Some((_, common)) = common.filter(|_| digests.len() > 1) else { return BTreeMap::new() };
    digests.iter().map(|(server, digest)| (server.clone(), digest.compared_with(common))).collect()
}

#[cfg(test)]
mod tests {
    use state::kv::{Entry, KvsRequest, Op};
    use state::snapshot::Record;
    use state::{Command, Index, Level, State};

    use super::{Digest, checkpoint_id, comparable, compare, entry};

    /// Each server has one key, written at the given index. The first server leads.
    fn differing(servers: &[(&str, u64)]) -> Vec<String> {
        let digest = |(key, index): (&str, u64)| {
            let (mut state, dir_ent) = (State::default(), Entry { key: key.into(), ..Entry::default() });
            state.apply(Index(index), Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() }));
            state.advance(Index(9));
            Digest::of(&state).unwrap()
        };
        let digests = servers.iter().enumerate().map(|(at, server)| (at.to_string(), digest(*server))).collect();
        compare(&digests, "0").into_values().map(|comparison| comparison.differences.concat()).collect()
    }

    #[test]
    fn the_minority_differs() {
        assert_eq!(differing(&[("a", 1), ("a", 1), ("a", 1)]), ["", "", ""]);
        assert_eq!(differing(&[("b", 1), ("a", 1), ("a", 1)]), ["kv", "", ""]);
        assert_eq!(differing(&[("a", 1), ("a", 2)]), ["", "kv"]);
        assert!(differing(&[("a", 1)]).is_empty());
    }

    #[test]
    fn the_spelling_of_a_node_in_a_timeline_counts_only_at_level_13() {
        for (level, is_equal) in [(Level::TIMELINE, false), (Level::TIMELINE_TOKENS, true)] {
            let [one, other] = ["n", "N"].map(|node| {
                let track = serde_json::json!({"Track": {"Service": "web", "Entries": [{"Node": node}]}});
                format!("{:?}", comparable(Record::Timeline(serde_json::from_value(track).unwrap()), level))
            });
            assert_eq!(one == other, is_equal);
        }
    }

    #[test]
    fn a_checkpoint_is_not_a_command() {
        assert_eq!(checkpoint_id(&entry(7)), Some(7));
        assert_eq!(crate::codec::decode(&entry(7)).unwrap(), None);
    }
}
