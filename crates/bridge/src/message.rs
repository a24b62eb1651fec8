//! The Raft calls of Consul's servers (`hashicorp/raft`, protocol version 3).
//!
//! A request is a type byte and a msgpack map. A reply is an error text, which is empty for success, and a map.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use wire::msgpack;

use crate::{Configuration, Entry, Identity, Position};

const PROTOCOL_VERSION: u64 = 3;
const SNAPSHOT_VERSION: u64 = 1;

const APPEND: u8 = 0;
const VOTE: u8 = 1;
const SNAPSHOT: u8 = 2;
const TIMEOUT_NOW: u8 = 3;
const PRE_VOTE: u8 = 4;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    Append(Append),
    Vote(Vote),
    /// Asks whether a vote would be granted. It changes nothing.
    PreVote(Vote),
    Snapshot(Snapshot),
    /// Makes the receiver start an election at once.
    TimeoutNow,
}

/// A heartbeat has only a term.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Append {
    pub term: u64,
    pub previous: Position,
    pub entries: Vec<Entry>,
    pub commit: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vote {
    pub term: u64,
    pub last: Position,
    /// Without this, a server that knows a leader refuses.
    pub is_transfer: bool,
}

/// It is followed by `size` bytes of `state.bin`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    pub term: u64,
    pub last: Position,
    pub configuration: Configuration,
    pub size: u64,
}

/// The reply to any request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reply {
    pub term: u64,
    pub last_index: u64,
    pub is_accepted: bool,
}

/// Why a message cannot be used.
#[derive(Debug)]
pub enum Error {
    Unreadable(msgpack::Error),
    UnknownType(u8),
    UnknownVersion(u64),
    /// The entries do not follow each other.
    Gap,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Unreadable(error) => error.fmt(f),
            Error::UnknownType(kind) => write!(f, "Raft calls of type {kind} are not supported yet"),
            Error::UnknownVersion(version) => write!(f, "version {version} of a Raft message is not supported"),
            Error::Gap => f.write_str("the entries of a Raft call do not follow each other"),
        }
    }
}

impl std::error::Error for Error {}

impl From<msgpack::Error> for Error {
    fn from(error: msgpack::Error) -> Self {
        Error::Unreadable(error)
    }
}

/// The fields of all requests. Consul ignores those that a type does not have.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RequestFields {
    protocol_version: u64,
    #[serde(rename = "ID")]
    id: String,
    addr: String,
    term: u64,
    prev_log_entry: u64,
    prev_log_term: u64,
    entries: Vec<Entry>,
    leader_commit_index: u64,
    last_log_index: u64,
    last_log_term: u64,
    leadership_transfer: bool,
    snapshot_version: u64,
    configuration: Bytes,
    configuration_index: u64,
    size: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ReplyFields {
    protocol_version: u64,
    #[serde(rename = "ID")]
    id: String,
    addr: String,
    term: u64,
    last_log: u64,
    success: bool,
    granted: bool,
    no_retry_backoff: bool,
}

/// Whether a Raft connection that begins with these bytes comes from Consul. The second is the head of a map, where
/// Curule's servers send the high byte of a short length.
#[must_use]
pub fn is_from_consul([_, second]: [u8; 2]) -> bool {
    second >= 0x80
}

