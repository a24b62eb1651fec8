//! Intentions: routes, the authorization of connections, and commands.
mod authorize;
pub mod cli;
pub mod expose;
pub mod http;
