//! The certificate authority of the service mesh.
pub mod cli;
pub mod http;
