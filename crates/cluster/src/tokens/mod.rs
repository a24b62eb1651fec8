//! Tokens and their rules: looking them up at other servers, logins, and changes of ACLs.

pub mod auth_method;
pub mod endpoint;
pub mod lookup;
pub(crate) mod remote;
