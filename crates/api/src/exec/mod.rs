//! Remote execution. The protocol and the agent's side are in `agent::exec`.
pub mod cli;
