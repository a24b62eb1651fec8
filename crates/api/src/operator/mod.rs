//! Operator tools: HTTP API and commands.
pub mod cli;
pub mod http;
