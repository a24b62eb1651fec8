//! A state that follows the log of a Consul server, by the rules of its version.
//!
//! Invariants: each record gets the content and the indexes that Consul gave it. Where the log and the snapshot do not
//! say enough for that, the command is refused.
//!
//! Not here: the single rules (`rules`, `virtual_ip/consul.rs`), and reading the log (`replica::consul_log`).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::catalog::fold;
use crate::config_entry::Body;
use crate::config_entry::api_gateway::{ApiGateway, TcpRoute};
use crate::intention::{LegacyChange, LegacyTable, Op};
use crate::snapshot::Record;
use crate::system_metadata::SystemMetadataRequest;
use crate::txn::{self, Verb};
use crate::{Command, Index, Outcome, State, acl, virtual_ip};

/// A release of Consul.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version(pub [u64; 3]);

impl Version {
    /// The releases whose logs were compared with their states.
    pub const TESTED: [Version; 2] = [Version([1, 7, 3]), Version::ASSUMED];
    /// Used until the catalog names a version.
    pub const ASSUMED: Version = Version([1, 16, 3]);

    /// Curule's servers appear in the catalog with this version.
    const OF_CURULE: Version = Version([2, 1, 0]);

    fn parse(text: &str) -> Option<Version> {
        let mut numbers = text.split(|character: char| !character.is_ascii_digit()).map(|digits| digits.parse().ok());
        Some(Version([numbers.next()??, numbers.next()??, numbers.next()??]))
    }

    /// Older snapshots have only the first auth method.
    fn keeps_auth_methods(self) -> bool {
        self.0 >= [1, 9, 5] || ([1, 8, 10]..[1, 9, 0]).contains(&self.0) || ([1, 7, 14]..[1, 8, 0]).contains(&self.0)
    }

    /// Older snapshots have no indexes of nodes. Loading one also resets those of services and checks.
    fn keeps_catalog_indexes(self) -> bool {
        self.0 >= [1, 8, 3] || ([1, 7, 7]..[1, 8, 0]).contains(&self.0)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

/// The lists and maps of a service or a check that are empty instead of missing. For Consul, replacing one by the other
/// is a change. This is set only while its log is applied. Only the snapshots of a migration store it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EmptyFields {
    pub tags: bool,
    pub tagged_addresses: bool,
    /// A hash of the paths of the others.
    pub others: u32,
}

/// A command depends on an index or an auth method that the snapshot has lost, so its outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnknownOutcome;

/// The state of a Consul server.
#[derive(Debug, Clone)]
pub struct ConsulState {
    state: State,
    intentions: LegacyTable,
    /// The index of the snapshot that it began with.
    snapshot: Index,
    /// The version whose rules apply.
    pub version: Option<Version>,
}

impl ConsulState {
    pub(crate) fn new(state: State, intentions: LegacyTable) -> Self {
        ConsulState { snapshot: state.applied(), version: state.consul_version(), state, intentions }
    }

    pub fn apply(&mut self, index: Index, command: Command) -> Result<Outcome, UnknownOutcome> {
        let version = self.version.unwrap_or(Version::ASSUMED);
        let is_unknown = match &command {
            Command::Txn(request) if !version.keeps_catalog_indexes() => {
                request.ops.iter().any(|op| self.expects_lost_index(op))
            }
            Command::Acl(command) if self.lacks_auth_methods() => acl::lost_methods::are_needed(&self.state, command),
            _ => false,
        };
        if is_unknown {
            return Err(UnknownOutcome);
        }
        self.state.consul = Some(version);
        let outcome = self.state.apply(index, command).outcome;
        self.version = self.version.or_else(|| self.state.consul_version());
        Ok(outcome)
    }

    /// Whether the snapshot is of a version that leaves auth methods out.
    #[must_use]
    pub fn lacks_auth_methods(&self) -> bool {
        !self.snapshot.is_zero() && self.version.is_some_and(|version| !version.keeps_auth_methods())
    }

    /// Takes the auth methods from a command that precedes such a snapshot.
    pub fn recover_auth_methods(&mut self, index: Index, command: acl::AclCommand) {
        acl::lost_methods::recover(&mut self.state, index, command);
    }

