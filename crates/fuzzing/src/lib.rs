//! Fuzz targets. Each takes arbitrary bytes and panics if an invariant is violated.
//!
//! `fuzz/` runs the targets under cargo-fuzz. `tests/targets.rs` runs each on its seeds and their mutations in every
//! test run, so that the targets keep working. Where possible, a target checks more than "does not crash": decoded
//! values must round-trip, and applying a command must be deterministic.
//!
//! Invariants: a target depends only on its input; it opens no files or sockets and starts no processes.

mod bodies;
mod calls;
mod certificates;
mod commands;
mod configuration;
mod headers;
mod invitations;
mod membership;
mod messages;
mod migration;
mod names;
mod requests;
mod texts;
mod world;

pub use calls::call_seeds;
pub use commands::command_seeds;

/// A target: the name of its file in `fuzz/fuzz_targets` and of its seeds' directory.
#[derive(Debug, Clone, Copy)]
pub struct Target {
    pub name: &'static str,
    pub run: fn(&[u8]),
}

/// All targets.
pub const TARGETS: [Target; 22] = [
    Target { name: "config_files", run: config_files },
    Target { name: "consul_raft_calls", run: consul_raft_calls },
    Target { name: "dns_packets", run: dns_packets },
    Target { name: "filters", run: filters },
    Target { name: "go_texts", run: go_texts },
    Target { name: "gossip_keyrings", run: gossip_keyrings },
    Target { name: "gossip_machines", run: gossip_machines },
    Target { name: "gossip_packets", run: gossip_packets },
    Target { name: "gossip_snapshots", run: gossip_snapshots },
    Target { name: "gossip_streams", run: gossip_streams },
    Target { name: "grpc_headers", run: grpc_headers },
    Target { name: "hcl_texts", run: hcl_texts },
    Target { name: "http_connections", run: http_connections },
    Target { name: "invitations", run: invitations },
    Target { name: "json_bodies", run: json_bodies },
    Target { name: "log_entries", run: log_entries },
    Target { name: "migration_steps", run: migration_steps },
    Target { name: "msgpack_values", run: msgpack_values },
    Target { name: "raft_messages", run: raft_messages },
    Target { name: "rpc_connections", run: rpc_connections },
    Target { name: "snapshot_archives", run: snapshot_archives },
    Target { name: "x509_certificates", run: x509_certificates },
];

pub use bodies::json_bodies;
pub use calls::rpc_connections;
pub use certificates::x509_certificates;
pub use commands::{log_entries, msgpack_values, snapshot_archives};
pub use configuration::{config_files, hcl_texts};
pub use headers::grpc_headers;
pub use invitations::{invitation_seeds, invitations};
pub use membership::{
    gossip_keyrings, gossip_machines, gossip_packets, gossip_seeds, gossip_snapshots, gossip_streams,
};
pub use messages::{message_seeds, raft_messages};
pub use migration::{consul_raft_calls, migration_seeds, migration_steps};
pub use names::dns_packets;
pub use requests::http_connections;
pub use texts::{filters, go_texts};
