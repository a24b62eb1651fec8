//! Commands for moving a cluster from Consul.
//!
//! `survey` reads the cluster, and `permissions` decides whether it can have seen everything. `cluster` and `mesh` judge
//! the result without I/O.

pub(crate) mod cli;
mod cluster;
mod findings;
mod mesh;
mod permissions;
mod survey;
#[cfg(test)]
mod tests;
