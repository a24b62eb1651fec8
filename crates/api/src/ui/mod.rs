//! Serves the web UI: the built-in one, or one from a directory. It also has the routes of Consul's UI.

pub mod dir;
pub mod http;
pub mod internal;
mod summary;
