//! The features that build on the rest of the agent, one module each. `rpc_methods.rs` lists their RPC methods.

pub(crate) mod checkup;
pub(crate) mod events;
pub mod exec;
mod operator;
pub(crate) mod outage;
mod rpc_methods;
pub mod streams;
pub mod telemetry;
