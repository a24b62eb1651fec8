//! Encodes commands and snapshot records as Consul does: a message type byte followed by a msgpack body.

use std::fmt;
use std::io::{Read, Write};
use std::sync::Arc;

use prost::Message;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use state::acl::AclCommand;
use state::ca::CaCommand;
use state::catalog::RegisterRequest;
use state::config_entry::{ConfigEntryRequest, Entry, KINDS, Op};
use state::federation_state::FederationStateRequest;
use state::kv::extension::Extension;
use state::kv::{EntryRecord, Key};
use state::member::MemberRecord;
use state::peering::PeeringCommand;
use state::receipt::WriteId;
use state::snapshot::{Foreign, Record, Restore};
use state::timeline::TimelineRecord;
use state::tombstone::Tombstone;
use state::{Command, Index, Level, Limits, State};
use wire::log_entry::{self, MessageType};
use wire::msgpack::{self, RawValue};
use wire::state_bin;

/// The highest id that Consul is known to use.
const LAST_KNOWN: u8 = 45;
/// Feature gates, since Consul 2.1.
const FEATURE_GATES: MessageType = MessageType::new(45).expect("the highest bit is not set");
/// Our own record of a lock-delay.
const LOCK_DELAY: MessageType = match MessageType::new(121) {
    Some(kind) => kind,
    None => panic!("the highest bit is not set"),
};
/// Curule's record type for the index at which an archive was restored.
const RESTORED: MessageType = match MessageType::new(122) {
    Some(kind) => kind,
    None => panic!("the highest bit is not set"),
};
/// Curule's entry and record for the feature level. Older versions must not skip it.
const FEATURE_LEVEL: MessageType = MessageType::new(123).expect("the highest bit is not set");
/// Curule's entry that writes and deletes several config entries.
const CONFIG_ENTRY_BATCH: MessageType = MessageType::new(125).expect("the highest bit is not set");
/// Curule's entry and record for a live migration.
pub(crate) const MIGRATION: MessageType = MessageType::new(126).expect("the highest bit is not set");
/// Curule's entry that deletes expired keys.
const KEY_EXPIRY: MessageType = MessageType::new(119).expect("the highest bit is not set");
/// Curule's entry about the history of keys.
const KEY_HISTORY: MessageType = MessageType::new(118).expect("the highest bit is not set");
/// Curule's entry about the members of a managed cluster.
const MEMBER: MessageType = MessageType::new(117).expect("the highest bit is not set");
/// Curule's record of receipts, and its entry with a [`WriteId`]. The entry of the write's command follows that.
const RECEIPT: MessageType = MessageType::new(112).expect("the highest bit is not set");
/// The row of the index table that carries TTLs, history, members and timelines. Consul stores the row, with the index zero.
const EXTENSION_ROW: &str = "curule-extension";
/// Flags entries that older versions may skip.
pub(crate) const IGNORABLE: u8 = 128;

