//! Gets and renews the certificates and keys of this agent and of its services.

pub(crate) mod ca;
pub mod certificate_files;
pub mod enrollment;
pub mod member;
