//! Transactions: several operations on keys, nodes, services, checks and sessions, all or none (`/v1/txn`).
//!
//! Invariants: if an operation fails while the transaction is applied, all changes and touched topics are dropped, and
//! the response lists every operation that failed. Since the state is a value, the old one is simply kept.

use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use crate::catalog::{Node, NodeService, Permit};
use crate::health::HealthCheck;
use crate::kv::history::{Cause, Stamp};
use crate::peering::imports;
use crate::session::Session;
use crate::timeline::Author;
use crate::{Apply, Error, Found, Outcome, Query, ReadSet, Rule, State, Topic, catalog, health, kv, session};

/// An operation on a node, service or check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verb {
    Get,
    Set,
    Cas,
    Delete,
    DeleteCas,
    #[default]
    #[serde(other)]
    Unknown,
}

/// One operation on a key.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct KvOp {
    pub verb: kv::Op,
    pub dir_ent: kv::Entry,
}

/// One operation on a node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeOp {
    pub verb: Verb,
    pub node: Node,
}

/// One operation on a service of a node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceOp {
    pub verb: Verb,
    pub node: String,
    pub service: NodeService,
}

/// One operation on a check.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CheckOp {
    pub verb: Verb,
    pub check: HealthCheck,
}

/// One operation on a session; the only verb is `delete`. Reached over RPC only.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SessionOp {
    pub verb: Verb,
    pub session: Session,
}

/// One operation: exactly one field is filled.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Op {
    #[serde(rename = "KV")]
    pub kv: Option<KvOp>,
    #[serde(rename = "Node")]
    pub node: Option<NodeOp>,
    #[serde(rename = "Service")]
    pub service: Option<ServiceOp>,
    #[serde(rename = "Check")]
    pub check: Option<CheckOp>,
    #[serde(rename = "Session")]
    pub session: Option<SessionOp>,
}

/// Log message type 8.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TxnRequest {
    pub datacenter: String,
    pub ops: Vec<Op>,
    /// Set if one of the keys has a history (see [`crate::Command::stamp`]).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Stamp>,
    /// For the timelines of services (see [`crate::Command::set_author`]).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<Box<Author>>,
}

/// The result of one operation: exactly one field is set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TxnResult {
    #[serde(rename = "KV", skip_serializing_if = "Option::is_none")]
    pub kv: Option<Arc<kv::Entry>>,
    #[serde(rename = "Node", skip_serializing_if = "Option::is_none")]
    pub node: Option<Arc<Node>>,
    #[serde(rename = "Service", skip_serializing_if = "Option::is_none")]
    pub service: Option<Arc<NodeService>>,
    #[serde(rename = "Check", skip_serializing_if = "Option::is_none")]
    pub check: Option<Arc<HealthCheck>>,
}

/// Why an operation failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TxnError {
    pub op_index: usize,
    pub what: String,
}

/// The result of a transaction (`structs.TxnResponse`): results or errors.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TxnResponse {
    pub results: Option<Vec<TxnResult>>,
    pub errors: Option<Vec<TxnError>>,
}

impl TxnResponse {
    /// A transaction that failed.
    #[must_use]
    pub fn failed(errors: Vec<TxnError>) -> Self {
        TxnResponse { results: None, errors: Some(errors) }
    }
}

impl TxnRequest {
    /// Fills in the defaults of each operation.
    pub(crate) fn prepare(&mut self, state: &State) -> Result<(), Error> {
        for op in &mut self.ops {
            if let Some(op) = &mut op.kv {
                kv::record_request_index(op.verb, &mut op.dir_ent, state);
            }
            if let Some(op) = &mut op.service {
                default_id(&mut op.service);
            }
            if let Some(op) = &mut op.check {
                // Compat: unlike in a registration, the check's type is not derived from its definition.
                health::default_id(&mut op.check);
            }
        }
        Ok(())
    }

