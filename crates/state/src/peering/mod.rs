//! Cluster peering: independent clusters that share selected services (`/v1/peering`).
//!
//! One cluster generates a token and accepts. The other one establishes the peering with it, and dials. Both then export
//! and import over one stream.
//!
//! Invariants:
//! - What a peer sends is stored in a catalog of its own (`imports.rs`). It never changes a local record.
//! - A peer gets only what `exports.rs` returns for it.
//! - A peering that is being deleted has no secrets.
//!
//! The types here are Consul's protobuf messages. Snapshots have each one inside a msgpack string.
//! Not here: the stream (`cluster::features::peering`).

pub mod admit;
mod exports;
pub(crate) mod imports;
mod query;
mod secrets;
mod shown;
#[cfg(test)]
mod tests;
mod token;
mod write;

use std::sync::Arc;

use imbl::OrdMap;
use prost::{Enumeration, Message};
use serde::{Deserialize, Serialize};
use wire::time::GoTime;

pub use self::exports::{PROXY_SUFFIX, server_name};
pub use self::imports::rights;
pub use self::query::{
    ExportsByPeer, ExportsToPeer, ImportedServices, PeeringAnswer, PeeringList, PeeringRead, PeeringsAnswer,
    TrustBundleAnswer, TrustBundleRead, TrustBundles, TrustBundlesAnswer,
};
pub use self::secrets::{SecretChange, SecretPair, Secrets, SecretsWrite};
pub use self::shown::{ShownPeering, ShownStatus};
pub use self::token::{Token, TokenRemote};
pub(crate) use self::write::apply;
pub use self::write::{BundleWrite, Named, PeeringCommand, PeeringWrite};
use crate::catalog::{StringMap, fold};
use crate::snapshot::Record;
use crate::{Folded, Index, Level, ReadSet, State, Topic};

pub(crate) const INDEX: &str = "peering";
const BUNDLES_INDEX: &str = "peering-trust-bundles";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Phase {
    /// In a write, the stored phase stays.
    Undefined = 0,
    /// A token was generated.
    Pending = 1,
    /// The dialer has its stream secret.
    Establishing = 2,
    /// Never stored: only the leader knows whether the stream is connected.
    Active = 3,
    /// Never stored either.
    Failing = 4,
    Deleting = 5,
    /// The peer has deleted the peering.
    Terminated = 6,
}

/// Snapshot record type 35.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Peering {
    #[prost(string, tag = "1")]
    #[serde(rename = "ID")]
    pub id: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, tag = "3")]
    pub partition: String,
    #[prost(message, optional, tag = "4")]
    pub deleted_at: Option<Timestamp>,
    #[prost(btree_map = "string, string", tag = "5")]
    pub meta: StringMap,
    #[prost(enumeration = "Phase", tag = "6")]
    #[serde(rename = "State")]
    pub phase: i32,
    /// The ID that the acceptor has for this peering. Only the dialer has it, and the next three fields.
    #[prost(string, tag = "7")]
    #[serde(rename = "PeerID")]
    pub peer_id: String,
    #[prost(string, tag = "9")]
    pub peer_server_name: String,
    #[prost(string, repeated, tag = "10")]
    pub peer_server_addresses: Vec<String>,
    /// If there are any, they are dialed instead.
    #[prost(string, repeated, tag = "18")]
    pub manual_server_addresses: Vec<String>,
    #[prost(string, repeated, tag = "8")]
    #[serde(rename = "PeerCAPems")]
    pub peer_ca_pems: Vec<String>,
    /// Set only in answers.
    #[prost(message, optional, tag = "13")]
    pub stream_status: Option<StreamStatus>,
    #[prost(uint64, tag = "11")]
    pub create_index: u64,
    #[prost(uint64, tag = "12")]
    pub modify_index: u64,
    #[prost(message, optional, tag = "17")]
    pub remote: Option<Remote>,
}

/// `google.protobuf.Timestamp`.
#[derive(Clone, Copy, PartialEq, Eq, Message, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Timestamp {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(uint32, tag = "2")]
    nanos: u32,
}

impl From<GoTime> for Timestamp {
    fn from(time: GoTime) -> Self {
        Timestamp { seconds: time.unix_seconds(), nanos: time.subsec_nanos() }
    }
}

impl From<Timestamp> for GoTime {
    fn from(time: Timestamp) -> Self {
        GoTime::from_unix(time.seconds, time.nanos)
    }
}

/// Where the peer runs.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Remote {
    #[prost(string, tag = "1")]
    pub partition: String,
    #[prost(string, tag = "2")]
    pub datacenter: String,
    #[prost(message, optional, tag = "3")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locality: Option<RemoteLocality>,
}

#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RemoteLocality {
    #[prost(string, tag = "1")]
    pub region: String,
    #[prost(string, tag = "2")]
    pub zone: String,
}

