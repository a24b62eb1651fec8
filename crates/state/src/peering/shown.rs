//! A peering as the HTTP API shows it.

use serde::{Deserialize, Serialize};
use wire::time::GoTime;

use super::{Peering, Remote};
use crate::catalog::StringMap;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ShownPeering {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_at: Option<GoTime>,
    #[serde(skip_serializing_if = "StringMap::is_empty")]
    pub meta: StringMap,
    pub state: String,
    #[serde(rename = "PeerID", skip_serializing_if = "String::is_empty")]
    pub peer_id: String,
    #[serde(rename = "PeerCAPems", skip_serializing_if = "Vec::is_empty")]
    pub peer_ca_pems: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peer_server_name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub peer_server_addresses: Vec<String>,
    pub stream_status: ShownStatus,
    pub create_index: u64,
    pub modify_index: u64,
    pub remote: Remote,
}

/// Compat: an empty list is `null`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ShownStatus {
    pub imported_services: Option<Vec<String>>,
    pub exported_services: Option<Vec<String>>,
    pub last_heartbeat: Option<GoTime>,
    pub last_receive: Option<GoTime>,
    pub last_send: Option<GoTime>,
}

impl From<Peering> for ShownPeering {
    fn from(peering: Peering) -> Self {
        let state = format!("{:?}", peering.phase()).to_ascii_uppercase();
        let status = peering.stream_status.unwrap_or_default();
        let filled = |names: Vec<String>| Some(names).filter(|names| !names.is_empty());
        ShownPeering {
            id: peering.id,
            name: peering.name,
            deleted_at: peering.deleted_at.map(GoTime::from),
            meta: peering.meta,
            state,
            peer_id: peering.peer_id,
            peer_ca_pems: peering.peer_ca_pems,
            peer_server_name: peering.peer_server_name,
            peer_server_addresses: peering.peer_server_addresses,
            stream_status: ShownStatus {
                imported_services: filled(status.imported_services),
                exported_services: filled(status.exported_services),
                last_heartbeat: status.last_heartbeat.map(GoTime::from),
                last_receive: status.last_receive.map(GoTime::from),
                last_send: status.last_send.map(GoTime::from),
            },
            create_index: peering.create_index,
            modify_index: peering.modify_index,
            remote: peering.remote.unwrap_or_default(),
        }
    }
}