    /// Transactions are authorized per operation: see [`TxnRequest::refusals`].
    #[allow(clippy::unused_self, clippy::unnecessary_wraps, reason = "the shape that all commands share")]
    pub(crate) fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    /// The errors that prevent this transaction from being proposed: invalid operations and missing permissions, each
    /// with its position. The caller returns them as the transaction's errors.
    ///
    /// Each operation is checked on the state that it will find, since an earlier one may change the owner of its
    /// record.
    #[must_use]
    pub fn refusals(&self, state: &State, may: &dyn Authorizer) -> Vec<TxnError> {
        let mut refusals = Vec::new();
        let mut changed: Option<State> = None;
        for (op_index, op) in self.ops.iter().enumerate() {
            if let Err(error) = op.check_before(changed.as_ref().unwrap_or(state), may) {
                refusals.push(TxnError { op_index, what: error.to_string() });
            }
            if op.changes_records() && op_index + 1 < self.ops.len() {
                let changed = changed.get_or_insert_with(|| state.clone());
                // Errors are ignored here: the transaction itself will report them, and then change nothing.
                let _ = run(changed, &mut Apply::new(state.applied()), op.clone());
            }
        }
        refusals
    }

    /// The keys that this transaction would lock.
    #[must_use]
    pub fn locks(&self) -> Vec<&kv::Key> {
        let kv = self.ops.iter().filter_map(|op| op.kv.as_ref());
        kv.filter(|op| op.verb == kv::Op::Lock).map(|op| &op.dir_ent.key).collect()
    }

    /// Whether it changes nothing and so needs no log entry.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.ops.iter().all(Op::is_read)
    }
}

fn default_id(service: &mut NodeService) {
    if service.id.is_empty() {
        service.id.clone_from(&service.service);
    }
}

impl Verb {
    /// Parses a verb. Returns `Unknown` if it is not recognized.
    #[must_use]
    pub fn parse(word: &str) -> Self {
        match word {
            "get" => Verb::Get,
            "set" => Verb::Set,
            "cas" => Verb::Cas,
            "delete" => Verb::Delete,
            "delete-cas" => Verb::DeleteCas,
            _ => Verb::Unknown,
        }
    }
}

impl Verb {
    /// Whether the operation stores a record.
    fn stores(self) -> bool {
        matches!(self, Verb::Set | Verb::Cas)
    }
}

impl Op {
    /// Whether it changes nothing.
    #[must_use]
    pub fn is_read(&self) -> bool {
        let verb = |verb: Verb| verb == Verb::Get;
        match self {
            Op { kv: Some(op), .. } => matches!(
                op.verb,
                kv::Op::Get
                    | kv::Op::GetOrEmpty
                    | kv::Op::GetTree
                    | kv::Op::CheckIndex
                    | kv::Op::CheckSession
                    | kv::Op::CheckNotExists
            ),
            Op { node: Some(op), .. } => verb(op.verb),
            Op { service: Some(op), .. } => verb(op.verb),
            Op { check: Some(op), .. } => verb(op.verb),
            _ => false,
        }
    }

    /// Whether it may change the owner of a record that another operation uses.
    fn changes_records(&self) -> bool {
        self.kv.is_none() && !self.is_read()
    }

    /// The peer that the node, service or check names.
    fn peer(&self) -> &str {
        match self {
            Op { kv: Some(_), .. } => "",
            Op { node: Some(op), .. } => &op.node.peer_name,
            Op { service: Some(op), .. } => &op.service.peer_name,
            Op { check: Some(op), .. } => &op.check.peer_name,
            _ => "",
        }
    }

