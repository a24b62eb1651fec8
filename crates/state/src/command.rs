//! Commands, which describe writes, and their results.
//!
//! The replicated log consists of [`Command`]s. Each variant corresponds to one of Consul's log message types and holds
//! that type's request struct. `replica` encodes them.

use ::acl::Authorizer;

use crate::kv::expiry::ExpiryRequest;
use crate::kv::history::{Cause, HistoryRequest, RolledBack, Stamp};
use crate::watch::Journal;
use crate::{
    Error, Index, Level, State, Topic, Touched, acl, autopilot, ca, catalog, config_entry, coordinate, feature_gate,
    feature_level, federation_state, intention, kv, member, peering, prepared_query, session, system_metadata,
    timeline, tombstone, txn, virtual_ip,
};

/// A change of state, ready to be replicated.
#[expect(clippy::large_enum_variant, reason = "commands are rarely moved, and unboxed payloads are easier to match")]
#[derive(Debug, Clone, PartialEq)]
pub enum Command {
    Register(catalog::RegisterRequest),
    Deregister(catalog::DeregisterRequest),
    Kvs(kv::KvsRequest),
    /// Consul has no such command.
    KeyExpiry(ExpiryRequest),
    /// Consul has no such command.
    KeyHistory(HistoryRequest),
    Session(session::SessionRequest),
    Tombstone(tombstone::TombstoneRequest),
    CoordinateBatchUpdate(Vec<coordinate::Coordinate>),
    PreparedQuery(prepared_query::PreparedQueryRequest),
    Txn(txn::TxnRequest),
    Autopilot(autopilot::AutopilotSetConfigRequest),
    ConfigEntry(config_entry::ConfigEntryRequest),
    /// Consul has no such command.
    ConfigEntryBatch(config_entry::ConfigEntryBatch),
    Intention(intention::IntentionRequest),
    ManualIps(virtual_ip::ManualIpsRequest),
    Acl(acl::AclCommand),
    Ca(ca::CaCommand),
    SystemMetadata(system_metadata::SystemMetadataRequest),
    FeatureGate(feature_gate::FeatureGateUpdate),
    Peering(peering::PeeringCommand),
    FederationState(federation_state::FederationStateRequest),
    /// Consul has no such command.
    Member(member::MemberCommand),
    /// Raises the feature level. Consul has no such command.
    FeatureLevel(Level),
}

/// The result of a command. Each command documents which variant it returns.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    /// Success, with no return value.
    Done,
    /// Success (`true`), or an expected failure such as a check-and-set mismatch (`false`).
    Decided(bool),
    /// The id of the created object.
    Created(String),
    /// Results or errors of a transaction.
    Txn(txn::TxnResponse),
    /// The keys that a rollback has changed.
    RolledBack(RolledBack),
    /// It could not be applied and changed nothing.
    Failed(Error),
    /// Its identity has ruled it out, so the command did not run.
    Skipped(crate::receipt::Skip),
}

/// A side effect of a command that the caller must carry out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// A session with a TTL now exists or was replaced: its expiry timer starts.
    SessionCreated { id: String, ttl_ns: i64 },
    /// A session is gone: its timer stops.
    SessionDestroyed { id: String },
    /// A lock's session ended, so `key` cannot be locked for `delay_ns`.
    LockDelayed { key: kv::Key, delay_ns: i64 },
    /// Tombstones were made at the applied index: they may be reaped after the tombstone TTL.
    TombstonesMade,
    /// A key was written with a TTL at the applied index: its timer starts again.
    KeyRenewed { key: kv::Key, ttl_ns: i64 },
    /// A key with a TTL is gone, or was written without one: its timer stops.
    KeyTtlEnded { key: kv::Key },
    /// The clock of the TTLs has advanced.
    ExpiryTicked,
    /// A change in the history has no time yet, or the limits may have changed.
    HistoryNeedsUpkeep,
    /// An upkeep has added time to the ages in the history.
    HistoryAged,
}

/// The full result of applying a command.
#[derive(Debug)]
pub struct Applied {
    pub index: Index,
    pub outcome: Outcome,
    pub touched: Touched,
    pub effects: Vec<Effect>,
    /// See [`State::changes`].
    pub journal: Journal,
}

