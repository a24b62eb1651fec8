//! Membership by gossip: HashiCorp's memberlist and Serf protocols as state machines.
//!
//! Each call passes a machine the time, an input, and a list to which it adds its outputs; the machine says when it
//! must be called next. It has no clock, no sockets and no randomness except for a seeded generator, so a thousand
//! machines fit into one simulation, and a run can be repeated from its seed.
//!
//! ```text
//! net: UDP, TCP ── envelope (label, AES-GCM, CRC, LZW, compound) ── Serf ── memberlist
//! ```
//!
//! Invariants: no input makes a machine panic or grow without a bound. The state of a member changes only by a rule of
//! the papers (SWIM, Das et al. 2002; Lifeguard, Dadgar et al. 2017) or of Consul.
//!
//! Not here: sockets (`net`), what members mean to the catalog (`agent`).

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "a test that cannot go on should stop"))]

pub mod coordinate;
pub mod delegate;
pub mod envelope;
pub mod io;
pub mod keyring;
pub mod machine;
pub mod memberlist;
pub mod serf;
pub mod stream;
