//! The catalog's node type, and the comparison of names and metadata.
//!
//! One type serves log records, RPC and JSON: field names are Go's, fields that JSON leaves out when empty are left out
//! everywhere (Consul's decoder takes a missing field as its zero value).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Folded, Index};

/// Metadata and tagged addresses: `None` is Go's nil map, shown as `null`.
pub type StringMap = BTreeMap<String, String>;

/// A node of the catalog (`structs.Node`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Node {
    #[serde(rename = "ID")]
    pub id: String,
    pub node: String,
    pub address: String,
    pub datacenter: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peer_name: String,
    pub tagged_addresses: Option<StringMap>,
    pub meta: Option<StringMap>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locality: Option<Locality>,
    pub create_index: Index,
    pub modify_index: Index,
}

/// Where something runs (`structs.Locality`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Locality {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub region: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub zone: String,
}

impl Node {
    /// Whether registering `other` would change only indexes. Assumes that the names differ at most in case.
    #[must_use]
    pub fn same_content(&self, other: &Node) -> bool {
        self.id == other.id
            && fold(&self.node) == fold(&other.node)
            && self.address == other.address
            && self.datacenter == other.datacenter
            && self.tagged_addresses == other.tagged_addresses
            && self.meta == other.meta
            && self.locality == other.locality
    }
}

/// Case-folds a name or id for lookups. As in Consul, lookups ignore case and responses preserve it.
pub(crate) fn fold(name: &str) -> Folded {
    name.into()
}

/// Whether `meta` has every pair of `wanted`.
#[must_use]
pub fn meta_matches(meta: Option<&StringMap>, wanted: &StringMap) -> bool {
    wanted.iter().all(|(key, value)| meta.and_then(|meta| meta.get(key)) == Some(value))
}