/// The context of the command being applied: its index and its changes so far.
#[derive(Debug)]
pub struct Apply {
    pub(crate) index: Index,
    touched: Touched,
    effects: Vec<Effect>,
    pub(crate) journal: Journal,
    /// What the history records about the keys that change.
    pub(crate) author: (Cause, Option<Stamp>),
    /// What the timelines record about the instances that change.
    pub(crate) timeline_author: Option<Box<timeline::Author>>,
}

impl Apply {
    pub(crate) fn new(index: Index) -> Self {
        Apply {
            index,
            touched: Touched::default(),
            effects: Vec::new(),
            journal: Journal::default(),
            author: Default::default(),
            timeline_author: None,
        }
    }

    pub(crate) fn touch(&mut self, topic: Topic) {
        self.touched.note(topic);
    }

    pub(crate) fn effect(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    /// Merges the changes of a sub-operation.
    pub(crate) fn absorb(&mut self, part: Apply) {
        self.touched.extend(part.touched);
        self.effects.extend(part.effects);
        self.journal.extend(part.journal);
    }

    pub(crate) fn finish(self, outcome: Outcome) -> Applied {
        // A failed command changes nothing, so discard what it recorded.
        if matches!(outcome, Outcome::Failed(_)) {
            return Applied {
                index: self.index,
                outcome,
                touched: Touched::default(),
                effects: Vec::new(),
                journal: Journal::default(),
            };
        }
        Applied { index: self.index, outcome, touched: self.touched, effects: self.effects, journal: self.journal }
    }
}

impl Command {
    /// Whether the token may do this. Looks at the state where permission depends on what exists (a service
    /// name behind an id, a session's node).
    pub fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        match self {
            Command::Register(request) => request.authorize(state, may),
            Command::Deregister(request) => request.authorize(state, may),
            Command::Kvs(request) => request.authorize(may),
            Command::KeyExpiry(_) => ExpiryRequest::authorize(may),
            Command::KeyHistory(request) => request.authorize(may),
            Command::Session(request) => request.authorize(state, may),
            Command::Tombstone(request) => request.authorize(state, may),
            Command::CoordinateBatchUpdate(batch) => coordinate::authorize(batch, state, may),
            Command::PreparedQuery(request) => request.authorize(state, may),
            Command::Txn(request) => request.authorize(state, may),
            Command::Autopilot(request) => request.authorize(state, may),
            Command::ConfigEntry(request) => request.authorize(state, may),
            Command::ConfigEntryBatch(_) => config_entry::ConfigEntryBatch::authorize(may),
            Command::Ca(command) => command.authorize(may),
            Command::Intention(request) => request.authorize(state, may),
            Command::ManualIps(request) => request.authorize(may),
            Command::Acl(command) => command.authorize(may),
            Command::SystemMetadata(request) => request.authorize(may),
            Command::FeatureGate(update) => update.authorize(may),
            Command::Peering(_) => peering::PeeringCommand::authorize(may),
            Command::FederationState(_) => federation_state::FederationStateRequest::authorize(may),
            Command::Member(_) => member::MemberCommand::authorize(may),
            Command::FeatureLevel(_) => feature_level::authorize(may),
        }
    }

    /// Validates the command and fills in defaults, as Consul's endpoints do before proposing: required fields, a
    /// service id derived from its name, limits on names and metadata. Pure; `apply` also handles unprepared commands.
    pub fn prepare(&mut self, state: &State) -> Result<(), Error> {
        match self {
            Command::Register(request) => request.prepare(state),
            Command::Deregister(request) => request.prepare(state),
            Command::Kvs(request) => request.prepare(state),
            Command::KeyHistory(request) => request.prepare(state),
            Command::Session(request) => request.prepare(state),
            Command::Tombstone(_) | Command::KeyExpiry(_) | Command::FeatureGate(_) | Command::FeatureLevel(_) => {
                Ok(())
            }
            Command::CoordinateBatchUpdate(batch) => coordinate::prepare(batch),
            Command::PreparedQuery(request) => request.prepare(state),
            Command::Txn(request) => request.prepare(state),
            Command::Autopilot(request) => request.prepare(state),
            Command::ConfigEntry(request) => request.prepare(state),
            Command::ConfigEntryBatch(_) => Ok(()),
            Command::ManualIps(request) => request.prepare(),
            Command::FederationState(request) => request.check(),
            // These need the time and new ids, so their endpoints prepare them (see `acl::admit`).
            Command::Acl(_)
            | Command::Peering(_)
            | Command::Intention(_)
            | Command::Member(_)
            | Command::Ca(_)
            | Command::SystemMetadata(_) => Ok(()),
        }
    }

