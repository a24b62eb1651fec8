//! The status of replication, as `/v1/acl/replication` shows it.

use std::sync::Arc;

use acl::Authorizer;
use serde::{Deserialize, Serialize};
use state::Level;
use state::acl::replication::Table;
use wire::time::GoTime;

use super::{Replicator, TableStatus};
use crate::route::endpoint::Endpoint;
use crate::{Error, MethodSpec};

/// The status of replication from the primary datacenter (`structs.ACLReplicationStatus`). The primary itself reports
/// replication as disabled, as in Consul.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Replication {
    pub enabled: bool,
    pub running: bool,
    pub source_datacenter: String,
    pub replication_type: String,
    pub replicated_index: u64,
    pub replicated_role_index: u64,
    pub replicated_token_index: u64,
    pub last_success: GoTime,
    pub last_error: GoTime,
    pub last_error_message: String,
    /// Whether all tables match the primary datacenter. This field and the next are Curule extensions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_sync: Option<bool>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<TableStatus>,
}

impl Default for Replication {
    fn default() -> Self {
        Replication {
            enabled: false,
            running: false,
            source_datacenter: String::new(),
            replication_type: String::new(),
            replicated_index: 0,
            replicated_role_index: 0,
            replicated_token_index: 0,
            last_success: GoTime::ZERO,
            last_error: GoTime::ZERO,
            last_error_message: String::new(),
            in_sync: None,
            tables: Vec::new(),
        }
    }
}

/// Asks for [`Replication`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ReplicationStatus {}

impl Endpoint for ReplicationStatus {
    const SPEC: MethodSpec = MethodSpec::read("ACL.ReplicationStatus", Level::FIRST);
    type Part = Arc<Replicator>;
    type Answer = Replication;

    async fn run(self, replicator: &Arc<Replicator>, _may: &Arc<dyn Authorizer>) -> Result<Replication, Error> {
        let server = &replicator.server;
        if server.remote_primary().is_none() {
            // The primary datacenter has no replication source.
            return Ok(Replication::default());
        }
        let summary = replicator.status.summary(&server.state(), tokio::time::Instant::now());
        let index =
            |of| summary.tables.iter().find(|(table, _)| *table == of).map_or(0, |(_, table)| table.source_index);
        let (last_error, last_error_message) = summary.last_error.clone().unwrap_or((GoTime::ZERO, String::new()));
        Ok(Replication {
            enabled: true,
            running: summary.is_running,
            source_datacenter: summary.primary.clone(),
            replication_type: if server.keeps_tokens() { "tokens" } else { "policies" }.to_owned(),
            replicated_index: index(Table::Policies),
            replicated_role_index: index(Table::Roles),
            replicated_token_index: index(Table::Tokens),
            last_success: summary.last_success.unwrap_or(GoTime::ZERO),
            last_error,
            last_error_message,
            in_sync: Some(summary.is_running && summary.tables.iter().all(|(_, table)| table.in_sync)),
            tables: summary.tables.into_iter().map(|(_, table)| table).collect(),
        })
    }
}
