//! The entrances for other agents, and the tables of their methods.

pub(crate) mod audit;
pub mod checkup;
mod dispatch;
pub(crate) mod enrollment;
pub mod grpc;
mod leading;
mod legacy_acl;
pub(crate) mod method;
mod operator;
pub(crate) mod reuse;
pub(crate) mod serve_query;
pub(crate) mod state_methods;
#[cfg(test)]
mod tests;

pub use self::dispatch::Dispatcher;
pub use self::method::{Call, Method, Methods};
