//! The RPC encoding of commands and their responses. A command uses the same struct as its log entry.

use acl::Secret;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use state::config_entry::{ConfigEntryRequest, Op as ConfigOp};
use state::kv::Op;
use state::session::CREATE;
use state::{Command, Level, Outcome, prepared_query};
use wire::msgpack;
use wire::rpc::Empty;

use super::config_entries::with_fields;
use super::envelope::Fields;
use super::receipt::Identity;
use super::versions::Addition;
use crate::{Arguments, MethodSpec, Owner};

/// What Consul has added to transactions.
pub(super) const LATER_IN_TXN: &[Addition] = &[
    ([1, 10, 0], &["Ops.Service.Service.SocketPath"]),
    ([1, 14, 0], &["Ops.KV.Verb=get-or-empty"]),
    ([1, 21, 0], &["Ops.Check.Check.Definition.SessionName"]),
    ([1, 22, 0], &["Ops.Service.Service.Ports"]),
];
/// What Consul has added to prepared queries.
pub(super) const LATER_IN_QUERY: &[Addition] = &[
    ([1, 13, 0], &["Query.Service.Failover.Targets"]),
    ([1, 14, 0], &["Query.Service.Peer", "Query.Service.Failover.Targets.Peer"]),
    ([1, 16, 0], &["Query.Service.SamenessGroup"]),
];

const REGISTER: MethodSpec =
    MethodSpec::once("Catalog.Register", Level::FIRST).taking(Arguments::Registration).with_later_fields(&[
        ([1, 10, 0], &["Service.SocketPath"]),
        ([1, 13, 0], &["Service.PeerName"]),
        ([1, 21, 0], &["Check.Definition.SessionName", "Checks.Definition.SessionName"]),
        ([1, 22, 0], &["Service.Ports"]),
    ]);
const DEREGISTER: MethodSpec = MethodSpec::once("Catalog.Deregister", Level::FIRST);
const KV_APPLY: MethodSpec = MethodSpec::once("KVS.Apply", Level::FIRST).naming_key().taking(Arguments::Value);
/// Writes with a TTL have methods of their own. An older server would ignore the field, and keep the key forever.
const KV_EXPIRING_APPLY: MethodSpec = MethodSpec::once("KVS.ExpiringApply", Level::HISTORY)
    .only_in_curule("a key with a TTL")
    .naming_key()
    .taking(Arguments::Value);
const TXN_EXPIRING_APPLY: MethodSpec = MethodSpec::once("Txn.ExpiringApply", Level::HISTORY)
    .taking(Arguments::Transaction)
    .with_later_fields(LATER_IN_TXN)
    .only_in_curule("a key with a TTL");
const SESSION_APPLY: MethodSpec = MethodSpec::once("Session.Apply", Level::FIRST)
    .with_later_fields(&[([1, 7, 0], &["Session.NodeChecks", "Session.ServiceChecks"])]);
const PREPARED_QUERY_APPLY: MethodSpec = MethodSpec::once("PreparedQuery.Apply", Level::FIRST)
    .with_later_fields(LATER_IN_QUERY)
    .timed("consul.prepared-query.apply");
const TXN_APPLY: MethodSpec =
    MethodSpec::once("Txn.Apply", Level::FIRST).taking(Arguments::Transaction).with_later_fields(LATER_IN_TXN);
const AUTOPILOT_SET: MethodSpec = MethodSpec::once("Operator.AutopilotSetConfiguration", Level::FIRST).exempt();
const CONFIG_ENTRY_APPLY: MethodSpec = MethodSpec::once("ConfigEntry.Apply", Level::FIRST)
    .taking(Arguments::ConfigEntry)
    .owned_by(Owner::Primary)
    .timed("consul.config_entry.apply");
const CONFIG_ENTRY_DELETE: MethodSpec = MethodSpec::once("ConfigEntry.Delete", Level::FIRST)
    .taking(Arguments::ConfigEntryToDelete)
    .with_later_fields(&[([1, 11, 0], &["Op=delete-cas"])])
    .owned_by(Owner::Primary)
    .timed("consul.config_entry.delete");

