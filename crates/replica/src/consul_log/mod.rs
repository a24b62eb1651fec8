//! The raft log of a Consul server, replayed into a state.
//!
//! Invariants: nothing is skipped silently. Entries, records and fields that this version does not support are counted;
//! a gap, an entry that cannot be read, or one with an unknown outcome is an error.
//! Not here: the files that hold the log (`disk`), and Consul's rules (`state::consul`).

mod entry;
mod fields;
mod omissions;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::Read;

use serde::Deserialize;
use state::config_entry::KINDS;
use state::consul::{ConsulState, UnknownOutcome, Version};
use state::intention::LegacyChange;
use state::snapshot::{Record, Restore};
use state::{Command, Index, Limits, Outcome, State, txn};
use wire::log_entry::{self, MessageType};
use wire::{msgpack, state_bin};

pub use self::entry::Coding;
use self::entry::{Entry, Parts};
use self::fields::Fields;
use self::omissions::{Omissions, config_entry_kind};
use crate::codec;

/// A state that the entries of a log are applied to, one after the other.
#[derive(Debug, Clone)]
pub struct Replay {
    state: ConsulState,
    term: u64,
    /// The index of the entry that comes next.
    next: u64,
    entries: u64,
    parts: Parts,
    omissions: Omissions,
}

/// The result of a replay.
#[derive(Debug)]
pub struct Replayed {
    pub state: State,
    /// Index and term of the last entry.
    pub index: u64,
    pub term: u64,
    /// How many entries came after the snapshot.
    pub entries: u64,
    /// The version whose rules were applied, if the catalog names one.
    pub version: Option<Version>,
    /// What this version does not support, with the number of log entries and snapshot records.
    pub passed_over: BTreeMap<String, u64>,
}

impl Default for Replay {
    fn default() -> Self {
        let state = Restore::new(Limits::default(), Index(0)).finish_for_consul();
        Replay { state, term: 0, next: 1, entries: 0, parts: Parts::default(), omissions: Omissions::default() }
    }
}

impl Replay {
    /// Begins with the `state.bin` of a snapshot, which was taken at this index and term.
    pub fn after_snapshot(state: impl Read, index: u64, term: u64) -> Result<Replay, codec::Error> {
        let mut replay = Replay { term, next: index + 1, ..Replay::default() };
        let mut reader = state_bin::Reader::new(state)?;
        let mut restore = Restore::new(Limits::default(), Index(reader.header().last_index));
        while let Some(batch) = reader.next_batch()? {
            for ((kind, body), mut record) in batch.records().zip(codec::read_records(&batch)?) {
                if kind == MessageType::CHUNKING_STATE {
                    replay.parts = Parts::from_record(body)?;
                } else {
                    replay.inspect_record(kind, body, &mut record)?;
                    restore.add(record);
                }
            }
        }
        Ok(Replay { state: restore.finish_for_consul(), ..replay })
    }

    fn inspect_record(&mut self, kind: MessageType, body: &[u8], record: &mut Record) -> Result<(), codec::Error> {
        match record {
            // There may be millions of these, and their fields have never changed.
            Record::Kv(_) | Record::Tombstone(_) => {}
            Record::Foreign(_) => self.omissions.note_unsupported(kind, body),
            _ => {
                let (written, kept) =
                    (Fields::of(kind, body)?, Fields::of(kind, &codec::record_body(record.clone())?)?);
                self.omissions.note_fields(kind, body, &written, &kept);
                if let Record::Register(request) = record {
                    written.mark_registration(request);
                }
            }
        }
        Ok(())
    }

    /// Uses the rules of this version instead of the first one that the catalog names.
    #[must_use]
    pub fn by_rules_of(mut self, version: Version) -> Replay {
        self.state.version = Some(version);
        self
    }