/// An invalid command or record.
#[derive(Debug)]
pub enum Error {
    Empty,
    UnknownKind(u8),
    UnknownLevel(Level),
    Body(msgpack::Error),
    Protobuf(prost::DecodeError),
    State(state_bin::Error),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Empty => f.write_str("empty entry"),
            Error::UnknownKind(kind) => write!(f, "unknown message type {kind}"),
            Error::UnknownLevel(level) => {
                write!(f, "it needs feature level {level}, and this version supports {}", Level::LATEST)
            }
            Error::Body(error) => error.fmt(f),
            Error::Protobuf(error) => error.fmt(f),
            Error::State(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for Error {}

impl From<msgpack::Error> for Error {
    fn from(error: msgpack::Error) -> Self {
        Error::Body(error)
    }
}

impl From<state_bin::Error> for Error {
    fn from(error: state_bin::Error) -> Self {
        Error::State(error)
    }
}

/// Encodes a command as a log entry.
pub fn encode(command: &Command) -> Result<Vec<u8>, Error> {
    let entry = match command {
        Command::Register(request) => log_entry::encode(MessageType::REGISTER, request),
        Command::Deregister(request) => log_entry::encode(MessageType::DEREGISTER, request),
        Command::Kvs(request) => log_entry::encode(MessageType::KVS, request),
        Command::KeyExpiry(request) => log_entry::encode(KEY_EXPIRY, request),
        Command::KeyHistory(request) => log_entry::encode(KEY_HISTORY, request),
        Command::Session(request) => log_entry::encode(MessageType::SESSION, request),
        Command::Tombstone(request) => log_entry::encode(MessageType::TOMBSTONE, request),
        Command::CoordinateBatchUpdate(batch) => {
            // Compat: Consul marks this entry as ignorable, for servers that predate coordinates.
            let entry = log_entry::encode(MessageType::COORDINATE_BATCH_UPDATE, batch);
            entry.map(ignorable)
        }
        Command::PreparedQuery(request) => log_entry::encode(MessageType::PREPARED_QUERY, request),
        Command::Txn(request) => log_entry::encode(MessageType::TXN, request),
        Command::Autopilot(request) => log_entry::encode(MessageType::AUTOPILOT, request),
        Command::ConfigEntry(request) => log_entry::encode(MessageType::CONFIG_ENTRY, request),
        Command::ConfigEntryBatch(batch) => log_entry::encode(CONFIG_ENTRY_BATCH, batch),
        Command::Intention(request) => log_entry::encode(MessageType::INTENTION, request),
        Command::ManualIps(request) => log_entry::encode(MessageType::UPDATE_VIRTUAL_IP, request),
        Command::FeatureGate(update) => log_entry::encode(FEATURE_GATES, update).map(ignorable),
        Command::FeatureLevel(level) => log_entry::encode(FEATURE_LEVEL, level),
        Command::Member(command) => log_entry::encode(MEMBER, command),
        Command::Acl(command) => encode_acl(command),
        Command::Ca(CaCommand::Change(request)) => log_entry::encode(MessageType::CONNECT_CA, request),
        Command::Ca(CaCommand::Leaf(request)) => {
            log_entry::encode(MessageType::CONNECT_CA_LEAF, request).map(ignorable)
        }
        Command::SystemMetadata(request) => log_entry::encode(MessageType::SYSTEM_METADATA, request),
        Command::Peering(command) => encode_peering(command),
        Command::FederationState(request) => log_entry::encode(MessageType::FEDERATION_STATE, request),
    };
    Ok(entry?)
}

/// Consul's form of [`CaCommand::Leaf`].
pub(crate) fn consul_leaf() -> Vec<u8> {
    let request = std::collections::BTreeMap::from([("Op", "increment-index")]);
    ignorable(log_entry::encode(MessageType::CONNECT_CA_LEAF, &request).expect("texts can be encoded"))
}

fn ignorable(mut entry: Vec<u8>) -> Vec<u8> {
    entry[0] |= IGNORABLE;
    entry
}

fn encode_acl(command: &AclCommand) -> Result<Vec<u8>, msgpack::Error> {
    match command {
        AclCommand::Legacy(request) => log_entry::encode(MessageType::LEGACY_ACL, request),
        AclCommand::Bootstrap(request) => log_entry::encode(MessageType::ACL_BOOTSTRAP, request),
        AclCommand::TokenSet(batch) => log_entry::encode(MessageType::ACL_TOKEN_SET, batch),
        AclCommand::TokenDelete(batch) => log_entry::encode(MessageType::ACL_TOKEN_DELETE, batch),
        AclCommand::PolicySet(batch) => log_entry::encode(MessageType::ACL_POLICY_SET, batch),
        AclCommand::PolicyDelete(batch) => log_entry::encode(MessageType::ACL_POLICY_DELETE, batch),
        AclCommand::RoleSet(batch) => log_entry::encode(MessageType::ACL_ROLE_SET, batch),
        AclCommand::RoleDelete(batch) => log_entry::encode(MessageType::ACL_ROLE_DELETE, batch),
        AclCommand::BindingRuleSet(batch) => log_entry::encode(MessageType::ACL_BINDING_RULE_SET, batch),
        AclCommand::BindingRuleDelete(batch) => log_entry::encode(MessageType::ACL_BINDING_RULE_DELETE, batch),
        AclCommand::AuthMethodSet(batch) => log_entry::encode(MessageType::ACL_AUTH_METHOD_SET, batch),
        AclCommand::AuthMethodDelete(batch) => log_entry::encode(MessageType::ACL_AUTH_METHOD_DELETE, batch),
    }
}

/// Apart from imports, these entries are protobuf.
fn encode_peering(command: &PeeringCommand) -> Result<Vec<u8>, msgpack::Error> {
    let (kind, body) = match command {
        PeeringCommand::Import(request) => return log_entry::encode(MessageType::REGISTER, request),
        PeeringCommand::Write(request) => (MessageType::PEERING_WRITE, request.encode_to_vec()),
        PeeringCommand::Delete(named) => (MessageType::PEERING_DELETE, named.encode_to_vec()),
        PeeringCommand::Terminate(named) => (MessageType::PEERING_TERMINATE_BY_ID, named.encode_to_vec()),
        PeeringCommand::Bundle(request) => (MessageType::PEERING_TRUST_BUNDLE_WRITE, request.encode_to_vec()),
        PeeringCommand::DeleteBundle(named) => (MessageType::PEERING_TRUST_BUNDLE_DELETE, named.encode_to_vec()),
        PeeringCommand::Secrets(request) => (MessageType::PEERING_SECRETS_WRITE, request.encode_to_vec()),
    };
    Ok(log_entry::join(kind, &body))
}

fn protobuf(message: &impl Message) -> bytes::Bytes {
    message.encode_to_vec().into()
}

fn peering<T: Message + Default>(command: fn(T) -> PeeringCommand, body: &[u8]) -> Result<Command, Error> {
    T::decode(body).map(|request| Command::Peering(command(request))).map_err(Error::Protobuf)
}

/// The command's name in metrics (`consul.fsm.<name>`).
#[must_use]
pub fn word(command: &Command) -> &'static str {
    match command {
        Command::Register(_) => "register",
        Command::Deregister(_) => "deregister",
        Command::Kvs(_) => "kvs",
        Command::KeyExpiry(_) => "kvs.expiry",
        Command::KeyHistory(_) => "kvs.history",
        Command::Session(_) => "session",
        Command::Tombstone(_) => "tombstone",
        Command::CoordinateBatchUpdate(_) => "coordinate.batch-update",
        Command::PreparedQuery(_) => "prepared-query",
        Command::Txn(_) => "txn",
        Command::Autopilot(_) => "autopilot",
        Command::ConfigEntry(_) => "config_entry",
        Command::ConfigEntryBatch(_) => "config_entry.batch",
        Command::Intention(_) => "intention",
        Command::ManualIps(_) => "virtual_ip",
        Command::SystemMetadata(_) => "system_metadata",
        Command::FeatureGate(_) => "feature_gate",
        Command::FeatureLevel(_) => "feature_level",
        Command::Member(_) => "member",
        Command::Peering(PeeringCommand::Import(_)) => "register",
        Command::Peering(_) => "peering",
        Command::FederationState(_) => "federation_state",
        Command::Ca(CaCommand::Change(_)) => "ca",
        Command::Ca(CaCommand::Leaf(_)) => "ca.leaf",
        Command::Acl(AclCommand::Legacy(_)) => "acl",
        Command::Acl(AclCommand::Bootstrap(_) | AclCommand::TokenSet(_) | AclCommand::TokenDelete(_)) => "acl.token",
        Command::Acl(AclCommand::PolicySet(_) | AclCommand::PolicyDelete(_)) => "acl.policy",
        Command::Acl(AclCommand::RoleSet(_) | AclCommand::RoleDelete(_)) => "acl.role",
        Command::Acl(AclCommand::BindingRuleSet(_) | AclCommand::BindingRuleDelete(_)) => "acl.bindingrule",
        Command::Acl(AclCommand::AuthMethodSet(_) | AclCommand::AuthMethodDelete(_)) => "acl.authmethod",
    }
}

/// Puts the identity of a write before its entry. With an empty entry, the result is a barrier.
#[must_use]
pub fn with_id(id: &WriteId, entry: &[u8]) -> Vec<u8> {
    [&[RECEIPT.number()], &id.encode_length_delimited_to_vec()[..], entry].concat()
}

/// Decodes the command of a log entry. Returns `None` if it has none.
pub fn decode(entry: &[u8]) -> Result<Option<Command>, Error> {
    Ok(decode_with_id(entry)?.1)
}

/// Like [`decode`], with the identity of the write.
pub fn decode_with_id(entry: &[u8]) -> Result<(Option<WriteId>, Option<Command>), Error> {
    let Some(mut rest) = entry.strip_prefix(&[RECEIPT.number()]) else { return Ok((None, decode_command(entry)?)) };

    let id = WriteId::decode_length_delimited(&mut rest).map_err(Error::Protobuf)?;
    Ok((Some(id), if rest.is_empty() { None } else { decode_command(rest)? }))
}

fn decode_command(entry: &[u8]) -> Result<Option<Command>, Error> {
    let log_entry::Record { kind, ignorable, body } = log_entry::split(entry).ok_or(Error::Empty)?;
    let command = match kind {
        MessageType::REGISTER => match msgpack::from_slice::<RegisterRequest>(body)? {
            local if local.peer_name.is_empty() => Command::Register(local),
            imported => Command::Peering(PeeringCommand::Import(Box::new(imported))),
        },
        MessageType::DEREGISTER => Command::Deregister(msgpack::from_slice(body)?),
        MessageType::KVS => Command::Kvs(msgpack::from_slice(body)?),
        KEY_EXPIRY => Command::KeyExpiry(msgpack::from_slice(body)?),
        KEY_HISTORY => Command::KeyHistory(msgpack::from_slice(body)?),
        MessageType::SESSION => Command::Session(msgpack::from_slice(body)?),
        MessageType::TOMBSTONE => Command::Tombstone(msgpack::from_slice(body)?),
        MessageType::COORDINATE_BATCH_UPDATE => Command::CoordinateBatchUpdate(msgpack::from_slice(body)?),
        MessageType::PREPARED_QUERY => Command::PreparedQuery(msgpack::from_slice(body)?),
        MessageType::TXN => Command::Txn(msgpack::from_slice(body)?),
        MessageType::AUTOPILOT => Command::Autopilot(msgpack::from_slice(body)?),
        MessageType::CONFIG_ENTRY => Command::ConfigEntry(msgpack::from_slice(body)?),
        CONFIG_ENTRY_BATCH => Command::ConfigEntryBatch(msgpack::from_slice(body)?),
        MessageType::INTENTION => Command::Intention(msgpack::from_slice(body)?),
        MessageType::UPDATE_VIRTUAL_IP => Command::ManualIps(msgpack::from_slice(body)?),
        MessageType::LEGACY_ACL => Command::Acl(AclCommand::Legacy(msgpack::from_slice(body)?)),
        MessageType::ACL_BOOTSTRAP => Command::Acl(AclCommand::Bootstrap(msgpack::from_slice(body)?)),
        MessageType::ACL_TOKEN_SET => Command::Acl(AclCommand::TokenSet(msgpack::from_slice(body)?)),
        MessageType::ACL_TOKEN_DELETE => Command::Acl(AclCommand::TokenDelete(msgpack::from_slice(body)?)),
        MessageType::ACL_POLICY_SET => Command::Acl(AclCommand::PolicySet(msgpack::from_slice(body)?)),
        MessageType::ACL_POLICY_DELETE => Command::Acl(AclCommand::PolicyDelete(msgpack::from_slice(body)?)),
        MessageType::ACL_ROLE_SET => Command::Acl(AclCommand::RoleSet(msgpack::from_slice(body)?)),
        MessageType::ACL_ROLE_DELETE => Command::Acl(AclCommand::RoleDelete(msgpack::from_slice(body)?)),
        MessageType::ACL_BINDING_RULE_SET => Command::Acl(AclCommand::BindingRuleSet(msgpack::from_slice(body)?)),
        MessageType::ACL_BINDING_RULE_DELETE => Command::Acl(AclCommand::BindingRuleDelete(msgpack::from_slice(body)?)),
        MessageType::ACL_AUTH_METHOD_SET => Command::Acl(AclCommand::AuthMethodSet(msgpack::from_slice(body)?)),
        MessageType::ACL_AUTH_METHOD_DELETE => Command::Acl(AclCommand::AuthMethodDelete(msgpack::from_slice(body)?)),
        MessageType::SYSTEM_METADATA => Command::SystemMetadata(msgpack::from_slice(body)?),
        MessageType::CONNECT_CA => Command::Ca(CaCommand::Change(msgpack::from_slice(body)?)),
        MessageType::CONNECT_CA_LEAF => Command::Ca(CaCommand::Leaf(msgpack::from_slice(body)?)),
        MessageType::PEERING_WRITE => peering(PeeringCommand::Write, body)?,
        MessageType::PEERING_DELETE => peering(PeeringCommand::Delete, body)?,
        MessageType::PEERING_TERMINATE_BY_ID => peering(PeeringCommand::Terminate, body)?,
        MessageType::PEERING_TRUST_BUNDLE_WRITE => peering(PeeringCommand::Bundle, body)?,
        MessageType::PEERING_TRUST_BUNDLE_DELETE => peering(PeeringCommand::DeleteBundle, body)?,
        MessageType::PEERING_SECRETS_WRITE => peering(PeeringCommand::Secrets, body)?,
        MessageType::FEDERATION_STATE => Command::FederationState(msgpack::from_slice(body)?),
        FEATURE_GATES => Command::FeatureGate(msgpack::from_slice(body)?),
        MEMBER => Command::Member(msgpack::from_slice(body)?),
        FEATURE_LEVEL => Command::FeatureLevel(known_level(body)?),
        _ if ignorable => return Ok(None),
        unknown => return Err(Error::UnknownKind(unknown.number())),
    };
    Ok(Some(command))
}

fn known_level(body: &[u8]) -> Result<Level, Error> {
    let level = msgpack::from_slice(body)?;
    if level <= Level::LATEST { Ok(level) } else { Err(Error::UnknownLevel(level)) }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct IndexRow {
    key: String,
    value: Index,
    #[serde(skip_serializing_if = "Option::is_none")]
    extension: Option<Box<Extension>>,
    /// It comes with an empty `extension`, so that older releases store nothing for the row.
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<MemberRecord>,
    /// The same holds for this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    timeline: Option<TimelineRecord>,
}

impl IndexRow {
    fn empty_extension() -> Self {
        IndexRow { key: EXTENSION_ROW.to_owned(), extension: Some(Box::default()), ..IndexRow::default() }
    }
}

/// Consul reads and writes `ModifyIndex`. The releases of levels 1 and 2 use `Index`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct TombstoneRow {
    key: Key,
    index: Index,
    modify_index: Index,
}

/// Writes a state as `state.bin` of an archive, which Consul reads as well.
pub fn write_state(state: &State, out: &mut dyn Write) -> Result<(), Error> {
    write_records(state, state.archive_records(), out)
}

/// Writes a state for Curule servers, including records that Consul does not support.
pub fn write_snapshot(state: &State, out: &mut dyn Write) -> Result<(), Error> {
    write_records(state, state.records().chain(state.own_records()), out)
}

/// Writes a `state.bin` with these records in place of those of the state.
pub fn write_records(state: &State, records: impl Iterator<Item = Record>, out: &mut dyn Write) -> Result<(), Error> {
    write_at(state.applied(), records, out)
}

pub(crate) fn write_at(index: Index, records: impl Iterator<Item = Record>, out: &mut dyn Write) -> Result<(), Error> {
    let header = state_bin::Header { last_index: index.0 };
    let mut writer = state_bin::Writer::new(out, header)?;
    for record in records {
        write_record(&mut writer, record)?;
    }
    Ok(())
}

/// The msgpack body of a record.
pub fn record_body(record: Record) -> Result<Vec<u8>, Error> {
    let mut out = Vec::new();
    write_at(Index(0), std::iter::once(record), &mut out)?;
    Ok(out.split_off(msgpack::skip_value(&out)? + 1))
}

fn write_record(writer: &mut state_bin::Writer<&mut dyn Write>, record: Record) -> Result<(), Error> {
    match record {
        Record::Register(request) => writer.write(MessageType::REGISTER, &request),
        Record::Coordinates(batch) => writer.write(MessageType::COORDINATE_BATCH_UPDATE, &batch),
        Record::Session(session) => writer.write(MessageType::SESSION, &session),
        Record::Kv(entry) => writer.write(MessageType::KVS, &EntryRecord::from(&*entry)),
        Record::Tombstone(Tombstone { key, index }) => {
            writer.write(MessageType::TOMBSTONE, &TombstoneRow { key, index, modify_index: index })
        }
        Record::PreparedQuery(query) => writer.write(MessageType::PREPARED_QUERY, &query),
        Record::Autopilot(config) => writer.write(MessageType::AUTOPILOT, &config),
        Record::ConfigEntry(entry) => {
            let (op, datacenter) = (Op::default(), String::new());
            writer.write(MessageType::CONFIG_ENTRY, &ConfigEntryRequest { op, datacenter, entry })
        }
        Record::LegacyIntention(intention) => writer.write(MessageType::INTENTION, &intention),
        Record::VirtualIp(assignment) => writer.write(MessageType::SERVICE_VIRTUAL_IP, &assignment),
        Record::FreeVirtualIp(free) => writer.write(MessageType::FREE_VIRTUAL_IP, &free),
        Record::AclToken(token) => writer.write(MessageType::ACL_TOKEN_SET, &token),
        Record::AclPolicy(policy) => writer.write(MessageType::ACL_POLICY_SET, &policy),
        Record::AclRole(role) => writer.write(MessageType::ACL_ROLE_SET, &role),
        Record::AclBindingRule(rule) => writer.write(MessageType::ACL_BINDING_RULE_SET, &rule),
        Record::AclAuthMethod(method) => writer.write(MessageType::ACL_AUTH_METHOD_SET, &method),
        Record::SystemMetadata(fact) => writer.write(MessageType::SYSTEM_METADATA, &fact),
        Record::CaRoot(root) => writer.write(MessageType::CONNECT_CA, &root),
        Record::CaProviderState(key) => writer.write(MessageType::CONNECT_CA_PROVIDER_STATE, &key),
        Record::CaConfig(config) => writer.write(MessageType::CONNECT_CA_CONFIG, &config),
        Record::FederationState(state) => {
            writer.write(MessageType::FEDERATION_STATE, &FederationStateRequest::upsert(state))
        }
        Record::Peering(peering) => writer.write(MessageType::PEERING_WRITE, &protobuf(&*peering)),
        Record::TrustBundle(bundle) => writer.write(MessageType::PEERING_TRUST_BUNDLE_WRITE, &protobuf(&*bundle)),
        Record::PeeringSecrets(secrets) => writer.write(MessageType::PEERING_SECRETS_WRITE, &protobuf(&*secrets)),
        Record::FeatureGates(table) => writer.write(FEATURE_GATES, &table),
        Record::LockDelay(delay) => writer.write(LOCK_DELAY, &delay),
        Record::Restored(index) => writer.write(RESTORED, &index),
        Record::FeatureLevel(level) => writer.write(FEATURE_LEVEL, &level),
        Record::Migration(record) => writer.write(MIGRATION, &record),
        Record::Receipt(record) => writer.write(RECEIPT, &record),
        Record::Index { name, value } => {
            writer.write(MessageType::INDEX, &IndexRow { key: name, value, ..IndexRow::default() })
        }
        Record::KvExtension(record) => {
            let row = IndexRow { key: EXTENSION_ROW.to_owned(), extension: Some(record), ..IndexRow::default() };
            writer.write(MessageType::INDEX, &row)
        }
        Record::Member(record) => {
            writer.write(MessageType::INDEX, &IndexRow { member: Some(record), ..IndexRow::empty_extension() })
        }
        Record::Timeline(record) => {
            writer.write(MessageType::INDEX, &IndexRow { timeline: Some(record), ..IndexRow::empty_extension() })
        }
        Record::Foreign(foreign) => {
            let kind = MessageType::new(foreign.kind).ok_or(Error::UnknownKind(foreign.kind))?;
            writer.write(kind, &RawValue::new(foreign.body)?)
        }
    }?;
    Ok(())
}

/// Reads a `state.bin` from an archive or a Curule snapshot. Unknown record types are rejected; records of
/// unimplemented features are preserved.
pub fn read_state(input: impl Read, limits: Limits) -> Result<State, Error> {
    let mut reader = state_bin::Reader::new(input)?;
    let mut restore = Restore::new(limits, Index(reader.header().last_index));
    while let Some(batch) = reader.next_batch()? {
        read_records(&batch)?.into_iter().for_each(|record| restore.add(record));
    }
    Ok(restore.finish())
}

/// Decodes a part of a `state.bin`. Batches do not depend on each other.
pub fn read_records(batch: &state_bin::Batch) -> Result<Vec<Record>, Error> {
    let mut records = Vec::with_capacity(batch.records().len());
    let no_session = Arc::from("");
    for (kind, body) in batch.records() {
        records.push(read_record(kind, body, &no_session)?);
    }
    Ok(records)
}

pub(crate) fn read_record(kind: MessageType, body: &[u8], no_session: &Arc<str>) -> Result<Record, Error> {
    fn value<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
        Ok(msgpack::from_slice(body)?)
    }
    let foreign = || Record::Foreign(Foreign { kind: kind.number(), body: body.to_vec().into() });
    Ok(match kind {
        MessageType::REGISTER => match value::<Box<RegisterRequest>>(body)? {
            local if local.peer_name.is_empty() => Record::Register(local),
            _ => foreign(),
        },
        MessageType::COORDINATE_BATCH_UPDATE => Record::Coordinates(value(body)?),
        MessageType::SESSION => Record::Session(value(body)?),
        MessageType::KVS => {
            Record::Kv(Arc::new(msgpack::Decoder::new(body).decode::<EntryRecord<'_>>()?.into_entry(no_session)))
        }
        MessageType::TOMBSTONE => {
            let TombstoneRow { key, index, modify_index } = value(body)?;
            Record::Tombstone(Tombstone { key, index: index.max(modify_index) })
        }
        MessageType::PREPARED_QUERY => Record::PreparedQuery(value(body)?),
        MessageType::AUTOPILOT => Record::Autopilot(value(body)?),
        // Entries of unsupported kinds are preserved unchanged.
        MessageType::CONFIG_ENTRY if KINDS.contains(&&*Entry::kind_of_packed(&value(body)?)?) => {
            Record::ConfigEntry(value::<ConfigEntryRequest>(body)?.entry)
        }
        MessageType::INTENTION => Record::LegacyIntention(value(body)?),
        MessageType::SERVICE_VIRTUAL_IP => Record::VirtualIp(value(body)?),
        MessageType::FREE_VIRTUAL_IP => Record::FreeVirtualIp(value(body)?),
        MessageType::ACL_TOKEN_SET => Record::AclToken(value(body)?),
        MessageType::ACL_POLICY_SET => Record::AclPolicy(value(body)?),
        MessageType::ACL_ROLE_SET => Record::AclRole(value(body)?),
        MessageType::ACL_BINDING_RULE_SET => Record::AclBindingRule(value(body)?),
        MessageType::ACL_AUTH_METHOD_SET => Record::AclAuthMethod(value(body)?),
        MessageType::SYSTEM_METADATA => Record::SystemMetadata(value(body)?),
        MessageType::CONNECT_CA => Record::CaRoot(value(body)?),
        MessageType::CONNECT_CA_PROVIDER_STATE => Record::CaProviderState(value(body)?),
        MessageType::CONNECT_CA_CONFIG => Record::CaConfig(value(body)?),
        FEATURE_GATES => Record::FeatureGates(value(body)?),
        LOCK_DELAY => Record::LockDelay(value(body)?),
        RESTORED => Record::Restored(value(body)?),
        FEATURE_LEVEL => Record::FeatureLevel(known_level(body)?),
        MIGRATION => Record::Migration(value(body)?),
        RECEIPT => Record::Receipt(value(body)?),
        MessageType::INDEX => match value(body)? {
            IndexRow { member: Some(record), .. } => Record::Member(record),
            IndexRow { timeline: Some(record), .. } => Record::Timeline(record),
            IndexRow { extension: Some(record), .. } => Record::KvExtension(record),
            IndexRow { key, value, .. } => Record::Index { name: key, value },
        },
        known if known.number() <= LAST_KNOWN => foreign(),
        unknown => return Err(Error::UnknownKind(unknown.number())),
    })
}

#[cfg(test)]
mod tests {
    use state::acl::{
        AclCommand, AuthMethodBatchDelete, BindingRuleBatchDelete, LegacyRequest, PolicyBatchDelete, RoleBatchDelete,
        Token, TokenBatchDelete, TokenBatchSet, TokenBootstrap, anonymous,
    };
    use state::kv::{Entry, KvsRequest, Octets, Op};
    use state::snapshot::Record;
    use state::{Command, Index, Limits, State};
    use wire::time::GoTime;

    use super::{decode, encode, read_state, write_state};

    fn put(key: &str, value: &[u8]) -> Command {
        let dir_ent = Entry { key: key.into(), value: Octets::copied(value), ..Entry::default() };
        Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() })
    }

