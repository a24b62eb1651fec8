//! The entries of Consul's log, and commands that are split over several of them.

use std::collections::BTreeMap;

use bridge::Entry;
use bytes::Bytes;
use protobuf::CodedInputStream;
use serde::Deserialize;
use state::migration::Parts;
use wire::msgpack;

/// How the entries are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coding {
    /// In `raft.db`.
    Msgpack,
    /// In the segments of a write-ahead log.
    Binary,
}

/// The extensions of the checkpoints of `raft_logstore.verification` begin with this.
const VERIFICATION: [u8; 8] = [0x03, 0xa5, 0x92, 0x03, 0xd6, 0xf9, 0xd1, 0xaf];
/// A command has at most this many parts, each of 512 KiB.
const PARTS_MAX: usize = 4096;

impl Coding {
    /// The index of an entry.
    pub fn index_of(self, entry: &[u8]) -> Result<u64, String> {
        decode(self, entry).map(|entry| entry.index)
    }
}

pub(super) fn decode(coding: Coding, bytes: &[u8]) -> Result<Entry, String> {
    match coding {
        Coding::Msgpack => msgpack::from_slice(bytes).map_err(|error| error.to_string()),
        Coding::Binary => decode_binary(bytes).map_err(|error| error.to_string()),
    }
}

fn decode_binary(bytes: &[u8]) -> protobuf::ProtobufResult<Entry> {
    let mut input = CodedInputStream::from_bytes(bytes);
    let (index, term) = (input.read_raw_varint64()?, input.read_raw_varint64()?);
    let kind = input.read_raw_varint64()?;
    let (data, extensions) = (input.read_bytes()?, input.read_bytes()?);
    Ok(Entry { index, term, kind, data: data.into(), extensions: extensions.into() })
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

/// Reads the record in which a snapshot keeps the parts of incomplete commands.
pub(super) fn parts_of_record(body: &[u8]) -> Result<Parts, msgpack::Error> {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Stored {
        chunk_map: BTreeMap<u64, Vec<Option<Entry>>>,
    }
    let data = |parts: Vec<Option<Entry>>| parts.into_iter().map(|part| Some(part?.data)).collect();
    let stored: Stored = msgpack::from_slice(body)?;
    Ok(stored.chunk_map.into_iter().map(|(operation, parts)| (operation, data(parts))).collect())
}

/// The command that this entry holds or completes.
pub(super) fn command(parts: &mut Parts, entry: Entry) -> Result<Option<Bytes>, String> {
    if entry.kind != Entry::COMMAND || entry.extensions.starts_with(&VERIFICATION) {
        Ok(None)
    } else if entry.extensions.is_empty() {
        Ok(Some(entry.data))
    } else {
        Ok(complete(parts, entry)?.map(Bytes::from))
    }
}

/// Buffers one part of a command. Returns the whole command once the last part arrives.
fn complete(all: &mut Parts, entry: Entry) -> Result<Option<Vec<u8>>, String> {
    let part = Part::decode(&entry.extensions).map_err(|error| error.to_string())?;
    if part.count > PARTS_MAX || part.number >= part.count {
        return Err(format!("part {} of {} of a command", part.number, part.count));
    }
    let parts = all.entry(part.operation).or_insert_with(|| vec![None; part.count]);
    let Some(place) = parts.get_mut(part.number) else { return Err("a command has too many parts".to_owned()) };
    *place = Some(entry.data);
    if part.number + 1 < part.count {
        return Ok(None);
    }
    let parts = all.remove(&part.operation).unwrap_or_default();
    let whole: Option<Vec<Bytes>> = parts.into_iter().collect();
    whole.map(|parts| Some(parts.concat())).ok_or_else(|| "the first parts of a command are missing".to_owned())
}