impl Request {
    /// Decodes the map that follows the type byte. Also returns the sender.
    pub fn decode(kind: u8, body: &[u8]) -> Result<(Identity, Request), Error> {
        let fields: RequestFields = msgpack::from_slice(body)?;
        if fields.protocol_version != PROTOCOL_VERSION {
            return Err(Error::UnknownVersion(fields.protocol_version));
        }
        let (term, last) = (fields.term, Position { term: fields.last_log_term, index: fields.last_log_index });
        let vote = Vote { term, last, is_transfer: fields.leadership_transfer };
        let request = match kind {
            APPEND => {
                let previous = Position { term: fields.prev_log_term, index: fields.prev_log_entry };
                let follows = |(entry, step): (&Entry, u64)| previous.index.checked_add(step) == Some(entry.index);
                if !fields.entries.iter().zip(1..).all(follows) {
                    return Err(Error::Gap);
                }
                Request::Append(Append { term, previous, entries: fields.entries, commit: fields.leader_commit_index })
            }
            VOTE => Request::Vote(vote),
            PRE_VOTE => Request::PreVote(vote),
            SNAPSHOT if fields.snapshot_version != SNAPSHOT_VERSION => {
                return Err(Error::UnknownVersion(fields.snapshot_version));
            }
            SNAPSHOT => {
                let configuration = Configuration::decode(fields.configuration_index, &fields.configuration)?;
                Request::Snapshot(Snapshot { term, last, configuration, size: fields.size })
            }
            TIMEOUT_NOW => Request::TimeoutNow,
            unknown => return Err(Error::UnknownType(unknown)),
        };
        Ok((Identity { id: fields.id, address: fields.addr }, request))
    }

    /// The type byte and the map.
    #[must_use]
    pub fn encode(&self, from: &Identity) -> Vec<u8> {
        let (id, addr) = (from.id.clone(), from.address.clone());
        let mut fields = RequestFields { protocol_version: PROTOCOL_VERSION, id, addr, ..RequestFields::default() };
        let kind = match self {
            Request::Append(Append { term, previous, entries, commit }) => {
                (fields.term, fields.prev_log_entry, fields.prev_log_term) = (*term, previous.index, previous.term);
                (fields.entries, fields.leader_commit_index) = (entries.clone(), *commit);
                APPEND
            }
            Request::Vote(Vote { term, last, is_transfer }) | Request::PreVote(Vote { term, last, is_transfer }) => {
                (fields.term, fields.last_log_index, fields.last_log_term) = (*term, last.index, last.term);
                fields.leadership_transfer = *is_transfer;
                if matches!(self, Request::Vote(_)) { VOTE } else { PRE_VOTE }
            }
            Request::Snapshot(Snapshot { term, last, configuration, size }) => {
                (fields.term, fields.last_log_index, fields.last_log_term) = (*term, last.index, last.term);
                (fields.configuration, fields.configuration_index) =
                    (configuration.encode().into(), configuration.index);
                (fields.snapshot_version, fields.size) = (SNAPSHOT_VERSION, *size);
                SNAPSHOT
            }
            Request::TimeoutNow => TIMEOUT_NOW,
        };
        let mut bytes = vec![kind];
        msgpack::write_to(&mut bytes, &fields).expect("numbers and texts can be encoded");
        bytes
    }
}

impl Reply {
    /// Decodes the two values of a reply. The inner error is the text with which the server has refused the call.
    pub fn decode(error: &[u8], body: &[u8]) -> Result<Result<Reply, String>, Error> {
        let error: String = msgpack::from_slice(error)?;
        if !error.is_empty() {
            return Ok(Err(error));
        }
        let ReplyFields { term, last_log, success, granted, .. } = msgpack::from_slice(body)?;
        Ok(Ok(Reply { term, last_index: last_log, is_accepted: success || granted }))
    }

    /// The two values of a reply.
    #[must_use]
    pub fn encode(reply: Result<Reply, &str>, from: &Identity) -> Vec<u8> {
        let Reply { term, last_index, is_accepted } =
            reply.unwrap_or(Reply { term: 0, last_index: 0, is_accepted: false });
        let fields = ReplyFields {
            protocol_version: PROTOCOL_VERSION,
            id: from.id.clone(),
            addr: from.address.clone(),
            term,
            last_log: last_index,
            success: is_accepted,
            granted: is_accepted,
            no_retry_backoff: true,
        };
        let mut bytes = msgpack::to_vec(reply.err().unwrap_or_default()).expect("a text can be encoded");
        msgpack::write_to(&mut bytes, &fields).expect("numbers and texts can be encoded");
        bytes
    }
}
