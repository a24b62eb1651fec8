//! The feature level of a cluster: which commands its log may hold, and by which rules they are applied.
//!
//! Invariants:
//! - The level changes only through the log, and never falls. A restored archive does not change it.
//! - The rules of a released level never change. A new command, field or rule needs a new level.
//! - Up to level 2, logs and snapshots hold nothing that the release of that level cannot read.
//!
//! Not here: when the level is raised (`replica::leader`), and what differs between levels (`rules`).

use std::fmt;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use crate::acl::{AclCommand, AuthMethod, OIDC_KEY, Token};
use crate::catalog::{NodeService, RegisterRequest};
use crate::config_entry::{Body, Entry};
use crate::health::HealthCheck;
use crate::kv::history::HistoryRequest;
use crate::snapshot::Record;
use crate::watch::epoch;
use crate::{Apply, Command, Error, Outcome, State, Topic, kv, session, txn, virtual_ip};

/// A feature level. Other servers may advertise levels that this version does not know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u64);

impl Level {
    /// Every log begins at this level.
    pub const FIRST: Level = Level(1);
    /// Adds the service mesh, multi-port services, feature gates and keys that are not UTF-8. It has no record of its
    /// own: it begins with the marker that turns virtual IPs on.
    pub const MESH: Level = Level(2);
    /// From here on, the log and the snapshots record the level.
    pub const RECORDED: Level = Level(3);
    /// Adds the fields of config entries that current clients send, and writing several entries in one step. Leaders
    /// begin epochs (`watch::Epoch`).
    pub const CONFIG_ENTRIES: Level = Level(4);
    /// Adds the live migration from Consul.
    pub const MIGRATION: Level = Level(5);
    /// Adds cluster peering and federation states. Below it, their records from Consul's archives are kept unread.
    pub const PEERING: Level = Level(6);
    /// Adds the history and the TTLs of keys, OIDC logins, and deregistration through any agent.
    pub const HISTORY: Level = Level(7);
    /// Adds no commands. The IDs of sessions, of their checks and of prepared queries ignore case, and two more changes
    /// raise the index of a response.
    pub const FOLDED_IDS: Level = Level(8);
    /// Restores archives of any size as a stream. A recovery with `peers.json` starts a new history. The history of
    /// keys counts its age, knows restores and leaves locks alone. Tokens and changes name the person of a single sign-on.
    /// A subset can fail over to a peer. A migration can load Consul's state again.
    pub const REPAIR: Level = Level(9);
    /// Adds the thresholds of external checks.
    pub const CHECKS: Level = Level(10);
    /// Adds the members and invitations of a managed cluster, and expelled hosts. A restore keeps the current ones.
    pub const MEMBERS: Level = Level(11);
    /// Adds the identities of writes, and their receipts.
    pub const RECEIPTS: Level = Level(12);
    /// Adds the timelines of services, and changes of the permissions of members.
    pub const TIMELINE: Level = Level(13);
    /// Adds no commands. Timelines name more tokens, and store no passwords.
    pub const TIMELINE_TOKENS: Level = Level(14);
    /// Adds no commands. A change of Raft's configuration can move several voters, and change the history's ID.
    pub const RELOCATION: Level = Level(15);
    /// The highest level that this version supports. It is the middle number of the version.
    pub const LATEST: Level = Level::RELOCATION;

    /// The command that raises a cluster to this level.
    #[must_use]
    pub fn command(self) -> Command {
        if self == Level::MESH { virtual_ip::marker() } else { Command::FeatureLevel(self) }
    }

    fn required_if(self, is_used: bool) -> Level {
        if is_used { self } else { Level::FIRST }
    }
}

