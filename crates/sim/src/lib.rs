//! Deterministic simulation of whole clusters in one thread, with virtual time and a single seed.
//!
//! The simulations run the production state machines; only the clock, network and randomness are simulated. A failing
//! run can be reproduced from its seed.
//!
//! The invariants are in `tests/`, one per file. Measurements are in `main`.

pub mod answers;
pub mod cluster;
pub mod federation;
pub mod gossip;
pub mod local;
pub mod member;
pub mod migration;
pub mod outage;
pub mod receipt;
pub mod routing;
pub mod servers;
