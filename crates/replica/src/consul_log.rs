//! The raft log of a Consul server, replayed into a state.
//!
//! Invariants: no entry is skipped silently. Entries that this version does not support are counted by their kind; a
//! gap or an entry that cannot be read is an error.
//! Not here: the files that hold the log (`disk`).

use std::collections::BTreeMap;
use std::io::Read;

use bytes::Bytes;
use protobuf::CodedInputStream;
use serde::Deserialize;
use state::config_entry::{Entry as ConfigEntry, KINDS};
use state::kv::Octets;
use state::{Index, Limits, State};
use wire::log_entry::{self, MessageType};
use wire::msgpack::{self, RawValue};

use crate::codec;

/// How the entries are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coding {
    /// In `raft.db`.
    Msgpack,
    /// In the segments of a write-ahead log.
    Binary,
}

/// Entries of other types are internal to raft.
const COMMAND: u64 = 0;
/// A command has at most this many parts, each of 512 KiB.
const PARTS_MAX: usize = 4096;

/// An entry as Consul stores it, without its timestamp.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Entry {
    index: u64,
    term: u64,
    #[serde(rename = "Type")]
    kind: u64,
    data: Octets,
    /// For a command that was too large for one entry: which part of it this is.
    extensions: Octets,
}

impl Entry {
    fn decode(coding: Coding, bytes: &[u8]) -> Result<Entry, String> {
        match coding {
            Coding::Msgpack => msgpack::from_slice(bytes).map_err(|error| error.to_string()),
            Coding::Binary => Entry::decode_binary(bytes).map_err(|error| error.to_string()),
        }
    }

    fn decode_binary(bytes: &[u8]) -> protobuf::ProtobufResult<Entry> {
        let mut input = CodedInputStream::from_bytes(bytes);
        let (index, term) = (input.read_raw_varint64()?, input.read_raw_varint64()?);
        let kind = input.read_raw_varint64()?;
        let (data, extensions) = (input.read_bytes()?, input.read_bytes()?);
        Ok(Entry { index, term, kind, data: Octets(data.into()), extensions: Octets(extensions.into()) })
    }
}

/// Which part of a command an entry holds.
#[derive(Debug, Default)]
struct Part {
    operation: u64,
    number: usize,
    count: usize,
}

impl Part {
    fn decode(bytes: &[u8]) -> protobuf::ProtobufResult<Part> {
        let mut input = CodedInputStream::from_bytes(bytes);
        let mut part = Part::default();
        while !input.eof()? {
            match input.read_tag_unpack()? {
                (1, _) => part.operation = input.read_uint64()?,
                (2, _) => part.number = usize::try_from(input.read_uint32()?).unwrap_or(usize::MAX),
                (3, _) => part.count = usize::try_from(input.read_uint32()?).unwrap_or(usize::MAX),
                (_, kind) => input.skip_field(kind)?,
            }
        }
        Ok(part)
    }
}

/// A state that the entries of a log are applied to, one after the other.
#[derive(Debug)]
pub struct Replay {
    state: State,
    term: u64,
    /// The index of the entry that comes next.
    next: u64,
    entries: u64,
    parts: BTreeMap<u64, Vec<Option<Bytes>>>,
    passed_over: BTreeMap<String, u64>,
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
    /// How many entries of each kind were skipped, because this version does not support them.
    pub passed_over: BTreeMap<String, u64>,
}

impl Default for Replay {
    fn default() -> Self {
        Replay {
            state: State::default(),
            term: 0,
            next: 1,
            entries: 0,
            parts: BTreeMap::new(),
            passed_over: BTreeMap::new(),
        }
    }
}

impl Replay {
    /// Begins with the `state.bin` of a snapshot, which was taken at this index and term.
    pub fn after_snapshot(state: impl Read, index: u64, term: u64) -> Result<Replay, codec::Error> {
        Ok(Replay { state: codec::read_state(state, Limits::default())?, term, next: index + 1, ..Replay::default() })
    }

    /// Applies the next entry. Those that the snapshot includes are skipped.
    pub fn add(&mut self, coding: Coding, bytes: &[u8]) -> Result<(), String> {
        let entry = Entry::decode(coding, bytes).map_err(|error| format!("entry {}: {error}", self.next))?;
        if entry.index < self.next {
            return Ok(());
        }
        if entry.index > self.next {
            return Err(format!("the entries {} to {} are missing", self.next, entry.index - 1));
        }
        if entry.term != self.term {
            // Consul drops the parts of an incomplete command when the term changes.
            self.parts.clear();
        }
        (self.next, self.term) = (entry.index + 1, entry.term);
        self.entries += 1;
        if entry.kind != COMMAND {
            return Ok(());
        }
        let index = entry.index;
        let applied = if entry.extensions.0.is_empty() {
            self.apply(index, &entry.data.0)
        } else {
            match self.complete(&entry) {
                Ok(Some(data)) => self.apply(index, &data),
                Ok(None) => Ok(()),
                Err(error) => Err(error),
            }
        };
        applied.map_err(|error| format!("entry {index}: {error}"))
    }