    /// Whether a check-and-set fails here, but may have succeeded on a server that had the index in memory.
    fn expects_lost_index(&self, op: &txn::Op) -> bool {
        let state = &self.state;
        let (verb, expected, stored) = match op {
            txn::Op { node: Some(op), .. } => {
                (op.verb, op.node.modify_index, state.node_by_name(&op.node.node).map(|node| node.modify_index))
            }
            txn::Op { service: Some(op), .. } => (
                op.verb,
                op.service.modify_index,
                state.service_on(&op.node, &op.service.id).map(|one| one.modify_index),
            ),
            txn::Op { check: Some(txn::CheckOp { verb, check }), .. } => {
                (*verb, check.modify_index, state.check_on(&check.node, &check.check_id).map(|one| one.modify_index))
            }
            _ => return false,
        };
        let lowest = if op.node.is_some() { Index(1) } else { self.snapshot };
        matches!(verb, Verb::Cas | Verb::DeleteCas)
            && stored.is_some_and(|stored| stored <= self.snapshot && stored != expected)
            && (lowest..=self.snapshot).contains(&expected)
    }

    /// Applies changes to the intentions of Consul 1.8 and older, all or none.
    pub fn change_intentions(&mut self, index: Index, changes: Vec<LegacyChange>) {
        if changes.iter().any(|change| change.op == Op::DeleteAll) {
            self.state.apply(index, intentions_moved());
        }
        self.intentions.apply(index, changes);
        self.state.advance(index);
    }

    /// Converts the state to one that Curule continues with.
    #[must_use]
    pub fn finish(self) -> State {
        let mut state = State { consul: None, ..self.state };
        self.intentions.move_to_entries(&mut state);
        state.leave_consul_rules();
        state.level = state.implied_level();
        state
    }

    /// The state as Consul has it, without the intentions of Consul 1.8 and older.
    #[must_use]
    pub fn into_unconverted(self) -> State {
        self.state
    }
}

/// What Consul stores when it deletes the intentions that it has moved to config entries.
#[must_use]
pub fn intentions_moved() -> Command {
    Command::SystemMetadata(SystemMetadataRequest::set("intention-format", "config-entry".to_owned()))
}

impl Record {
    /// The record without what a snapshot of this version of Consul does not have in this form.
    #[must_use]
    pub fn comparable(mut self, version: Version) -> Option<Record> {
        match &mut self {
            // Each program has its own set of table indexes. Unsupported records are reported as left out.
            Record::Index { .. } | Record::Foreign(_) => return None,
            // Consul drops it.
            Record::Timeline(_) => return None,
            // Each leader writes it again.
            Record::FederationState(_) => return None,
            Record::AclAuthMethod(_) if !version.keeps_auth_methods() => return None,
            Record::ConfigEntry(entry) => {
                entry.hash = 0;
                // Consul's leader changes stored conditions in place, before it logs them.
                if let Body::ApiGateway(ApiGateway { status, .. }) | Body::TcpRoute(TcpRoute { status, .. }) =
                    &mut entry.body
                {
                    status.conditions = None;
                }
                // It reorders these in place too.
                if let Body::BoundApiGateway(bound) = &mut entry.body {
                    bound.listeners.iter_mut().for_each(|listener| listener.routes.sort());
                }
            }
            Record::Register(node) => {
                // Consul leaves it out of snapshots.
                node.locality = None;
                // Consul copies them from the service again whenever it loads a snapshot.
                if let Some(check) = &mut node.check {
                    (check.service_name, check.service_tags) = Default::default();
                }
                if !version.keeps_catalog_indexes() {
                    (node.create_index, node.modify_index) = (Index(0), Index(0));
                }
            }
            Record::VirtualIp(assignment) => assignment.manual_ips.sort(),
            _ => {}
        }
        Some(self)
    }
}

impl State {
    pub(crate) fn leave_consul_rules(&mut self) {
        self.consul = None;
        acl::complete_legacy_tokens(self);
        virtual_ip::consul::take_over(self);
    }

    /// The highest version among the servers in the catalog. The bridge of a live migration does not count.
    #[must_use]
    pub fn consul_version(&self) -> Option<Version> {
        let name = fold("consul");
        let servers = self.catalog.instances_of(&name);
        let versions = servers.filter_map(|server| Version::parse(server.service.meta.as_ref()?.get("version")?));
        versions.max_by_key(|version| (*version != Version::OF_CURULE, *version))
    }
}
