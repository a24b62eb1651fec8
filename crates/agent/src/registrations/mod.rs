//! This agent's services and checks: their owner, the runs of the checks, and the calls that update the catalog.
//!
//! Not here: the rules (`local`), and the disk thread (`node::persist`).

pub(crate) mod central;
pub mod check;
pub(crate) mod deregistration;
pub(crate) mod outputs;
pub(crate) mod owner;
pub(crate) mod sync;
pub(crate) mod unsynced;
