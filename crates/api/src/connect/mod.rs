//! Commands that run the proxies of the service mesh.

pub mod cli;
