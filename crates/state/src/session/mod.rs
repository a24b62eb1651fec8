//! Sessions and the locks bound to them (`/v1/session`).
//!
//! Invariants:
//! - A session is bound to a node that exists and to checks that exist; it ends when one of them goes away
//!   or a check turns critical (Consul documentation, "Sessions", "Session design").
//! - Each lock is recorded both here and in its KV entry. Destroying a session releases or deletes its keys, starts
//!   their lock-delay, and removes the prepared queries bound to it.
//!
//! Not here: TTL timers, which the leader has. Renewing a session only resets its timer, without a command.

mod departure;
mod filter;
mod lock_delay;
mod query;

use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use wire::duration::GoDuration;

pub use self::filter::session_shape;
pub use self::lock_delay::LockDelay;
pub use self::query::{NodeSessions, SessionGet, SessionList};
use crate::by_id::{ById, Case};
use crate::catalog::fold;
use crate::health::HealthCheck;
use crate::kv::Key;
use crate::timeline::Author;
use crate::{Apply, Effect, Error, Folded, Index, Indexes, Outcome, Rule, State, Topic, health, kv, prepared_query};

/// The maximum lock-delay.
pub const LOCK_DELAY_MAX_NS: i64 = 60 * 1_000_000_000;
/// The longest TTL of a session.
pub const TTL_MAX_NS: i64 = 24 * 3600 * 1_000_000_000;
/// The shortest TTL unless `session_ttl_min` says otherwise.
pub const TTL_MIN_NS: i64 = 10 * 1_000_000_000;

/// A session (`structs.Session`). `LockDelay` is a number of nanoseconds everywhere.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Session {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub node: String,
    pub lock_delay: i64,
    /// `release` or `delete`.
    pub behavior: String,
    #[serde(rename = "TTL")]
    pub ttl: String,
    pub node_checks: Option<Vec<String>>,
    pub service_checks: Option<Vec<ServiceCheck>>,
    /// The field used by requests from Consul 1.1 to 1.6.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<String>,
    pub create_index: Index,
    pub modify_index: Index,
}

impl Session {
    /// Every check that the session is bound to.
    pub fn check_ids(&self) -> impl Iterator<Item = &str> {
        let service = self.service_checks.iter().flatten().map(|check| check.id.as_str());
        let node = self.node_checks.iter().flatten().map(String::as_str);
        self.checks.iter().map(String::as_str).chain(node).chain(service)
    }

    /// The TTL in nanoseconds, zero when the session has none. A stored TTL always parses.
    #[must_use]
    pub fn ttl_ns(&self) -> i64 {
        GoDuration::parse(&self.ttl).map_or(0, |ttl| ttl.0)
    }
}

/// A service check that a session is bound to (`structs.ServiceCheck`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceCheck {
    #[serde(rename = "ID")]
    pub id: String,
    pub namespace: String,
}

/// Log message type 3. The proposer chooses the id of a new session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SessionRequest {
    pub datacenter: String,
    /// `create` or `destroy`.
    pub op: String,
    pub session: Session,
    /// For the timelines of services (see [`crate::Command::set_author`]).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<Box<Author>>,
}

/// A value of [`SessionRequest::op`].
pub const CREATE: &str = "create";
/// See [`CREATE`].
pub const DESTROY: &str = "destroy";

#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    by_id: ById<Session>,
    /// Node name → session ids, as they are stored.
    by_node: OrdMap<Folded, OrdSet<Arc<str>>>,
    /// (Node name, check id) → session ids, as they are stored.
    by_check: OrdMap<(Folded, Folded), OrdSet<Arc<str>>>,
    /// Session id → keys that it holds.
    locks: OrdMap<Folded, OrdSet<Key>>,
    pub(crate) lock_delays: lock_delay::Table,
}

impl Table {
    pub(crate) fn get(&self, id: &str, case: Case) -> Option<&Arc<Session>> {
        self.by_id.get(id, case)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.by_id.values()
    }

