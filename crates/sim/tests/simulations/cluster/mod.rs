//! The guarantees of clusters hold in simulations with faults. Each guarantee is a file in `sim::cluster::invariants`;
//! `cargo xtask sim` runs more seeds.

mod broken_rules_are_noticed;
mod promises_are_kept;
mod runs_repeat;
