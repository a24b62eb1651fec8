//! The certificate authority of the service mesh.
pub mod http;
