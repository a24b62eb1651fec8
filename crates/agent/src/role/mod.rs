//! The tasks that only a server runs, and those that only a client agent runs (`client.rs`).

mod absent;
mod client;
mod following;
mod membership;
mod moves;
mod order;
mod servers;
