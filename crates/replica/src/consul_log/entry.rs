//! The entries of Consul's log, and commands that are split over several of them.

use std::collections::BTreeMap;

use bytes::Bytes;
use protobuf::CodedInputStream;
use serde::Deserialize;
use state::kv::Octets;
use wire::msgpack;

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
/// The extensions of the checkpoints of `raft_logstore.verification` begin with this.
const VERIFICATION: [u8; 8] = [0x03, 0xa5, 0x92, 0x03, 0xd6, 0xf9, 0xd1, 0xaf];
/// A command has at most this many parts, each of 512 KiB.
const PARTS_MAX: usize = 4096;

/// An entry as Consul stores it, without its timestamp.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Entry {
    pub index: u64,
    pub term: u64,
    #[serde(rename = "Type")]
    kind: u64,
    data: Octets,
    /// For a command that was too large for one entry: which part of it this is.
    extensions: Octets,
}

impl Entry {
    pub(super) fn decode(coding: Coding, bytes: &[u8]) -> Result<Entry, String> {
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

/// The parts of incomplete commands, by operation.
#[derive(Debug, Clone, Default)]
pub(super) struct Parts(BTreeMap<u64, Vec<Option<Bytes>>>);

impl Parts {
    /// Reads the record in which a snapshot keeps them.
    pub(super) fn from_record(body: &[u8]) -> Result<Parts, msgpack::Error> {
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        struct Stored {
            chunk_map: BTreeMap<u64, Vec<Option<Entry>>>,
        }
        let data = |parts: Vec<Option<Entry>>| parts.into_iter().map(|part| Some(part?.data.0)).collect();
        let stored: Stored = msgpack::from_slice(body)?;
        Ok(Parts(stored.chunk_map.into_iter().map(|(operation, parts)| (operation, data(parts))).collect()))
    }

    /// The command that this entry holds or completes.
    pub(super) fn command(&mut self, entry: Entry) -> Result<Option<Bytes>, String> {
        if entry.kind != COMMAND || entry.extensions.0.starts_with(&VERIFICATION) {
            Ok(None)
        } else if entry.extensions.0.is_empty() {
            Ok(Some(entry.data.0))
        } else {
            Ok(self.complete(&entry)?.map(Bytes::from))
        }
    }

    /// Buffers one part of a command. Returns the whole command once the last part arrives.
    fn complete(&mut self, entry: &Entry) -> Result<Option<Vec<u8>>, String> {
        let part = Part::decode(&entry.extensions.0).map_err(|error| error.to_string())?;
        if part.count > PARTS_MAX || part.number >= part.count {
            return Err(format!("part {} of {} of a command", part.number, part.count));
        }
        let parts = self.0.entry(part.operation).or_insert_with(|| vec![None; part.count]);
        let Some(place) = parts.get_mut(part.number) else { return Err("a command has too many parts".to_owned()) };
        *place = Some(entry.data.0.clone());
        if part.number + 1 < part.count {
            return Ok(None);
        }
        let parts = self.0.remove(&part.operation).unwrap_or_default();
        let whole: Option<Vec<Bytes>> = parts.into_iter().collect();
        whole.map(|parts| Some(parts.concat())).ok_or_else(|| "the first parts of a command are missing".to_owned())
    }
}