    pub(crate) fn of_node(&self, node: &str) -> impl Iterator<Item = &Arc<Session>> {
        self.listed(self.by_node.get(&fold(node)))
    }

    /// The keys that this node's sessions hold.
    pub(crate) fn locks_of_node(&self, node: &str) -> impl Iterator<Item = &Key> {
        self.of_node(node).filter_map(|session| self.locks.get(&fold(&session.id))).flatten()
    }

    fn listed<'a>(&'a self, ids: Option<&'a OrdSet<Arc<str>>>) -> impl Iterator<Item = &'a Arc<Session>> {
        ids.into_iter().flatten().filter_map(|id| self.get(id, Case::Exact))
    }

    /// Fails if the session does not exist, with the error of lock commands.
    pub(crate) fn require(&self, id: &str, case: Case) -> Result<(), Error> {
        if self.get(id, case).is_some() { Ok(()) } else { Err(Error::failed(format!("invalid session {id:?}"))) }
    }

    /// A key's lock moved from one session to another; `""` means free.
    pub(crate) fn lock_moved(&mut self, key: &Key, from: &str, to: &str) {
        if !from.is_empty()
            && let Some(keys) = self.locks.get_mut(&fold(from))
        {
            keys.remove(key);
            if keys.is_empty() {
                self.locks.remove(&fold(from));
            }
        }
        if !to.is_empty() {
            self.locks.entry(to.into()).or_default().insert(key.clone());
            self.lock_delays.end(key);
        }
    }

    fn insert(&mut self, session: Arc<Session>) {
        let id: Arc<str> = session.id.as_str().into();
        let node = fold(&session.node);
        for check in session.check_ids() {
            self.by_check.entry((node.clone(), fold(check))).or_default().insert(Arc::clone(&id));
        }
        self.by_node.entry(node).or_default().insert(Arc::clone(&id));
        self.by_id.insert(id, session);
    }

    fn remove(&mut self, id: &str, case: Case) -> Option<Arc<Session>> {
        let session = Arc::clone(self.get(id, case)?);
        let id = session.id.as_str();
        self.by_id.remove(id);
        let node = fold(&session.node);
        for check in session.check_ids() {
            forget(&mut self.by_check, &(node.clone(), fold(check)), id);
        }
        forget(&mut self.by_node, &node, id);
        Some(session)
    }

    /// Restores a session from an archive. Its locks are restored with the keys.
    pub(crate) fn restore(&mut self, session: Session, indexes: &mut Indexes) {
        indexes.raise("sessions", session.modify_index);
        self.insert(Arc::new(session));
    }
}

fn forget<K: Ord + Clone>(map: &mut OrdMap<K, OrdSet<Arc<str>>>, key: &K, id: &str) {
    if let Some(ids) = map.get_mut(key) {
        ids.remove(id);
        if ids.is_empty() {
            map.remove(key);
        }
    }
}

impl SessionRequest {
    pub(crate) fn prepare(&mut self, state: &State) -> Result<(), Error> {
        let session = &mut self.session;
        match self.op.as_str() {
            DESTROY if session.id.is_empty() => return Err(Error::failed("Must provide ID")),
            DESTROY => return Ok(()),
            CREATE if session.node.is_empty() => return Err(Error::failed("Must provide Node")),
            CREATE => {}
            other => return Err(Error::failed(format!("Invalid session operation {other:?}"))),
        }
        match session.behavior.as_str() {
            "" => session.behavior = "release".to_owned(),
            "release" | "delete" => {}
            other => return Err(Error::failed(format!("Invalid Behavior setting '{other}'"))),
        }
        check_ttl(&session.ttl, state.limits.session_ttl_min_ns)
    }