    #[test]
    fn commands_round_trip() {
        let command = put("a/b", &[0, 255, 128]);
        assert_eq!(decode(&encode(&command).unwrap()).unwrap(), Some(command));
    }

    #[test]
    fn unknown_entries_are_refused_unless_flagged() {
        assert!(decode(&[99, 0xc0]).is_err());
        assert!(decode(&[]).is_err());
        assert_eq!(decode(&[128 | 99, 0xc0]).unwrap(), None);
    }

    #[test]
    fn coordinate_entries_are_ignorable() {
        let entry = encode(&Command::CoordinateBatchUpdate(Vec::new())).unwrap();
        assert_eq!(entry[0], 128 | 6);
        assert!(matches!(decode(&entry).unwrap(), Some(Command::CoordinateBatchUpdate(_))));
    }

    #[test]
    fn access_control_is_read_as_the_reference_writes_it() {
        // The ACL records and index rows of a snapshot that a Consul 1.22 wrote.
        let bytes = include_bytes!("acl_records.bin");
        let state = read_state(&bytes[..], Limits::default()).unwrap();
        let token = state.acl_token("22222222-2222-2222-2222-222222222222").unwrap();
        assert!(token.secret_id.matches("33333333-3333-3333-3333-333333333333"));
        assert_eq!(token.roles[0].name, "r1");
        assert_eq!(token.node_identities[0].datacenter, "dc1");
        assert_eq!(token.templated_policies[0].template_variables.as_ref().unwrap().name, "api");
        assert_eq!(token.expires().unwrap().since(&token.create_time).0, 3_600_000_000_000);
        let mut hashed = Token::clone(&token);
        hashed.set_hash();
        assert_eq!(hashed.hash, token.hash);
        let kinds = |state: &State| {
            let kind = |record: Record| match record {
                Record::AclToken(_) => 't',
                Record::AclPolicy(_) => 'p',
                Record::AclRole(_) => 'r',
                Record::AclBindingRule(rule) if rule.bind_vars.is_some() => 'b',
                Record::AclAuthMethod(method) if !method.max_token_ttl.is_zero() && method.config.is_some() => 'm',
                Record::Index { .. } => 'i',
                _ => '?',
            };
            state.records().map(kind).collect::<String>()
        };
        assert_eq!(kinds(&state), "tttppprbmiiiiii");
        let mut again = Vec::new();
        write_state(&state, &mut again).unwrap();
        assert!(read_state(&again[..], Limits::default()).unwrap().records().eq(state.records()));
    }

