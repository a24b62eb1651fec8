//! Enrollment: a new client agent gets its TLS certificate from the servers.
//!
//! With `auto_encrypt`, it shows an ACL token and gets a certificate. With `auto_config`, it shows a JWT and also gets
//! the gossip key, an ACL token and the cluster's settings.

mod client;
pub mod message;
mod registrar;
mod roots;

pub use self::client::{Credential, Enrollment, EnrollmentSettings};
pub use self::registrar::Registrar;
