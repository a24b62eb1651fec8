//! The raft log of a Consul server, replayed into a state.
//!
//! Invariants: nothing is skipped silently. Entries, records and fields that this version does not support are counted;
//! a gap, an entry that cannot be read, or one with an unknown outcome is an error.
//! Not here: the files that hold the log (`disk`), and Consul's rules (`state::consul`).

mod comparison;
mod difference;
mod entry;
mod fields;
mod omissions;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::Read;

use bridge::Entry;
use serde::Deserialize;
use state::config_entry::KINDS;
use state::consul::{ConsulState, UnknownOutcome, Version};
use state::intention::{self, LegacyChange};
use state::migration::Parts;
use state::peering::PeeringCommand;
use state::snapshot::{Record, Restore};
use state::{Command, Index, Level, Limits, Outcome, State, txn};
use wire::log_entry::{self, MessageType};
use wire::{msgpack, state_bin};

pub use self::comparison::Comparison;
pub use self::difference::differing_answers;
pub use self::entry::Coding;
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
        Replay::after_snapshot_at(Level::LATEST, state, index, term)
    }

    /// The same for a cluster at this feature level.
    pub(crate) fn after_snapshot_at(
        level: Level,
        state: impl Read,
        index: u64,
        term: u64,
    ) -> Result<Replay, codec::Error> {
        let mut replay = Replay { term, next: index + 1, ..Replay::default() };
        let mut reader = state_bin::Reader::new(state)?;
        let mut restore = Restore::new(Limits::default(), Index(reader.header().last_index));
        while let Some(batch) = reader.next_batch()? {
            for ((kind, body), mut record) in batch.records().zip(codec::read_records(&batch)?) {
                if kind == MessageType::CHUNKING_STATE {
                    replay.parts = entry::parts_of_record(body)?;
                } else {
                    if let (Record::Foreign(foreign), true) = (&record, level >= Level::PEERING) {
                        record = foreign.decoded().unwrap_or(record);
                    }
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
            // It holds copies of registrations, and each leader writes it again.
            Record::FederationState(_) => {}
            // These are protobuf.
            Record::Peering(_) | Record::TrustBundle(_) | Record::PeeringSecrets(_) => {}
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
        let entry = entry::decode(coding, bytes).map_err(|error| format!("entry {}: {error}", self.next))?;
        if entry.index < self.next {
            let index = Index(entry.index);
            if self.state.lacks_auth_methods()
                && let Ok(Some(data)) = entry::command(&mut Parts::default(), entry)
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
        let Some(data) = entry::command(&mut self.parts, entry)? else { return Ok(()) };
        let command = match decode(&data, Some(&mut self.omissions)).map_err(|error| error.to_string())? {
            Decoded::Command(command) => command,
            Decoded::Intentions(changes) => {
                self.state.change_intentions(index, changes);
                return Ok(());
            }
            Decoded::Nothing => return Ok(()),
        };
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

    /// What this version does not support, with the number of log entries and snapshot records.
    #[must_use]
    pub fn passed_over(&self) -> &BTreeMap<String, u64> {
        &self.omissions.0
    }

    /// The state as Consul has it, and the parts of its incomplete commands.
    #[must_use]
    pub fn into_unconverted(self) -> (State, Parts) {
        (self.state.into_unconverted(), self.parts)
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

/// What an entry means for Curule.
#[allow(clippy::large_enum_variant, reason = "nearly every entry is a command")]
enum Decoded {
    Command(Command),
    /// Changes to the intentions of Consul 1.8 and older.
    Intentions(Vec<LegacyChange>),
    Nothing,
}

/// Finding the fields that are left out takes long, so it is optional.
fn decode(data: &[u8], mut omissions: Option<&mut Omissions>) -> Result<Decoded, codec::Error> {
    let log_entry::Record { kind, body, .. } = log_entry::split(data).ok_or(codec::Error::Empty)?;
    let is_known = config_entry_kind(kind, body).is_none_or(|entry| KINDS.contains(&&*entry));
    let mut leave_out = |decoded| {
        omissions.iter_mut().for_each(|omissions| omissions.note_unsupported(kind, body));
        decoded
    };
    Ok(match if is_known { codec::decode(data) } else { Ok(None) } {
        // Without verification, a server stores the leader's checkpoints like commands.
        _ if kind == MessageType::RAFT_LOG_VERIFIER_CHECKPOINT => Decoded::Nothing,
        Ok(None) | Err(codec::Error::UnknownKind(_)) => leave_out(Decoded::Nothing),
        Err(error) => return Err(error),
        Ok(Some(Command::Intention(request))) if request.is_legacy() => {
            Decoded::Intentions(vec![msgpack::from_slice(body)?])
        }
        Ok(Some(Command::Txn(request))) if request.ops.iter().all(|op| *op == txn::Op::default()) => {
            let ops = msgpack::from_slice::<IntentionTxn>(body)?.ops;
            Decoded::Intentions(ops.into_iter().map(|op| op.intention).collect())
        }
        Ok(Some(command @ (Command::Kvs(_) | Command::FederationState(_)))) => Decoded::Command(command),
        // These are protobuf.
        Ok(Some(command @ Command::Peering(_))) if !has_catalog_objects(&command) => Decoded::Command(command),
        Ok(Some(command)) if omissions.is_none() && !has_catalog_objects(&command) => Decoded::Command(command),
        Ok(Some(mut command)) => {
            let written = Fields::of(kind, body)?;
            if let Some(omissions) = omissions {
                omissions.note_fields(kind, body, &written, &Fields::of(kind, &codec::encode(&command)?[1..])?);
            }
            written.mark_empty(&mut command);
            Decoded::Command(command)
        }
    })
}

fn has_catalog_objects(command: &Command) -> bool {
    let is_about_catalog = |op: &txn::Op| op.service.is_some() || op.check.is_some();
    matches!(command, Command::Register(_) | Command::Peering(PeeringCommand::Import(_)))
        || matches!(command, Command::Txn(txn) if txn.ops.iter().any(is_about_catalog))
}

/// The command that an entry of a running cluster holds or completes. What is left out shows in Consul's snapshots.
pub(crate) fn live_command(parts: &mut Parts, entry: Entry) -> Result<Option<Command>, String> {
    let Some(data) = entry::command(parts, entry)? else { return Ok(None) };
    Ok(match decode(&data, None).map_err(|error| error.to_string())? {
        Decoded::Command(command) => Some(command),
        Decoded::Intentions(changes) if changes.iter().any(|change| change.op == intention::Op::DeleteAll) => {
            Some(state::consul::intentions_moved())
        }
        Decoded::Intentions(_) | Decoded::Nothing => None,
    })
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
