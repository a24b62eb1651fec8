//! Topics: what a query has read and what a command has changed, in the same terms, so that a command can wake the
//! right watchers.
//!
//! A topic is as narrow as Consul's indexes allow: a watcher of one key is not woken by writes to other keys,
//! and a watcher of one service is not woken by writes to other services.
//!
//! Invariants: if a response could differ between two states, some topic that its query noted in the first is touched
//! by a command in between. A registry matches `Key` against `KeyPrefix` ("touched key starts with watched prefix");
//! all other topics match when equal.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::Folded;
use crate::kv::Key;

/// A part of the state that can be read or changed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Topic {
    /// One key of the KV store. Written by commands and watched by queries.
    Key(Key),
    /// Every key that starts with this. Only watched, never touched: commands name each key.
    KeyPrefix(Key),
    /// The retentions, and what commands other than writes of keys do to the history.
    KeyHistory,
    /// The set of nodes and everything about them.
    Nodes,
    /// One node, its services and their fields.
    Node(Folded),
    /// The set of service names and tags.
    Services,
    /// Every instance of one service: the nodes, service fields and checks that its responses show.
    Service(Folded),
    /// The mesh proxies and Connect-native instances of one service.
    Connect(Folded),
    /// What changes the timelines of all services, such as their total limit. A new entry touches `Service`.
    Timelines,
    /// The set of all checks.
    Checks,
    /// The checks of one node.
    NodeChecks(Folded),
    /// The checks of one service.
    ServiceChecks(Folded),
    /// All sessions.
    Sessions,
    /// One session.
    Session(Folded),
    /// The sessions of one node.
    NodeSessions(Folded),
    /// All network coordinates.
    Coordinates,
    /// The coordinates of one node.
    NodeCoordinates(Folded),
    /// All prepared queries.
    PreparedQueries,
    /// All config entries.
    ConfigEntries,
    /// The config entries of one kind.
    ConfigKind(&'static str),
    /// One config entry: its kind and its name.
    ConfigEntry(&'static str, Folded),
    /// The set of services with virtual IPs.
    VirtualIps,
    /// The virtual IPs of one service.
    VirtualIp(Folded),
    /// The autopilot configuration.
    Autopilot,
    /// The settings of feature gates.
    FeatureGates,
    /// The roots and the configuration of the certificate authority.
    Ca,
    /// All ACL tokens.
    AclTokens,
    /// One ACL token.
    AclToken(Folded),
    /// All ACL policies.
    AclPolicies,
    /// One ACL policy.
    AclPolicy(Folded),
    /// All ACL roles.
    AclRoles,
    /// One ACL role.
    AclRole(Folded),
    /// All ACL auth methods.
    AclAuthMethods,
    /// All ACL binding rules.
    AclBindingRules,
    /// All peerings, their secrets and their trust bundles.
    Peerings,
    /// A topic in a peer's catalog.
    OfPeer(Arc<(Folded, Topic)>),
    /// The virtual IPs of the services of all peers.
    ImportedVirtualIps,
    /// The set of mesh gateways, with their nodes and checks.
    MeshGateways,
    /// The mesh gateways that all datacenters have reported.
    FederationStates,
    /// A restore replaced the whole state: everything is touched.
    Everything,
}

/// The topics that a query has read.
#[derive(Debug, Clone, Default)]
pub struct ReadSet {
    topics: BTreeSet<Topic>,
}

impl ReadSet {
    /// Notes that the response depends on `topic`.
    pub fn note(&mut self, topic: Topic) {
        self.topics.insert(topic);
    }

    /// The noted topics, in order.
    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.topics.iter()
    }

    /// Whether a change of `touched` can change the response.
    #[must_use]
    pub fn concerns(&self, touched: &Topic) -> bool {
        match touched {
            Topic::Everything => true,
            Topic::Key(key) => {
                self.topics.contains(touched)
                    || self
                        .topics
                        .iter()
                        .any(|seen| matches!(seen, Topic::KeyPrefix(prefix) if key.starts_with(prefix)))
            }
            other => self.topics.contains(other),
        }
    }
}

/// The topics that a command has changed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Touched {
    topics: BTreeSet<Topic>,
}

impl Touched {
    /// Notes that `topic` changed.
    pub fn note(&mut self, topic: Topic) {
        self.topics.insert(topic);
    }

    /// The changed topics, in order.
    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.topics.iter()
    }

    /// Whether nothing changed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// Adds all of `other`, unless everything is touched already.
    pub fn extend(&mut self, other: Touched) {
        if self.is_empty() {
            *self = other;
        } else if self.topics.last() != Some(&Topic::Everything) {
            self.topics.extend(other.topics);
        }
    }
}