    fn check_before(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        // It would change the local record of the same name.
        if state.peering(self.peer()).is_some() && !self.is_read() {
            return Err(Error::failed("a transaction cannot change what is imported from a peer"));
        }
        match self {
            Op { kv: Some(op), .. } => {
                if op.dir_ent.key.is_empty() && op.verb != kv::Op::DeleteTree {
                    return Err(Error::failed("Must provide key"));
                }
                kv::check_ttl(op.verb, &op.dir_ent)?;
                kv::authorize_op(op.verb, &op.dir_ent.key, may)
            }
            Op { node: Some(op), .. } => {
                let permit = Permit { records: state, node: &op.node.node, may };
                match op.verb {
                    Verb::Get => return Ok(()),
                    Verb::Unknown => return Err(Error::failed("unknown node operation")),
                    Verb::Set | Verb::Cas | Verb::Delete | Verb::DeleteCas => {
                        catalog::refuse_bad_node(&op.node.node, &op.node.id)?;
                    }
                }
                Ok(if op.verb.stores() { permit.put_node(&op.node.id) } else { permit.change_node() }?)
            }
            Op { service: Some(op), .. } => {
                let permit = Permit { records: state, node: &op.node, may };
                match op.verb {
                    Verb::Get => return Ok(()),
                    Verb::Unknown => return Err(Error::failed("unknown service operation")),
                    Verb::Set | Verb::Cas | Verb::Delete | Verb::DeleteCas => {
                        catalog::prepare_service(&mut op.service.clone())?;
                    }
                }
                let id = catalog::effective_id(&op.service);
                let removes_stored = !op.verb.stores() && state.catalog.instance(&op.node, id).is_some();
                Ok(if removes_stored { permit.change_service(id) } else { permit.put_service(&op.service) }?)
            }
            Op { check: Some(op), .. } => {
                let permit = Permit { records: state, node: &op.check.node, may };
                match op.verb {
                    Verb::Get => return Ok(()),
                    Verb::Unknown => return Err(Error::failed("unknown check operation")),
                    Verb::Set | Verb::Cas | Verb::Delete | Verb::DeleteCas => {}
                }
                let stored = state.health.check(&op.check.node, health::effective_id(&op.check));
                if let Some(stored) = stored.filter(|_| !op.verb.stores()) {
                    return Ok(permit.remove_check(stored)?);
                }
                let service = state.catalog.instance(&op.check.node, &op.check.service_id);
                let service = service.map_or(&op.check.service_name, |instance| &instance.service.service);
                let service = (!op.check.service_id.is_empty()).then_some(service.as_str());
                Ok(permit.put_check(&op.check, service)?)
            }
            Op { session: Some(op), .. } => match op.verb {
                Verb::Delete => {
                    let stored = state.session_by_id(&op.session.id);
                    let node = stored.map_or(&op.session.node, |stored| &stored.node);
                    Ok(may.require(Need::write(Resource::Session(node)))?)
                }
                _ => Err(Error::failed("unknown session operation")),
            },
            _ => Err(Error::failed("unknown operation type")),
        }
    }
}

/// Returns [`Outcome::Txn`].
pub(crate) fn apply(state: &mut State, apply: &mut Apply, request: TxnRequest) -> Outcome {
    let before = state.clone();
    let mut inner = Apply::new(apply.index);
    let mut results = Vec::new();
    let mut errors = Vec::new();
    for (op_index, op) in request.ops.into_iter().enumerate() {
        inner.author = (if op.kv.is_some() { Cause::Write } else { Cause::Session }, request.stamp.clone());
        match run(state, &mut inner, op) {
            Ok(result) => results.extend(result),
            Err(error) => errors.push(TxnError { op_index, what: error.to_string() }),
        }
    }
    if !errors.is_empty() {
        *state = before;
        return Outcome::Txn(TxnResponse::failed(errors));
    }
    apply.absorb(inner);
    Outcome::Txn(TxnResponse { results: Some(results), errors: None })
}

fn run(state: &mut State, apply: &mut Apply, op: Op) -> Result<Vec<TxnResult>, Error> {
    // Consul's leader removes a peer's nodes in transactions.
    let is_imported = |peer: &&str| !peer.is_empty() && state.consul.is_some() && state.has_peering();
    match Some(op.peer()).filter(is_imported).map(str::to_owned) {
        Some(peer) => imports::change(state, apply, &peer, |imported, apply| run_in(imported, apply, op)),
        None => run_in(state, apply, op),
    }
}

fn run_in(state: &mut State, apply: &mut Apply, op: Op) -> Result<Vec<TxnResult>, Error> {
    match op {
        Op { kv: Some(op), .. } => run_kv(state, apply, op),
        Op { node: Some(op), .. } => run_node(state, apply, op),
        Op { service: Some(op), .. } => run_service(state, apply, op),
        Op { check: Some(op), .. } => run_check(state, apply, op),
        Op { session: Some(op), .. } => {
            session::destroy(state, apply, &op.session.id);
            Ok(Vec::new())
        }
        _ => Err(Error::failed("no operation specified")),
    }
}