    /// Sets the stamp if the history may record this command, and removes one that the client has sent.
    pub fn stamp(&mut self, state: &State, stamp: impl FnOnce() -> Stamp) {
        let concerns = |op, entry: &kv::Entry| state.history.concerns(&entry.key, op == kv::Op::DeleteTree);
        let stamp = || {
            let stamp = stamp();
            Stamp { subject: stamp.subject.filter(|_| state.level() >= Level::REPAIR), ..stamp }
        };
        match self {
            Command::Kvs(request) => request.stamp = concerns(request.op, &request.dir_ent).then(stamp),
            Command::Txn(request) => {
                let mut keys = request.ops.iter().filter_map(|op| op.kv.as_ref());
                request.stamp = keys.any(|op| concerns(op.verb, &op.dir_ent)).then(stamp);
            }
            // Only the leader's own upkeep adds time.
            Command::KeyHistory(request) => (request.stamp, request.elapsed) = (stamp(), Default::default()),
            _ => {}
        }
    }

    /// Whether it gives a key a TTL.
    #[must_use]
    pub fn has_ttl(&self) -> bool {
        match self {
            Command::Kvs(request) => !request.dir_ent.ttl.is_zero(),
            Command::Txn(request) => request.ops.iter().flat_map(|op| &op.kv).any(|op| !op.dir_ent.ttl.is_zero()),
            _ => false,
        }
    }

    /// The keys that this command would lock. The caller tracks lock-delays and must reject the command during one.
    #[must_use]
    pub fn locks(&self) -> Vec<&kv::Key> {
        match self {
            Command::Kvs(request) => request.locks().into_iter().collect(),
            Command::Txn(request) => request.locks(),
            _ => Vec::new(),
        }
    }
}

pub(crate) fn dispatch(state: &mut State, apply: &mut Apply, command: Command) -> Outcome {
    match command {
        Command::Register(request) => catalog::register(state, apply, request),
        Command::Deregister(request) => catalog::deregister(state, apply, &request),
        Command::Kvs(request) => kv::apply(state, apply, request),
        Command::KeyExpiry(request) => kv::expiry::apply(state, apply, &request),
        Command::KeyHistory(request) => kv::history::apply(state, apply, &request),
        Command::Session(request) => session::apply(state, apply, request),
        Command::Tombstone(request) => tombstone::apply(state, apply, &request),
        Command::CoordinateBatchUpdate(batch) => coordinate::apply(state, apply, batch),
        Command::PreparedQuery(request) => prepared_query::apply(state, apply, request),
        Command::Txn(request) => txn::apply(state, apply, request),
        Command::Autopilot(request) => autopilot::apply(state, apply, request),
        Command::ConfigEntry(request) => config_entry::apply(state, apply, request),
        Command::ConfigEntryBatch(batch) => batch.apply(state, apply),
        Command::Ca(command) => ca::apply(state, apply, command),
        Command::Intention(request) => intention::apply(state, apply, request),
        Command::ManualIps(request) => virtual_ip::apply(state, apply, request),
        Command::Acl(command) => acl::apply(state, apply, command),
        Command::SystemMetadata(request) => system_metadata::apply(state, apply, request),
        Command::FeatureGate(update) => feature_gate::apply(state, apply, update),
        Command::Peering(command) => peering::apply(state, apply, command),
        Command::FederationState(request) => federation_state::apply(state, apply, request),
        Command::Member(command) => member::apply(state, apply, command),
        Command::FeatureLevel(level) => feature_level::apply(state, apply, level),
    }
}