    /// Buffers one part of a command. Returns the whole command once the last part arrives.
    fn complete(&mut self, entry: &Entry) -> Result<Option<Vec<u8>>, String> {
        let part = Part::decode(&entry.extensions.0).map_err(|error| error.to_string())?;
        if part.count > PARTS_MAX || part.number >= part.count {
            return Err(format!("part {} of {} of a command", part.number, part.count));
        }
        let parts = self.parts.entry(part.operation).or_insert_with(|| vec![None; part.count]);
        let Some(place) = parts.get_mut(part.number) else { return Err("a command has too many parts".to_owned()) };
        *place = Some(entry.data.0.clone());
        if part.number + 1 < part.count {
            return Ok(None);
        }
        let parts = self.parts.remove(&part.operation).unwrap_or_default();
        let whole: Option<Vec<Bytes>> = parts.into_iter().collect();
        whole.map(|parts| Some(parts.concat())).ok_or_else(|| "the first parts of a command are missing".to_owned())
    }

    fn apply(&mut self, index: u64, data: &[u8]) -> Result<(), String> {
        if let Some(kind) = unknown_config_entry(data) {
            *self.passed_over.entry(format!("ConfigEntry {kind}")).or_default() += 1;
            return Ok(());
        }
        // Consul assigns virtual IPs once its leader has set this key.
        if self.state.system_metadata("virtual-ips").is_some()
            && let Some(command) = state::virtual_ip::enabling(&self.state)
        {
            self.state.apply(Index(index), command);
        }
        match codec::decode(data) {
            Ok(Some(command)) => {
                self.state.apply(Index(index), command);
            }
            Ok(None) => {}
            Err(codec::Error::UnknownKind(number)) => {
                let kind = MessageType::new(number).map_or_else(|| number.to_string(), |kind| kind.to_string());
                *self.passed_over.entry(kind).or_default() += 1;
            }
            Err(error) => return Err(error.to_string()),
        }
        Ok(())
    }

    #[must_use]
    pub fn finish(self) -> Replayed {
        let Replay { state, term, next, entries, passed_over, .. } = self;
        Replayed { state, index: next - 1, term, entries, passed_over }
    }
}

/// The kind of a config entry, if this version does not support it.
fn unknown_config_entry(data: &[u8]) -> Option<String> {
    let record = log_entry::split(data).filter(|record| record.kind == MessageType::CONFIG_ENTRY)?;
    let kind = ConfigEntry::kind_of_packed(&RawValue::new(Bytes::copy_from_slice(record.body)).ok()?).ok()?;
    (!KINDS.contains(&&*kind)).then_some(kind)
}

#[cfg(test)]
mod tests {
    use state::Command;
    use state::kv::{Entry, KvsRequest, Octets, Op};

    use super::{Coding, Replay};
    use crate::codec;

    fn varint(mut value: u64, out: &mut Vec<u8>) {
        while value > 127 {
            out.push(u8::try_from(value % 128).unwrap() | 128);
            value /= 128;
        }
        out.push(u8::try_from(value).unwrap());
    }

    fn entry(index: u64, kind: u64, data: &[u8], extensions: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        [index, 2, kind].into_iter().for_each(|value| varint(value, &mut out));
        for part in [data, extensions] {
            varint(part.len() as u64, &mut out);
            out.extend_from_slice(part);
        }
        out.extend_from_slice(b"\x01 a time");
        out
    }

    fn put(key: &str) -> Vec<u8> {
        let dir_ent = Entry { key: key.into(), value: Octets::copied(b"v"), ..Entry::default() };
        codec::encode(&Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() })).unwrap()
    }

    #[test]
    fn commands_are_applied_in_order_and_unknown_ones_counted() {
        let mut replay = Replay::default();
        let large = put("large");
        let (first, second) = large.split_at(5);
        for bytes in [
            entry(1, 5, b"configuration", b""),
            entry(2, 0, &put("a"), b""),
            entry(2, 0, &put("again"), b""),
            entry(3, 0, first, &[8, 9, 16, 0, 24, 2]),
            entry(4, 0, second, &[8, 9, 16, 1, 24, 2]),
            entry(5, 0, &[30, 0xc0], b""),
        ] {
            replay.add(Coding::Binary, &bytes).unwrap();
        }
        assert_eq!(replay.add(Coding::Binary, &entry(9, 1, b"", b"")).unwrap_err(), "the entries 6 to 8 are missing");
        let replayed = replay.finish();
        assert_eq!((replayed.index, replayed.term, replayed.entries), (5, 2, 5));
        assert_eq!(replayed.passed_over.into_iter().collect::<Vec<_>>(), [("FederationState".to_owned(), 1)]);
        let keys: Vec<_> = replayed
            .state
            .records()
            .filter_map(|record| match record {
                state::snapshot::Record::Kv(entry) => Some((entry.key.to_string(), entry.modify_index.0)),
                _ => None,
            })
            .collect();
        assert_eq!(keys, [("a".to_owned(), 2), ("large".to_owned(), 4)]);
    }

    #[test]
    fn unreadable_entries_are_errors() {
        for (bytes, part) in [
            (entry(1, 0, &[2, 0xc1], b""), "entry 1: "),
            (entry(1, 0, b"part", &[8, 9, 16, 1, 24, 2]), "entry 1: the first parts of a command are missing"),
            (entry(1, 0, b"part", &[8, 9, 16, 2, 24, 2]), "entry 1: part 2 of 2"),
            (vec![1], "entry 1: "),
        ] {
            let error = Replay::default().add(Coding::Binary, &bytes).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }
}