    /// The index of the last entry that was applied.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.next - 1
    }

    /// Applies the next entry. Those that the snapshot includes are skipped.
    pub fn add(&mut self, coding: Coding, bytes: &[u8]) -> Result<(), String> {
        let entry = Entry::decode(coding, bytes).map_err(|error| format!("entry {}: {error}", self.next))?;
        if entry.index < self.next {
            let index = Index(entry.index);
            if self.state.lacks_auth_methods()
                && let Ok(Some(data)) = Parts::default().command(entry)
                && let Ok(Some(Command::Acl(command))) = codec::decode(&data)
            {
                self.state.recover_auth_methods(index, command);
            }
            return Ok(());
        }
        if entry.index > self.next {
            return Err(format!("the entries {} to {} are missing", self.next, entry.index - 1));
        }
        if entry.term != self.term {
            // Consul drops the parts of an incomplete command when the term changes.
            self.parts = Parts::default();
        }
        (self.next, self.term) = (entry.index + 1, entry.term);
        self.entries += 1;
        let index = Index(entry.index);
        self.apply(index, entry).map_err(|error| format!("entry {index}: {error}"))
    }

    fn apply(&mut self, index: Index, entry: Entry) -> Result<(), String> {
        let Some(data) = self.parts.command(entry)? else { return Ok(()) };
        let Some(command) = self.decode(index, &data).map_err(|error| error.to_string())? else { return Ok(()) };
        let config_entry = match &command {
            Command::ConfigEntry(request) => Some(format!("{} {:?}", request.entry.kind(), request.entry.name())),
            _ => None,
        };
        let outcome = self.state.apply(index, command).map_err(|UnknownOutcome| {
            "its outcome is unknown, because it depends on an auth method or an index in the catalog that this version of \
             Consul leaves out of snapshots. Start Consul, run `consul snapshot save` while there are no logins and no \
             transactions, stop it, and import the server that was the leader"
        })?;
        // Versions differ in which entries they accept together.
        if let (Outcome::Failed(error), Some(name), false) = (outcome, config_entry, is_tested(self.state.version)) {
            self.omissions.note(format!("A write of {name} that Consul may have accepted: {error}"));
        }
        Ok(())
    }

    /// Returns the command, unless the entry is left out or was applied in another way.
    fn decode(&mut self, index: Index, data: &[u8]) -> Result<Option<Command>, codec::Error> {
        let log_entry::Record { kind, body, .. } = log_entry::split(data).ok_or(codec::Error::Empty)?;
        let is_known = config_entry_kind(kind, body).is_none_or(|entry| KINDS.contains(&&*entry));
        match if is_known { codec::decode(data) } else { Ok(None) } {
            // Without verification, a server stores the leader's checkpoints like commands.
            _ if kind == MessageType::RAFT_LOG_VERIFIER_CHECKPOINT => {}
            Ok(None) | Err(codec::Error::UnknownKind(_)) => self.omissions.note_unsupported(kind, body),
            Err(error) => return Err(error),
            Ok(Some(Command::Register(request))) if !request.peer_name.is_empty() => {
                request
                    .service
                    .iter()
                    .for_each(|service| self.state.skip_imported_service(index, &request.peer_name, service));
                self.omissions.note_unsupported(kind, body);
            }
            Ok(Some(Command::Deregister(request))) if !request.peer_name.is_empty() => {
                self.omissions.note_unsupported(kind, body)
            }
            Ok(Some(Command::Intention(request))) if request.is_legacy() => {
                self.state.change_intentions(index, vec![msgpack::from_slice(body)?]);
            }
            Ok(Some(Command::Txn(request))) if request.ops.iter().all(|op| *op == txn::Op::default()) => {
                let ops = msgpack::from_slice::<IntentionTxn>(body)?.ops;
                self.state.change_intentions(index, ops.into_iter().map(|op| op.intention).collect());
            }
            Ok(Some(command @ Command::Kvs(_))) => return Ok(Some(command)),
            Ok(Some(mut command)) => {
                let (written, kept) = (Fields::of(kind, body)?, Fields::of(kind, &codec::encode(&command)?[1..])?);
                self.omissions.note_fields(kind, body, &written, &kept);
                written.mark_empty(&mut command);
                return Ok(Some(command));
            }
        }
        Ok(None)
    }

    #[must_use]
    pub fn finish(self) -> Replayed {
        let Replay { state, term, next, entries, mut omissions, .. } = self;
        let (version, state) = (state.version, state.finish());
        for name in state.lost_auth_methods() {
            omissions.note(format!("Auth method {name:?}, which Consul's snapshot has lost"));
        }
        Replayed { state, index: next - 1, term, entries, version, passed_over: omissions.0 }
    }
}

impl Replayed {
    /// A warning if entries were applied by rules that were not compared with this version of Consul.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let [old, new] = Version::TESTED;
        (self.entries > 0 && !is_tested(self.version)).then(|| {
            format!(
                "{} log entries were replayed by rules that are verified only for Consul {old} and {new}. To replay fewer, \
                 save a snapshot just before you stop Consul",
                self.entries
            )
        })
    }
}

fn is_tested(version: Option<Version>) -> bool {
    version.is_some_and(|version| Version::TESTED.contains(&version))
}

/// A transaction with which a secondary datacenter of Consul 1.8 or older replicates intentions.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct IntentionTxn {
    ops: Vec<IntentionOp>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct IntentionOp {
    intention: LegacyChange,
}