/// The RPC method for a command.
pub(crate) fn spec_of(command: &Command) -> Option<&'static MethodSpec> {
    match command {
        Command::Register(_) => Some(&REGISTER),
        Command::Deregister(_) => Some(&DEREGISTER),
        Command::Kvs(_) if command.has_ttl() => Some(&KV_EXPIRING_APPLY),
        Command::Kvs(_) => Some(&KV_APPLY),
        Command::Session(_) => Some(&SESSION_APPLY),
        Command::PreparedQuery(_) => Some(&PREPARED_QUERY_APPLY),
        Command::Txn(_) if command.has_ttl() => Some(&TXN_EXPIRING_APPLY),
        Command::Txn(_) => Some(&TXN_APPLY),
        Command::Autopilot(_) => Some(&AUTOPILOT_SET),
        Command::ConfigEntry(request) if request.op.deletes() => Some(&CONFIG_ENTRY_DELETE),
        Command::ConfigEntry(_) => Some(&CONFIG_ENTRY_APPLY),
        // Only the leader issues these commands.
        Command::Tombstone(_)
        | Command::KeyExpiry(_)
        | Command::KeyHistory(_)
        | Command::CoordinateBatchUpdate(_)
        | Command::ConfigEntryBatch(_)
        | Command::Acl(_)
        | Command::Intention(_)
        | Command::ManualIps(_)
        | Command::Ca(_)
        | Command::SystemMetadata(_)
        | Command::FeatureGate(_)
        | Command::Peering(_)
        | Command::FederationState(_)
        | Command::Member(_)
        | Command::FeatureLevel(_) => None,
    }
}

/// Encodes a command as RPC arguments.
pub(crate) fn pack(command: &Command) -> Result<Vec<u8>, msgpack::Error> {
    match command {
        Command::Register(request) => msgpack::to_vec(request),
        Command::Deregister(request) => msgpack::to_vec(request),
        Command::Kvs(request) => msgpack::to_vec(request),
        Command::Session(request) => msgpack::to_vec(request),
        // Compat: the leader assigns the id and rejects ids set by clients.
        Command::PreparedQuery(request) if request.op == prepared_query::CREATE => {
            let mut request = request.clone();
            request.query.id.clear();
            msgpack::to_vec(&request)
        }
        Command::PreparedQuery(request) => msgpack::to_vec(request),
        Command::Txn(request) => msgpack::to_vec(request),
        Command::Autopilot(request) => msgpack::to_vec(request),
        Command::ConfigEntry(request) => msgpack::to_vec(request),
        Command::Tombstone(_)
        | Command::KeyExpiry(_)
        | Command::KeyHistory(_)
        | Command::CoordinateBatchUpdate(_)
        | Command::ConfigEntryBatch(_)
        | Command::Acl(_)
        | Command::Intention(_)
        | Command::ManualIps(_)
        | Command::Ca(_)
        | Command::SystemMetadata(_)
        | Command::FeatureGate(_)
        | Command::Peering(_)
        | Command::FederationState(_)
        | Command::Member(_)
        | Command::FeatureLevel(_) => msgpack::to_vec(&Empty {}),
    }
}

/// Decodes a method's arguments into a command.
pub(crate) type Decode = fn(&[u8]) -> Result<Command, msgpack::Error>;

/// The methods that replicate a command.
pub(crate) const METHODS: &[(&MethodSpec, Decode)] = &[
    (&REGISTER, |args| msgpack::from_slice(args).map(Command::Register)),
    (&DEREGISTER, |args| msgpack::from_slice(args).map(Command::Deregister)),
    (&KV_APPLY, |args| msgpack::from_slice(args).map(Command::Kvs)),
    (&KV_EXPIRING_APPLY, |args| msgpack::from_slice(args).map(Command::Kvs)),
    (&SESSION_APPLY, |args| msgpack::from_slice(args).map(Command::Session)),
    (&PREPARED_QUERY_APPLY, |args| msgpack::from_slice(args).map(Command::PreparedQuery)),
    (&TXN_APPLY, |args| msgpack::from_slice(args).map(Command::Txn)),
    (&TXN_EXPIRING_APPLY, |args| msgpack::from_slice(args).map(Command::Txn)),
    (&AUTOPILOT_SET, |args| msgpack::from_slice(args).map(Command::Autopilot)),
    (&CONFIG_ENTRY_APPLY, |args| config_entry(args, ConfigOp::Upsert, ConfigOp::UpsertCas)),
    (&CONFIG_ENTRY_DELETE, |args| config_entry(args, ConfigOp::Delete, ConfigOp::DeleteCas)),
];

