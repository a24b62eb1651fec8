//! The objects that a request changes. The operation reports them, because only it has decoded the request.
//!
//! Invariants: an object has a name, but no secret and no value. Reporting costs nothing while no log records the request.

use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use state::acl::Token;
use state::{Command, kv, prepared_query, session, txn};

/// As many as a transaction has operations.
const OBJECTS_MAX: usize = 128;
/// Enough to tell prepared queries apart. A client that has the whole ID can run the query.
pub const QUERY_ID_BYTES_SHOWN: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Object {
    /// `set` or `delete`, or a word of this kind of object, such as `lock`.
    action: &'static str,
    kind: &'static str,
    pub(super) name: String,
    /// For the token of a single sign-on.
    #[serde(skip_serializing_if = "String::is_empty")]
    subject: String,
}

/// The objects of one request.
#[derive(Debug, Clone, Default)]
pub(super) struct Reported(Arc<Mutex<Vec<Object>>>);

tokio::task_local! {
    static REPORTED: Reported;
}

impl Reported {
    pub(super) async fn during<T>(&self, operation: impl Future<Output = T>) -> T {
        REPORTED.scope(self.clone(), operation).await
    }

    pub(super) fn take(&self) -> Vec<Object> {
        std::mem::take(&mut self.0.lock())
    }
}

/// Adds objects to the event of the request that this task is serving.
pub fn report<I: IntoIterator<Item = Object>>(objects: impl FnOnce() -> I) {
    // It fails if the request is not recorded.
    let _ = REPORTED.try_with(|reported| {
        let mut known = reported.0.lock();
        for object in objects() {
            // A request may pass several layers, and may be tried again.
            if known.len() < OBJECTS_MAX && !known.contains(&object) {
                known.push(object);
            }
        }
    });
}

impl Object {
    #[must_use]
    pub fn new(action: &'static str, kind: &'static str, name: impl Into<String>) -> Self {
        Object { action, kind, name: name.into(), subject: String::new() }
    }

    #[must_use]
    pub fn set(kind: &'static str, name: impl Into<String>) -> Self {
        Object::new("set", kind, name)
    }

    #[must_use]
    pub fn delete(kind: &'static str, name: impl Into<String>) -> Self {
        Object::new("delete", kind, name)
    }

    /// A request may have failed because it has a token's secret in place of the accessor.
    pub(super) fn hide_possible_secret(&mut self) {
        if self.kind == "token" {
            self.name = format!("{:.QUERY_ID_BYTES_SHOWN$}{}", self.name, acl::secret::HIDDEN);
        }
    }

    pub(crate) fn of_token(token: &Token) -> Self {
        Object { subject: token.subject.clone(), ..Object::set("token", &token.accessor_id) }
    }

    /// The objects that a client's command names. Endpoints report theirs, and the leader's commands have no client.
    pub(crate) fn of_command(command: &Command) -> Vec<Object> {
        match command {
            Command::Kvs(request) => Vec::from_iter(of_key(request.op, &request.dir_ent.key)),
            Command::Txn(request) => request.ops.iter().filter_map(of_operation).collect(),
            Command::Register(request) => {
                let on_node = |kind, id: &str| Object::set(kind, format!("{}/{id}", request.node));
                let service = request.service.iter().map(|it| on_node("service", either(&it.id, &it.service)));
                let checks = request.check.iter().chain(&request.checks).take(OBJECTS_MAX);
                let checks = checks.map(|check| on_node("check", either(&check.check_id, &check.name)));
                [Object::set("node", &request.node)].into_iter().chain(service).chain(checks).collect()
            }
            Command::Deregister(request) => vec![match (&*request.service_id, &*request.check_id) {
                ("", "") => Object::delete("node", &request.node),
                ("", check) => Object::delete("check", format!("{}/{check}", request.node)),
                (service, _) => Object::delete("service", format!("{}/{service}", request.node)),
            }],
            Command::Session(request) if request.op == session::DESTROY => {
                vec![Object::delete("session", &request.session.id)]
            }
            Command::Session(request) => vec![Object::set("session", &request.session.id)],
            Command::PreparedQuery(request) => {
                let action = if request.op == prepared_query::DELETE { "delete" } else { "set" };
                let id = format!("{:.QUERY_ID_BYTES_SHOWN$}", request.query.id);
                vec![Object::new(action, "query", either(&request.query.name, &id))]
            }
            Command::ConfigEntry(request) => {
                let (entry, action) = (&request.entry, if request.op.deletes() { "delete" } else { "set" });
                vec![Object::new(action, "config-entry", format!("{}/{}", entry.kind(), entry.name()))]
            }
            Command::Autopilot(_) => vec![Object::set("setting", "autopilot")],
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
            | Command::FeatureLevel(_) => Vec::new(),
        }
    }
}

/// The first text, unless it is empty.
#[must_use]
pub fn either<'a>(first: &'a str, second: &'a str) -> &'a str {
    if first.is_empty() { second } else { first }
}

fn of_key(op: kv::Op, key: &kv::Key) -> Option<Object> {
    use kv::Op;
    let (action, kind) = match op {
        Op::Set | Op::Cas => ("set", "key"),
        Op::Lock => ("lock", "key"),
        Op::Unlock => ("unlock", "key"),
        Op::Delete | Op::DeleteCas => ("delete", "key"),
        Op::DeleteTree => ("delete", "prefix"),
        Op::Get | Op::GetOrEmpty => ("get", "key"),
        Op::GetTree => ("get", "prefix"),
        Op::CheckSession | Op::CheckIndex | Op::CheckNotExists | Op::Unknown => return None,
    };
    Some(Object::new(action, kind, key.to_string()))
}

fn of_operation(operation: &txn::Op) -> Option<Object> {
    let (verb, kind, name) = match operation {
        txn::Op { kv: Some(op), .. } => return of_key(op.verb, &op.dir_ent.key),
        txn::Op { node: Some(op), .. } => (op.verb, "node", op.node.node.clone()),
        txn::Op { service: Some(op), .. } => {
            (op.verb, "service", format!("{}/{}", op.node, either(&op.service.id, &op.service.service)))
        }
        txn::Op { check: Some(op), .. } => (op.verb, "check", format!("{}/{}", op.check.node, op.check.check_id)),
        txn::Op { session: Some(op), .. } => (op.verb, "session", op.session.id.clone()),
        _ => return None,
    };
    let action = match verb {
        txn::Verb::Set | txn::Verb::Cas => "set",
        txn::Verb::Delete | txn::Verb::DeleteCas => "delete",
        txn::Verb::Get | txn::Verb::Unknown => "get",
    };
    Some(Object::new(action, kind, name))
}