    #[test]
    fn acl_commands_round_trip() {
        let token = anonymous(GoTime::from_unix(1, 2));
        let commands = [
            (4, AclCommand::Legacy(LegacyRequest { op: "set".to_owned(), ..LegacyRequest::default() })),
            (11, AclCommand::Bootstrap(Box::new(TokenBootstrap { token: token.clone(), reset_index: Index(7) }))),
            (17, AclCommand::TokenSet(TokenBatchSet { tokens: vec![token], cas: true, ..TokenBatchSet::default() })),
            (18, AclCommand::TokenDelete(TokenBatchDelete { token_ids: vec!["a".to_owned()] })),
            (20, AclCommand::PolicyDelete(PolicyBatchDelete { policy_ids: vec!["a".to_owned()] })),
            (24, AclCommand::RoleDelete(RoleBatchDelete { role_ids: vec!["a".to_owned()] })),
            (26, AclCommand::BindingRuleDelete(BindingRuleBatchDelete { binding_rule_ids: vec!["a".to_owned()] })),
            (28, AclCommand::AuthMethodDelete(AuthMethodBatchDelete { auth_method_names: vec!["a".to_owned()] })),
        ];
        for (kind, command) in commands {
            let command = Command::Acl(command);
            let entry = encode(&command).unwrap();
            assert_eq!(entry[0], kind);
            assert_eq!(decode(&entry).unwrap(), Some(command));
        }
        // As Consul writes it: unknown and missing fields do not matter.
        let delete = b"\x12\x82\xa8TokenIDs\x91\xa1a\xa3New\xc0";
        let expected = AclCommand::TokenDelete(TokenBatchDelete { token_ids: vec!["a".to_owned()] });
        assert_eq!(decode(delete).unwrap(), Some(Command::Acl(expected)));
    }