/// Compat: the method determines whether the entry is written or deleted. Agents omit the operation unless it is a
/// check-and-set.
fn config_entry(args: &[u8], op: ConfigOp, compared: ConfigOp) -> Result<Command, msgpack::Error> {
    let mut request: ConfigEntryRequest = msgpack::from_slice(args)?;
    request.op = if request.op == compared { compared } else { op };
    Ok(Command::ConfigEntry(request))
}

/// Compat: ids of new objects are assigned by the server, not the client.
pub(crate) fn assign_new_ids(command: &mut Command, new_id: impl FnOnce() -> String) {
    match command {
        Command::Session(request) if request.op == CREATE && request.session.id.is_empty() => {
            request.session.id = new_id();
        }
        Command::PreparedQuery(request) if request.op == prepared_query::CREATE && request.query.id.is_empty() => {
            request.query.id = new_id();
        }
        _ => {}
    }
}

/// `structs.ConfigEntryDeleteResponse`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Deleted {
    deleted: bool,
}

/// Encodes a command's outcome as the method's response. `command_id` is the ID of a prepared query.
pub(crate) fn pack_outcome(command_id: &str, method: &MethodSpec, outcome: Outcome) -> Result<Vec<u8>, msgpack::Error> {
    let is_done = matches!(outcome, Outcome::Decided(true) | Outcome::Done);
    match (*method, outcome) {
        (_, Outcome::Txn(response)) => msgpack::to_vec(&response),
        (SESSION_APPLY | PREPARED_QUERY_APPLY, Outcome::Created(id)) => msgpack::to_vec(&id),
        (SESSION_APPLY, _) => msgpack::to_vec(""),
        // Compat: conditional operations return their result; a plain set returns `false`.
        (KV_APPLY | KV_EXPIRING_APPLY | AUTOPILOT_SET, outcome) => {
            msgpack::to_vec(&(outcome == Outcome::Decided(true)))
        }
        (PREPARED_QUERY_APPLY, _) => msgpack::to_vec(command_id),
        (CONFIG_ENTRY_DELETE, _) => msgpack::to_vec(&Deleted { deleted: is_done }),
        (CONFIG_ENTRY_APPLY, _) => msgpack::to_vec(&is_done),
        _ => msgpack::to_vec(&Empty {}),
    }
}

/// Decodes a method's response into the command's outcome.
pub(crate) fn unpack_outcome(command: &Command, body: &Bytes) -> Result<Outcome, msgpack::Error> {
    let decided = || msgpack::from_slice(body).map(Outcome::Decided);
    match command {
        Command::Kvs(request) if matches!(request.op, Op::Cas | Op::Lock | Op::Unlock | Op::DeleteCas) => decided(),
        // Servers before Consul 1.11 return nothing.
        Command::ConfigEntry(request) if request.op == ConfigOp::Delete => Ok(Outcome::Decided(true)),
        Command::ConfigEntry(request) if request.op.deletes() => {
            msgpack::from_slice::<Deleted>(body).map(|answer| Outcome::Decided(answer.deleted))
        }
        Command::Autopilot(_) | Command::ConfigEntry(_) => decided(),
        Command::Session(request) if request.op == CREATE => msgpack::from_slice(body).map(Outcome::Created),
        Command::PreparedQuery(request) if request.op == prepared_query::CREATE => {
            msgpack::from_slice(body).map(Outcome::Created)
        }
        Command::Txn(_) => msgpack::from_slice(body).map(Outcome::Txn),
        _ => Ok(Outcome::Done),
    }
}

/// Adds the datacenter, the token and the identity of a write to encoded arguments.
pub(crate) fn with_caller(
    args: Vec<u8>,
    datacenter: &str,
    token: Option<&Secret>,
    identity: Option<&Identity>,
) -> Result<Vec<u8>, msgpack::Error> {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct CallerFields<'a> {
        datacenter: &'a str,
        token: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        write_identity: Option<Bytes>,
    }

    let token = token.map_or("", Secret::expose);
    with_fields(&args, Fields::all(&CallerFields { datacenter, token, write_identity: identity.map(Identity::pack) })?)
}
