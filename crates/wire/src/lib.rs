//! Consul's byte formats, both directions.
//!
//! Encodes and decodes everything that Consul sends or stores as bytes: Go-flavoured JSON, the old msgpack dialect, Go
//! durations and times, net/rpc frames, raft log records, `state.bin` and the snapshot archive around it.
//!
//! Invariants: no clock, files or sockets, and no state that outlives a call. Decoders never panic, never allocate based
//! on an untrusted length, and limit their recursion.
//! Not here: what the values mean (`state`), and when they are sent (`net`, `server`).

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "a test that cannot go on should stop"))]

pub mod archive;
pub mod base64;
pub mod budget;
pub mod duration;
pub mod footprint;
pub mod history_id;
pub mod http_api;
pub mod ignored;
pub mod json;
pub mod log_entry;
pub mod msgpack;
pub mod nil_in_bytes;
pub mod nil_when_empty;
pub mod rpc;
pub mod state_bin;
pub mod time;
pub mod weak;
