//! Intentions: routes and the authorization of connections.
mod authorize;
pub mod http;