fn run_kv(state: &mut State, apply: &mut Apply, op: KvOp) -> Result<Vec<TxnResult>, Error> {
    let entry = op.dir_ent;
    let key = entry.key.clone();
    let stale = |what: &str| Error::failed(format!("failed to {what} key {key:?}, index is stale"));
    let stored = match op.verb {
        kv::Op::Set => kv::set(state, apply, entry, kv::Holder::Keep),
        kv::Op::Cas => kv::check_and_set(state, apply, entry).ok_or_else(|| stale("set"))?,
        // Compat: Consul returns this error before it proposes the transaction.
        kv::Op::Lock if kv::is_delayed(state, &entry) => {
            return Err(Error::failed(format!("failed to lock key {key:?} due to lock delay")));
        }
        kv::Op::Lock => kv::lock(state, apply, entry)?
            .ok_or_else(|| Error::failed(format!("failed to lock key {key:?}, lock is already held")))?,
        kv::Op::Unlock => kv::unlock(state, apply, entry)?.ok_or_else(|| {
            Error::failed(format!("failed to unlock key {key:?}, lock isn't held, or is held by another session"))
        })?,
        kv::Op::Delete => {
            kv::delete(state, apply, &key);
            return Ok(Vec::new());
        }
        kv::Op::DeleteCas => {
            return match kv::check_and_delete(state, apply, &key, entry.modify_index) {
                true => Ok(Vec::new()),
                false => Err(stale("delete")),
            };
        }
        kv::Op::DeleteTree => {
            kv::delete_tree(state, apply, &key);
            return Ok(Vec::new());
        }
        kv::Op::Get
        | kv::Op::GetOrEmpty
        | kv::Op::GetTree
        | kv::Op::CheckIndex
        | kv::Op::CheckSession
        | kv::Op::CheckNotExists => return read_kv(state, op.verb, &entry),
        kv::Op::Unknown => return Err(Error::failed("unknown KV verb")),
    };
    Ok(vec![kv_result(&stored, ResultDetail::Head)])
}

fn read_kv(state: &State, verb: kv::Op, asked: &kv::Entry) -> Result<Vec<TxnResult>, Error> {
    let key = &asked.key;
    let existing = state.kv.get(key);
    let missing = || Error::failed(format!("key {key:?} doesn't exist"));
    match verb {
        kv::Op::Get => Ok(vec![kv_result(existing.ok_or_else(missing)?, ResultDetail::Whole)]),
        kv::Op::GetOrEmpty => {
            let empty = || Arc::new(kv::Entry { value: kv::Octets::default(), ..asked.clone() });
            Ok(vec![kv_result(&existing.cloned().unwrap_or_else(empty), ResultDetail::Whole)])
        }
        kv::Op::GetTree => Ok(state.kv.below(key).map(|entry| kv_result(entry, ResultDetail::Whole)).collect()),
        kv::Op::CheckIndex => {
            let entry =
                existing.ok_or_else(|| Error::failed(format!("failed to check index, key {key:?} doesn't exist")))?;
            let (current, expected) = (entry.modify_index, asked.modify_index);
            if current != expected {
                return Err(Error::failed(format!(
                    "failed index check for key {key:?}, current modify index {current} != {expected}"
                )));
            }
            Ok(vec![kv_result(entry, ResultDetail::Head)])
        }
        kv::Op::CheckSession => {
            let entry =
                existing.ok_or_else(|| Error::failed(format!("failed to check session, key {key:?} doesn't exist")))?;
            if entry.session != asked.session {
                let (current, expected) = (&entry.session, &asked.session);
                return Err(Error::failed(format!(
                    "failed session check for key {key:?}, current session {current:?} != {expected:?}"
                )));
            }
            Ok(vec![kv_result(entry, ResultDetail::Head)])
        }
        kv::Op::CheckNotExists if existing.is_some() => Err(Error::failed(format!("key {key:?} exists"))),
        _ => Ok(Vec::new()),
    }
}

