//! The versions of the servers that this agent calls, and the requests that they are too old for.
//!
//! Consul and Curule ignore fields that they do not know. A request that would then mean something else is not sent.
//!
//! Invariants: the oldest server of a datacenter counts for all, since any server may forward a request to it.
//! Not here: requests and responses that can be translated (`rpc`), and the level that a cluster has reached (`server`).

mod additions;
mod condition;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;

use arc_swap::ArcSwap;
use state::{Command, Level};
use wire::msgpack;

pub(crate) use self::additions::unknown_to;
pub use self::additions::{Addition, unknown_in_entry};
use crate::{Arguments, Error, MethodSpec};

/// A version of Consul, or the one that a Curule server is compatible with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub [i64; 3]);

impl Version {
    pub const OLDEST_SUPPORTED: Version = Version::new(1, 7, 0);
    /// Older versions keep intentions in a table of their own, and find them only by ID.
    pub const INTENTION_ENTRIES: Version = Version::new(1, 9, 0);
    /// Curule's first release calls itself 1.22.0, but lacks what that version added.
    pub const FIRST_CURULE: Version = Version::new(1, 21, i64::MAX);

    #[must_use]
    pub const fn new(major: i64, minor: i64, patch: i64) -> Self {
        Version([major, minor, patch])
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Version::FIRST_CURULE => f.write_str("the first release of Curule"),
            Version([major, minor, patch]) => write!(f, "{major}.{minor}.{patch}"),
        }
    }
}

/// What gossip says about a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advertised {
    pub name: String,
    pub datacenter: String,
    /// The RPC address.
    pub address: SocketAddr,
    pub version: Version,
    /// The highest feature level that it supports. `None` for Consul and for Curule's first release.
    pub level: Option<Level>,
    pub is_alive: bool,
    pub has_acls: bool,
    /// Whether it names the responses that a client agent holds already (`reuse`).
    pub offers_reuse: bool,
}

/// For the address of each server, the oldest server of its datacenter.
#[derive(Debug, Default)]
pub struct ServerVersions(ArcSwap<BTreeMap<SocketAddr, Advertised>>);

impl ServerVersions {
    /// Whether the oldest server of some datacenter has one of these versions.
    pub(crate) fn federates_with(&self, versions: Range<Version>) -> bool {
        self.0.load().values().any(|server| versions.contains(&server.version))
    }

    /// Replaces the known servers. A failed one counts only if no server of its datacenter is alive.
    pub fn follow(&self, servers: &[Advertised]) {
        let mut known = BTreeMap::new();
        for server in servers {
            let peers = servers.iter().filter(|peer| peer.datacenter == server.datacenter);
            let oldest = peers
                .min_by_key(|peer| (!peer.is_alive, peer.version, peer.level, peer.offers_reuse))
                .unwrap_or(server);
            if server.version < Version::OLDEST_SUPPORTED && !self.0.load().contains_key(&server.address) {
                tracing::error!(
                    server = server.name, version = %server.version, needed = %Version::OLDEST_SUPPORTED,
                    "this server's version of Consul is not supported"
                );
            }
            known.insert(server.address, oldest.clone());
        }
        self.0.store(Arc::new(known));
    }

    #[must_use]
    pub fn oldest_in(&self, datacenter: &str) -> Option<Advertised> {
        self.0.load().values().find(|server| server.datacenter == datacenter).cloned()
    }

    pub(crate) fn offers_reuse(&self, address: SocketAddr) -> bool {
        self.0.load().get(&address).is_some_and(|server| server.offers_reuse)
    }

    /// Whether this server can tell an agent when a response or its token has changed.
    pub(crate) fn follows_responses(&self, address: SocketAddr) -> bool {
        self.0.load().get(&address).is_some_and(|server| server.level >= Some(Level::REPAIR))
    }

    /// Whether a server behind this address would ignore the identity of a write.
    pub(crate) fn lacks_receipts(&self, address: SocketAddr) -> bool {
        self.0.load().get(&address).is_some_and(|server| server.level < Some(Level::RECEIPTS))
    }

    pub(crate) fn datacenter_lacks_receipts(&self, datacenter: &str) -> bool {
        self.0.load().values().any(|server| server.level < Some(Level::RECEIPTS) && server.datacenter == datacenter)
    }

    /// Whether these servers refuse a write that a newer one has overtaken. See `fence.rs`.
    #[must_use]
    pub fn all_have_fence(&self, datacenter: &str) -> bool {
        self.oldest_in(datacenter).is_some_and(|server| server.level >= Some(Level::MEMBERS))
    }

    pub(crate) fn runs_consul(&self, address: SocketAddr) -> bool {
        self.0.load().get(&address).is_some_and(|server| server.level.is_none())
    }

    /// Fails if this call uses something that the servers behind this address do not know.
    pub(crate) fn require_support(&self, address: SocketAddr, method: &MethodSpec, args: &[u8]) -> Result<(), Error> {
        let known = self.0.load();
        let Some(server) = known.get(&address) else { return Ok(()) };
        unknown_to(server.version, method, args)
            .map(|(feature, since)| (feature, Since::Version(since)))
            .or_else(|| match server.level {
                Some(level) => above_level(level, method, args),
                None => method.own_feature.map(|feature| (feature.to_owned(), Since::Curule)),
            })
            .or_else(|| lost_thresholds(server.level, method, args))
            .map_or(Ok(()), |(feature, since)| {
                Err(Error::Unsupported(Box::new(Unsupported { feature, since, server: server.clone() })))
            })
    }
}

/// Consul and older releases would store such a check without them.
fn lost_thresholds(supported: Option<Level>, method: &MethodSpec, args: &[u8]) -> Option<(String, Since)> {
    let command = match method.arguments {
        _ if supported >= Some(Level::CHECKS) => return None,
        Arguments::Registration => Command::Register(msgpack::from_slice(args).ok()?),
        Arguments::Transaction => Command::Txn(msgpack::from_slice(args).ok()?),
        _ => return None,
    };

    let since = supported.map_or(Since::Curule, |supported| Since::Level { needed: Level::CHECKS, supported });
    (command.level() == Level::CHECKS).then(|| ("an external check with thresholds".to_owned(), since))
}

/// Releases of Curule with different levels report the same version.
fn above_level(supported: Level, method: &MethodSpec, args: &[u8]) -> Option<(String, Since)> {
    if method.level > supported && !method.is_sent_to_older_servers {
        let feature = method.own_feature.unwrap_or(method.name).to_owned();
        return Some((feature, Since::Level { needed: method.level, supported }));
    }
    if supported >= Level::LATEST || method.arguments != Arguments::ConfigEntry {
        return None;
    }
    let needed = Command::ConfigEntry(msgpack::from_slice(args).ok()?).level();
    (needed > supported).then(|| ("this config entry".to_owned(), Since::Level { needed, supported }))
}

/// A feature that a server is too old for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unsupported {
    feature: String,
    since: Since,
    server: Advertised,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Since {
    Version(Version),
    Level {
        needed: Level,
        supported: Level,
    },
    /// No version of Consul has it.
    Curule,
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Unsupported { feature, since, server: Advertised { name, version, .. } } = self;
        match since {
            Since::Version(since) => {
                write!(f, "{feature} needs servers of Consul {since} or later, but server {name:?} runs {version}")
            }
            Since::Curule => write!(f, "{feature} needs Curule servers, but server {name:?} runs Consul {version}"),
            Since::Level { needed, supported } => {
                write!(f, "{feature} needs feature level {needed}, but server {name:?} supports only level {supported}")
            }
        }
    }
}