    pub(crate) fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        // The session to be destroyed, or to be replaced by a new one with the same id.
        if let Some(stored) = state.session_by_id(&self.session.id) {
            may.require(Need::write(Resource::Session(&stored.node)))?;
        }
        // Destroying a missing session needs no permission, because it has no effect.
        if self.op != DESTROY {
            may.require(Need::write(Resource::Session(&self.session.node)))?;
            // The node may be known under another spelling.
            if let Some(node) = state.catalog.node(&self.session.node) {
                may.require(Need::write(Resource::Session(&node.node)))?;
            }
        }
        Ok(())
    }
}

fn check_ttl(text: &str, least_ns: i64) -> Result<(), Error> {
    if text.is_empty() {
        return Ok(());
    }
    let ttl =
        GoDuration::parse(text).map_err(|error| Error::failed(format!("Session TTL '{text}' invalid: {error}")))?;
    if ttl.0 != 0 && !(least_ns..=TTL_MAX_NS).contains(&ttl.0) {
        let (least, most) = (GoDuration(least_ns), GoDuration(TTL_MAX_NS));
        // Compat: Consul prints its bound as 24h0m0s and the offending TTL as nanoseconds.
        return Err(Error::failed(format!("Invalid Session TTL '{}', must be between [{least}={most}]", ttl.0)));
    }
    Ok(())
}

/// Checks that the node and all checks of a session exist, and that no check is critical.
fn check_bindings(state: &State, session: &Session) -> Result<(), Error> {
    if state.catalog.node(&session.node).is_none() {
        return Err(Error::failed("Missing node registration"));
    }
    for id in session.check_ids() {
        let Some(check) = state.health.check(&session.node, id) else {
            return Err(Error::failed(format!("Missing check '{id}' registration")));
        };
        // A check whose status comes from sessions is critical until the first one exists.
        if check.status == "critical" && !is_mirror(state, check) {
            return Err(Error::failed(format!("Check '{id}' is in {} state", check.status)));
        }
    }
    Ok(())
}

/// Returns [`Outcome::Created`] for `create` and [`Outcome::Done`] for `destroy`.
pub(crate) fn apply(state: &mut State, apply: &mut Apply, request: SessionRequest) -> Outcome {
    match request.op.as_str() {
        CREATE => match create(state, apply, request.session) {
            Ok(id) => Outcome::Created(id),
            // Compat: the endpoint adds this prefix to errors of the state store.
            Err(error) => Outcome::Failed(Error::failed(format!("apply failed: {error}"))),
        },
        DESTROY => {
            destroy(state, apply, &request.session.id);
            Outcome::Done
        }
        other => Outcome::Failed(Error::failed(format!("Invalid session operation {other:?}"))),
    }
}

fn create(state: &mut State, apply: &mut Apply, mut session: Session) -> Result<String, Error> {
    if session.id.is_empty() {
        return Err(Error::failed("Missing Session ID"));
    }
    match session.behavior.as_str() {
        "" => session.behavior = "release".to_owned(),
        "release" | "delete" => {}
        other => return Err(Error::failed(format!("Invalid session behavior: {other}"))),
    }
    // Checked when the command is applied, not when it is proposed: so no session is ever bound to a critical check.
    check_bindings(state, &session)?;
    session.create_index = apply.index;
    session.modify_index = apply.index;
    let ttl_ns = session.ttl_ns();
    let session = Arc::new(session);
    // If the id exists already (archives and retries), the session is replaced, and its old bindings must be removed.
    if let Some(replaced) = state.session.remove(&session.id, state.id_case()) {
        touched(state, apply, &replaced);
    }
    state.session.insert(Arc::clone(&session));
    touched(state, apply, &session);
    if ttl_ns > 0 {
        apply.effect(Effect::SessionCreated { id: session.id.clone(), ttl_ns });
    }
    mirror_status(state, apply, &session, "passing");
    Ok(session.id.clone())
}