enum ResultDetail {
    /// With its value.
    Whole,
    /// Without the value, as returned by writes and checks.
    Head,
}

fn kv_result(entry: &Arc<kv::Entry>, show: ResultDetail) -> TxnResult {
    let entry = match show {
        ResultDetail::Whole => Arc::clone(entry),
        ResultDetail::Head => Arc::new(kv::Entry { value: kv::Octets::default(), ..kv::Entry::clone(entry) }),
    };
    TxnResult { kv: Some(entry), ..TxnResult::default() }
}

/// The result of an operation whose record could not be stored.
fn refused(state: &State, rule: Rule, error: Error) -> Result<Vec<TxnResult>, Error> {
    if state.follows(rule) { Err(error) } else { Ok(Vec::new()) }
}

fn run_node(state: &mut State, apply: &mut Apply, op: NodeOp) -> Result<Vec<TxnResult>, Error> {
    let (name, id) = (op.node.node.clone(), op.node.id.clone());
    let stale = |what: &str| Error::failed(format!("failed to {what} node {name:?}, index is stale"));
    match op.verb {
        Verb::Get => {}
        Verb::Set => catalog::put_node(state, apply, op.node)?,
        Verb::Cas => {
            let current = state.catalog.node(&name).map(|node| node.modify_index);
            if !catalog::as_expected(current, op.node.modify_index) {
                return Err(stale("set"));
            }
            if let Err(error) = catalog::put_node(state, apply, op.node) {
                return refused(state, Rule::RefusedCasFailsTxn, error);
            }
        }
        Verb::Delete => {
            catalog::remove_node(state, apply, &name);
            return Ok(Vec::new());
        }
        Verb::DeleteCas => {
            let current = state.catalog.node(&name).map(|node| node.modify_index);
            if current != Some(op.node.modify_index) {
                return Err(stale("delete"));
            }
            catalog::remove_node(state, apply, &name);
            return Ok(Vec::new());
        }
        Verb::Unknown => return Err(Error::failed("unknown Node verb")),
    }
    let by_id = || state.catalog.node_by_id(&id);
    let found = if id.is_empty() { state.catalog.node(&name) } else { by_id() };
    let node = found.cloned().ok_or_else(|| Error::failed(format!("node {name:?} doesn't exist")))?;
    Ok(vec![TxnResult { node: Some(node), ..TxnResult::default() }])
}

fn run_service(state: &mut State, apply: &mut Apply, op: ServiceOp) -> Result<Vec<TxnResult>, Error> {
    let (node, id) = (op.node, op.service.id.clone());
    let stale = |what: &str| Error::failed(format!("failed to {what} service {id:?} on node {node:?}, index is stale"));
    match op.verb {
        Verb::Get => {}
        Verb::Set | Verb::Cas => {
            let current = state.catalog.instance(&node, &id).map(|instance| instance.service.modify_index);
            if op.verb == Verb::Cas && !catalog::as_expected(current, op.service.modify_index) {
                return Err(stale("set"));
            }
            if let Err(error) = catalog::put_service(state, apply, &node, &op.service) {
                return refused(state, Rule::RefusedServiceFailsTxn, error);
            }
        }
        Verb::Delete => {
            catalog::remove_service(state, apply, &node, &id);
            return Ok(Vec::new());
        }
        Verb::DeleteCas => {
            let current = state.catalog.instance(&node, &id).map(|instance| instance.service.modify_index);
            if current != Some(op.service.modify_index) {
                return Err(stale("delete"));
            }
            catalog::remove_service(state, apply, &node, &id);
            return Ok(Vec::new());
        }
        Verb::Unknown => return Err(Error::failed("unknown Service verb")),
    }
    let service = state
        .catalog
        .instance(&node, &id)
        .map(|instance| Arc::clone(&instance.service))
        .ok_or_else(|| Error::failed(format!("service {id:?} on node {node:?} doesn't exist")))?;
    Ok(vec![TxnResult { service: Some(service), ..TxnResult::default() }])
}