/// What the leader knows about the stream of a peering.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StreamStatus {
    #[prost(string, repeated, tag = "1")]
    pub imported_services: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    pub exported_services: Vec<String>,
    #[prost(message, optional, tag = "3")]
    pub last_heartbeat: Option<Timestamp>,
    #[prost(message, optional, tag = "4")]
    pub last_receive: Option<Timestamp>,
    #[prost(message, optional, tag = "5")]
    pub last_send: Option<Timestamp>,
}

/// The roots of a peer's certificate authority. Snapshot record type 38.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TrustBundle {
    #[prost(string, tag = "1")]
    pub trust_domain: String,
    #[prost(string, tag = "2")]
    pub peer_name: String,
    #[prost(string, tag = "3")]
    pub partition: String,
    #[prost(string, repeated, tag = "4")]
    #[serde(rename = "RootPEMs")]
    pub root_pems: Vec<String>,
    #[prost(string, tag = "5")]
    pub exported_partition: String,
    #[prost(uint64, tag = "6")]
    pub create_index: u64,
    #[prost(uint64, tag = "7")]
    pub modify_index: u64,
}

impl TrustBundle {
    /// The roots, each with a newline at its end.
    pub fn roots(&self) -> impl Iterator<Item = String> {
        self.root_pems.iter().map(|pem| if pem.ends_with('\n') { pem.clone() } else { format!("{pem}\n") })
    }
}

impl Peering {
    #[must_use]
    pub fn dials(&self) -> bool {
        !self.addresses_to_dial().is_empty()
    }

    #[must_use]
    pub fn addresses_to_dial(&self) -> &[String] {
        if self.manual_server_addresses.is_empty() {
            &self.peer_server_addresses
        } else {
            &self.manual_server_addresses
        }
    }

    /// Whether neither side has deleted it.
    #[must_use]
    pub fn is_active(&self) -> bool {
        !matches!(self.phase(), Phase::Deleting | Phase::Terminated)
    }
}

/// Names and IDs are folded.
#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    by_name: OrdMap<Folded, Arc<Peering>>,
    /// By the ID of the peering.
    secrets: OrdMap<Folded, Arc<Secrets>>,
    /// By the name of the peering, like `imports`.
    bundles: OrdMap<Folded, Arc<TrustBundle>>,
    /// A peer has a catalog only while it has a node.
    imports: OrdMap<Folded, Arc<State>>,
}

impl Table {
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let peerings = self.by_name.values().map(|peering| Record::Peering(Arc::clone(peering)));
        let bundles = self.bundles.values().map(|bundle| Record::TrustBundle(Arc::clone(bundle)));
        peerings.chain(bundles).chain(self.secrets.values().map(|secrets| Record::PeeringSecrets(Arc::clone(secrets))))
    }
}

pub(crate) fn restore(state: &mut State, peering: Arc<Peering>) {
    state.indexes.raise(INDEX, Index(peering.modify_index));
    state.peering.by_name.insert(fold(&peering.name), peering);
}

pub(crate) fn restore_bundle(state: &mut State, bundle: Arc<TrustBundle>) {
    state.indexes.raise(BUNDLES_INDEX, Index(bundle.modify_index));
    state.peering.bundles.insert(fold(&bundle.peer_name), bundle);
}

pub(crate) fn restore_secrets(state: &mut State, secrets: Arc<Secrets>) {
    state.peering.secrets.insert(fold(&secrets.peering_id), secrets);
}

impl State {
    /// Whether the records of peers are read and written. An import from Consul always keeps them.
    #[must_use]
    pub fn has_peering(&self) -> bool {
        self.level >= Level::PEERING || (self.consul.is_some() && self.migration.is_none())
    }

    /// All peerings, by name.
    pub fn peerings<'a>(&'a self, seen: &mut ReadSet) -> impl Iterator<Item = &'a Arc<Peering>> + use<'a> {
        seen.note(Topic::Peerings);
        self.peering.by_name.values()
    }

    #[must_use]
    pub fn peering(&self, name: &str) -> Option<&Arc<Peering>> {
        self.peering.by_name.get(&fold(name))
    }

    #[must_use]
    pub fn peering_by_id(&self, id: &str) -> Option<&Arc<Peering>> {
        self.peering.by_name.values().find(|peering| peering.id.eq_ignore_ascii_case(id))
    }

    #[must_use]
    pub fn peering_secrets(&self, id: &str) -> Option<&Arc<Secrets>> {
        self.peering.secrets.get(&fold(id))
    }

    #[must_use]
    pub fn trust_bundle(&self, peer: &str) -> Option<&Arc<TrustBundle>> {
        self.peering.bundles.get(&fold(peer))
    }
}
