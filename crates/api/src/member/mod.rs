//! The members of a managed cluster, and their invitations.
pub mod http;
pub(crate) mod policy;
