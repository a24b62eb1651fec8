//! Serves the web UI: the built-in one, or one from a directory.

pub mod dir;
pub mod http;