fn run_check(state: &mut State, apply: &mut Apply, op: CheckOp) -> Result<Vec<TxnResult>, Error> {
    let (node, id) = (op.check.node.clone(), op.check.check_id.clone());
    let stale = |what: &str| Error::failed(format!("failed to {what} check {id:?} on node {node:?}, index is stale"));
    match op.verb {
        Verb::Get => {}
        Verb::Set => health::put_check(state, apply, op.check)?,
        Verb::Cas => {
            let current = state.health.check(&node, &id).map(|check| check.modify_index);
            if !catalog::as_expected(current, op.check.modify_index) {
                return Err(stale("set"));
            }
            if let Err(error) = health::put_check(state, apply, op.check) {
                return refused(state, Rule::RefusedCasFailsTxn, error);
            }
        }
        Verb::Delete => {
            health::remove_check(state, apply, &node, &id);
            return Ok(Vec::new());
        }
        Verb::DeleteCas => {
            let current = state.health.check(&node, &id).map(|check| check.modify_index);
            if current != Some(op.check.modify_index) {
                return Err(stale("delete"));
            }
            health::remove_check(state, apply, &node, &id);
            return Ok(Vec::new());
        }
        Verb::Unknown => return Err(Error::failed("unknown check verb")),
    }
    let check = state
        .health
        .check(&node, &id)
        .cloned()
        .ok_or_else(|| Error::failed(format!("check {id:?} on node {node:?} doesn't exist")))?;
    Ok(vec![TxnResult { check: Some(check), ..TxnResult::default() }])
}

/// A read-only transaction, evaluated without a log entry.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TxnRead {
    pub ops: Vec<Op>,
}

impl Query for TxnRead {
    const METHOD: &'static str = "Txn.Read";
    type Answer = TxnResponse;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        // Permissions are checked per operation, as for writes: see `TxnRequest::refusals`.
        match self.ops.iter().find(|op| !op.is_read() && **op != Op::default()) {
            Some(_) => Err(Error::failed("a read-only transaction cannot write")),
            None => Ok(()),
        }
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        // This query never blocks, so the exact topics do not matter.
        seen.note(Topic::Everything);
        let mut scratch = state.clone();
        let request = TxnRequest { ops: self.ops.clone(), ..TxnRequest::default() };
        // `redact` is skipped for a token that may do everything.
        let refusals = request.refusals(&State::default(), &acl::AllowAll);
        if !refusals.is_empty() {
            return Ok(Found::new(state.applied(), TxnResponse::failed(refusals)));
        }
        let applied = scratch.apply(state.applied(), crate::Command::Txn(request));
        let response = match applied.outcome {
            Outcome::Txn(response) => response,
            _ => TxnResponse::default(),
        };
        Ok(Found::new(state.applied(), response))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        let refusals = TxnRequest { ops: self.ops.clone(), ..TxnRequest::default() }.refusals(&State::default(), may);
        if !refusals.is_empty() {
            *answer = TxnResponse::failed(refusals);
            return false;
        }
        answer.redact(may)
    }
}

impl TxnResponse {
    /// Drops the results that the token may not see; returns whether any was dropped.
    pub fn redact(&mut self, may: &dyn Authorizer) -> bool {
        let Some(results) = &mut self.results else { return false };
        let before = results.len();
        results.retain(|result| match result {
            TxnResult { kv: Some(entry), .. } => may.allows(Need::read(Resource::Key(&entry.key))),
            TxnResult { node: Some(node), .. } => may.allows(Need::read(Resource::Node(&node.node))),
            TxnResult { service: Some(service), .. } => may.allows(Need::read(Resource::Service(&service.service))),
            TxnResult { check: Some(check), .. } if check.service_name.is_empty() => {
                may.allows(Need::read(Resource::Node(&check.node)))
            }
            TxnResult { check: Some(check), .. } => may.allows(Need::read(Resource::Service(&check.service_name))),
            _ => true,
        });
        health::hide_secrets(results.iter_mut().filter_map(|result| result.check.as_mut()), may);
        results.len() != before
    }
}
