//! What the leader's tasks need to know of the configuration: this server's node, the initial management token, and what the
//! state begins with (`config_entries.bootstrap`, `autopilot`, `feature_gates.bootstrap`).
//!
//! Invariants: what is wrong with an entry is reported before the agent starts.

use std::collections::BTreeMap;

use config::runtime::Runtime;
use serde_json::Value;
use server::leader::{OwnNode, Settings};
use state::autopilot;
use state::config_entry::Entry;

use crate::{COMPATIBLE_VERSION, settings};

/// Builds the leader's settings from the configuration.
pub(crate) fn compile(runtime: &Runtime, node_id: &str) -> Result<Settings, String> {
    let written = &runtime.autopilot;
    let autopilot = autopilot::Config {
        cleanup_dead_servers: written.cleanup_dead_servers,
        last_contact_threshold: written.last_contact_threshold,
        max_trailing_logs: u64::try_from(written.max_trailing_logs).unwrap_or(0),
        min_quorum: written.min_quorum,
        server_stabilization_time: written.server_stabilization_time,
        ..autopilot::Config::default()
    };
    let grpc = crate::grpc::ports(runtime);
    let node = OwnNode {
        node: settings::agent(runtime, node_id).node(settings::reloadable(runtime).node_meta),
        port: runtime.ports.server,
        grpc_ports: server::leader::GrpcPorts { plaintext: grpc.plaintext.unwrap_or(0), tls: grpc.tls.unwrap_or(0) },
        version: COMPATIBLE_VERSION.to_owned(),
        has_coordinate: !runtime.disable_coordinates,
    };
    Ok(Settings {
        datacenter: runtime.datacenter.clone(),
        node: Some(node),
        acls: runtime.acl.enabled.then(|| runtime.acl.tokens.initial_management.clone()),
        follows_primary: settings::follows_primary(runtime),
        autopilot: Some(autopilot),
        // A secondary datacenter gets its config entries from the primary.
        config_entries: config_entries(runtime)?.into_iter().filter(|_| !settings::follows_primary(runtime)).collect(),
        feature_gates: feature_gates(runtime)?,
        dead_server_patience_ns: written.dead_server_last_contact_threshold.0,
        max_level: max_level(runtime)?,
        awaits_migration: runtime.merged.bool("migrate_from_consul") == Some(true),
    })
}

/// `max_feature_level`. A level that this version does not know holds nothing back.
pub(crate) fn max_level(runtime: &Runtime) -> Result<state::Level, String> {
    match runtime.merged.integer("max_feature_level") {
        None => Ok(state::Level::LATEST),
        Some(level @ 1..) => Ok(state::Level(level.unsigned_abs()).min(state::Level::LATEST)),
        Some(level) => Err(format!("max_feature_level cannot be {level}. Must be greater than zero")),
    }
}

/// The gates of `feature_gates.bootstrap`.
pub(crate) fn feature_gates(runtime: &Runtime) -> Result<BTreeMap<String, bool>, String> {
    const KEY: &str = "feature_gates.bootstrap";
    let gates = runtime.merged.root.free(KEY).into_iter().map(|(name, value)| match value {
        _ if !runtime.server => Err(format!("{KEY} requires server = true")),
        _ if !state::feature_gate::is_known(&name) => Err(format!("{KEY} contains unknown feature {name:?}")),
        Value::Bool(enabled) => Ok((name, enabled)),
        other => Err(format!("{KEY}[{name:?}] must be true or false, not {other}")),
    });
    gates.collect()
}

/// The entries of `config_entries.bootstrap`.
pub(crate) fn config_entries(runtime: &Runtime) -> Result<Vec<Entry>, String> {
    let written = runtime.merged.root.frees("config_entries.bootstrap").iter().enumerate();
    written
        .map(|(at, entry)| {
            let tree = Value::Object(entry.clone().into_iter().collect());
            Entry::from_tree(&tree)
                .and_then(|entry| entry.checked().map_err(|error| error.to_string()))
                .map_err(|error| format!("config_entries.bootstrap[{at}]: {error}"))
        })
        .collect()
}