impl Default for Level {
    fn default() -> Self {
        Level::LATEST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl State {
    #[must_use]
    pub fn level(&self) -> Level {
        self.level
    }

    /// Applies all further commands by the rules of at least this level.
    pub fn raise_level(&mut self, level: Level) {
        self.level = self.level.max(level);
        if self.level >= Level::PEERING {
            crate::snapshot::read_foreign(self);
        }
    }

    /// The records of an archive. Consul 1.8 and older crash on the marker of level 2 and on the epoch, so both are left
    /// out unless other records need that level. The leader writes them again after a restore.
    pub fn archive_records(&self) -> impl Iterator<Item = Record> + '_ {
        let mut needed = Level::FIRST;
        // The marker comes after the records that decide this.
        let records =
            self.records().filter(|record| !matches!(record, Record::SystemMetadata(entry) if entry.key == OIDC_KEY));
        records.filter(move |record| {
            needed = needed.max(of_record(record));
            needed > Level::FIRST
                || !matches!(record, Record::SystemMetadata(entry) if matches!(&*entry.key, virtual_ip::ENABLED | epoch::KEY))
        })
    }

    /// The level that the records prove, if none of them names one.
    pub(crate) fn implied_level(&self) -> Level {
        if !self.member.is_empty() {
            return Level::MEMBERS;
        }
        if self.health.all().any(|check| check.definition.has_thresholds()) {
            return Level::CHECKS;
        }
        if self.history.has_level_9_fields() || self.acl.has_subjects() {
            return Level::REPAIR;
        }
        if !self.history.is_empty() || self.expiring_key_count() > 0 {
            return Level::HISTORY;
        }
        let has_gates = self.feature_gate_policy().is_some();
        Level::MESH.required_if(virtual_ip::is_enabled(self) || has_gates || !self.restored.is_zero())
    }
}

pub(crate) fn authorize(may: &dyn Authorizer) -> Result<(), Error> {
    Ok(may.require(Need::write(Resource::Operator))?)
}

/// Returns [`Outcome::Done`].
pub(crate) fn apply(state: &mut State, apply: &mut Apply, level: Level) -> Outcome {
    let (unread, case) = (state.foreign.len(), state.id_case());
    state.raise_level(level);
    if state.id_case() != case {
        session::end_those_with_lost_checks(state, apply);
    }
    if state.foreign.len() != unread {
        apply.touch(Topic::Peerings);
        apply.touch(Topic::FederationStates);
    }
    Outcome::Done
}

impl Command {
    /// The lowest level whose servers understand all of this command. Older ones would stop, or drop a field.
    #[must_use]
    pub fn level(&self) -> Level {
        match self {
            _ if self.has_author() => Level::TIMELINE,
            Command::KeyHistory(request) if !request.elapsed.is_zero() => Level::REPAIR,
            Command::KeyHistory(HistoryRequest { stamp, .. })
            | Command::Kvs(kv::KvsRequest { stamp: Some(stamp), .. })
            | Command::Txn(txn::TxnRequest { stamp: Some(stamp), .. })
                if stamp.subject.is_some() =>
            {
                Level::REPAIR
            }
            _ if self.has_ttl() => Level::HISTORY,
            Command::KeyExpiry(_)
            | Command::KeyHistory(_)
            | Command::Kvs(kv::KvsRequest { stamp: Some(_), .. })
            | Command::Txn(txn::TxnRequest { stamp: Some(_), .. }) => Level::HISTORY,
            Command::Deregister(_)
            | Command::Session(_)
            | Command::Tombstone(_)
            | Command::CoordinateBatchUpdate(_)
            | Command::PreparedQuery(_)
            | Command::Autopilot(_) => Level::FIRST,
            Command::Register(request) => of_registration(request),
            Command::Kvs(request) => of_key(&request.dir_ent.key),
            Command::Txn(request) => highest(request.ops.iter().map(of_operation)),
            Command::ConfigEntry(request) => of_config_entry(&request.entry),
            Command::ConfigEntryBatch(batch) => {
                highest(batch.requests.iter().map(|request| of_config_entry(&request.entry))).max(Level::CONFIG_ENTRIES)
            }
            Command::Acl(command) => of_acl(command),
            Command::Intention(_)
            | Command::ManualIps(_)
            | Command::Ca(_)
            | Command::SystemMetadata(_)
            | Command::FeatureGate(_) => Level::MESH,
            Command::Peering(_) | Command::FederationState(_) => Level::PEERING,
            Command::Member(command) => command.level(),
            Command::FeatureLevel(level) => *level,
        }
    }
}

fn highest(levels: impl IntoIterator<Item = Level>) -> Level {
    levels.into_iter().max().unwrap_or(Level::FIRST)
}

/// The lowest level that loses nothing of a record. Level 1 carries the types that it does not know along.
fn of_record(record: &Record) -> Level {
    match record {
        Record::VirtualIp(_) | Record::FreeVirtualIp(_) => Level::MESH,
        Record::Register(request) => of_registration(request),
        Record::Kv(entry) => of_key(&entry.key),
        Record::ConfigEntry(entry) => of_config_entry(entry),
        Record::AclToken(token) => of_token(token),
        Record::AclAuthMethod(method) => of_auth_method(method),
        _ => Level::FIRST,
    }
}

fn of_token(token: &Token) -> Level {
    Level::MESH.required_if(!token.name.is_empty()).max(Level::REPAIR.required_if(!token.subject.is_empty()))
}

fn of_auth_method(method: &AuthMethod) -> Level {
    Level::MESH.required_if(!method.token_name_format.is_empty())
}

fn of_key(key: &kv::Key) -> Level {
    Level::MESH.required_if(str::from_utf8(key).is_err())
}

fn of_registration(request: &RegisterRequest) -> Level {
    let checks = request.check.iter().map(of_check).chain(request.checks.iter().map(of_check));
    highest(checks.chain(request.service.as_deref().map(of_service)))
}

fn of_check(check: &HealthCheck) -> Level {
    Level::CHECKS.required_if(check.definition.has_thresholds())
}

fn of_service(service: &NodeService) -> Level {
    Level::MESH.required_if(!service.ports.is_empty())
}

fn of_operation(operation: &txn::Op) -> Level {
    let txn::Op { kv, service, node: _, check, session: _ } = operation;
    let keys = kv.iter().map(|op| of_key(&op.dir_ent.key));
    let services = service.iter().map(|op| of_service(&op.service));
    highest(keys.chain(services).chain(check.iter().map(|op| of_check(&op.check))))
}

fn of_config_entry(entry: &Entry) -> Level {
    match &entry.body {
        body if body.has_level_4_fields() => Level::CONFIG_ENTRIES,
        Body::ExportedServices(_)
        | Body::FileSystemCertificate(_)
        | Body::IngressGateway(_)
        | Body::JwtProvider(_)
        | Body::ProxyDefaults(_)
        | Body::SamenessGroup(_)
        | Body::ServiceDefaults(_)
        | Body::ServiceIntentions(_)
        | Body::ServiceResolver(_)
        | Body::ServiceRouter(_)
        | Body::ServiceSplitter(_)
        | Body::TerminatingGateway(_) => Level::FIRST,
        Body::Mesh(mesh) => {
            let mut directions = mesh.tls.iter().flat_map(|tls| tls.incoming.iter().chain(&tls.outgoing));
            Level::MESH.required_if(directions.any(|tls| !tls.ecdh_curves.is_empty()))
        }
        Body::ApiGateway(_)
        | Body::BoundApiGateway(_)
        | Body::HttpRoute(_)
        | Body::InlineCertificate(_)
        | Body::TcpRoute(_) => Level::MESH,
    }
}

fn of_acl(command: &AclCommand) -> Level {
    match command {
        AclCommand::TokenSet(batch) => highest(batch.tokens.iter().map(of_token)),
        AclCommand::AuthMethodSet(batch) => highest(batch.auth_methods.iter().map(of_auth_method)),
        AclCommand::Legacy(_)
        | AclCommand::Bootstrap(_)
        | AclCommand::TokenDelete(_)
        | AclCommand::PolicySet(_)
        | AclCommand::PolicyDelete(_)
        | AclCommand::RoleSet(_)
        | AclCommand::RoleDelete(_)
        | AclCommand::BindingRuleSet(_)
        | AclCommand::BindingRuleDelete(_)
        | AclCommand::AuthMethodDelete(_) => Level::FIRST,
    }
}