/// Ends a session; nothing happens when it does not exist.
pub(crate) fn destroy(state: &mut State, apply: &mut Apply, id: &str) {
    let case = state.id_case();
    let Some(session) = state.session.remove(id, case) else { return };
    let id = session.id.as_str();
    touched(state, apply, &session);
    let delay_ns = session.lock_delay.clamp(0, LOCK_DELAY_MAX_NS);
    let is_held = |key: &&Key| state.kv.get(key).is_some_and(|entry| case.equates(&entry.session, id));
    let keys: Vec<Key> = state.session.locks.get(&fold(id)).into_iter().flatten().filter(is_held).cloned().collect();
    for key in keys {
        if session.behavior == "delete" {
            kv::delete(state, apply, &key);
        } else {
            kv::release_lock(state, apply, &key);
        }
        if delay_ns > 0 {
            state.session.lock_delays.begin(apply, &key, delay_ns);
        }
    }
    prepared_query::session_gone(state, apply, id);
    apply.effect(Effect::SessionDestroyed { id: id.to_owned() });
    mirror_status(state, apply, &session, "critical");
}

/// Ends all sessions that are bound to a check which turned critical or was removed.
pub(crate) fn check_lost(state: &mut State, apply: &mut Apply, node: &str, check_id: &str) {
    let case = state.id_case();
    let bound = state.session.listed(state.session.by_check.get(&(fold(node), fold(check_id))));
    let doomed = bound.filter(|session| session.check_ids().any(|id| case.equates(id, check_id))).cloned().collect();
    destroy_all(state, apply, doomed);
}

/// Ends the sessions of a removed node.
pub(crate) fn node_gone(state: &mut State, apply: &mut Apply, node: &str) {
    let doomed = state.session.of_node(node).cloned().collect();
    destroy_all(state, apply, doomed);
}

/// Ends the sessions that have outlived a check, because they named it in another case before [`Rule::IdsIgnoreCase`].
pub(crate) fn end_those_with_lost_checks(state: &mut State, apply: &mut Apply) {
    let doomed = state.session.iter().filter(|session| check_bindings(state, session).is_err()).cloned().collect();
    destroy_all(state, apply, doomed);
}

fn destroy_all(state: &mut State, apply: &mut Apply, sessions: Vec<Arc<Session>>) {
    for session in sessions {
        destroy(state, apply, &session.id);
    }
}

/// Checks of type `session` show whether a session of their name exists on the node (since 1.21).
fn mirror_status(state: &mut State, apply: &mut Apply, session: &Session, status: &str) {
    let mirrors: Vec<Arc<HealthCheck>> = state
        .health
        .on_node(&fold(&session.node))
        .filter(|check| is_mirror(state, check) && check.definition.session_name == session.name)
        .cloned()
        .collect();
    for check in mirrors {
        let state_word = if status == "passing" { "in force" } else { "invalid" };
        let output = match status {
            "passing" => format!("Session '{}' {state_word}", session.id),
            _ => format!("Session '{}' is {state_word}", session.id),
        };
        let changed = HealthCheck { status: status.to_owned(), output, ..HealthCheck::clone(&check) };
        // The node exists, so this cannot be refused; and a session mirror binds no sessions itself.
        let _ = health::put_check(state, apply, changed);
    }
}

fn is_mirror(state: &State, check: &HealthCheck) -> bool {
    check.r#type == "session" && state.follows(Rule::SessionChecks)
}

fn touched(state: &mut State, apply: &mut Apply, session: &Session) {
    state.indexes.raise("sessions", apply.index);
    apply.touch(Topic::Sessions);
    apply.touch(Topic::Session(fold(&session.id)));
    apply.touch(Topic::NodeSessions(fold(&session.node)));
}

impl State {
    /// Looks up a session by its id in any case.
    #[must_use]
    pub fn session_by_id(&self, id: &str) -> Option<&Arc<Session>> {
        self.session.get(id, Case::Ignored)
    }

    /// All sessions, for the leader's timers.
    pub fn sessions(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.session.iter()
    }
}