    #[test]
    fn records_of_unimplemented_features_are_preserved() {
        // {"LastIndex": 7}, then a config entry of a kind without rules, a federation state, and an unknown type.
        let mut bytes = b"\x81\xa9LastIndex\x07\x16\xa3\xa1x\x80\x1e\x81\xa2ID\xa1x".to_vec();
        let state = read_state(&bytes[..], Limits::default()).unwrap();
        let mut again = Vec::new();
        write_state(&state, &mut again).unwrap();
        assert_eq!(again, bytes);
        bytes.extend_from_slice(&[super::LAST_KNOWN + 1, 0xc0]);
        assert!(read_state(&bytes[..], Limits::default()).is_err());
    }

    #[test]
    fn state_round_trips_through_a_snapshot() {
        let mut state = State::default();
        for at in 0..2000u64 {
            state.apply(Index(at + 1), put(&format!("key/{at}"), &vec![7; usize::try_from(at).unwrap()]));
        }
        let mut bytes = Vec::new();
        write_state(&state, &mut bytes).unwrap();
        let restored = read_state(&bytes[..], Limits::default()).unwrap();
        assert!(state.records().eq(restored.records()));
        assert_eq!(restored.applied(), Index(2000));
        for cut in [bytes.len() - 1, bytes.len() / 2] {
            assert!(read_state(&bytes[..cut], Limits::default()).is_err());
        }
    }
}
