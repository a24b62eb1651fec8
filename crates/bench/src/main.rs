//! Benchmarks that print a ratio against a baseline measured in the same run on the same machine.
//!
//! `cargo run --release -p bench` builds nothing else. `CURULE_BIN` names the agent: use that of `cargo xtask package`.
//! Arguments select benchmarks by name; without any, all are measured. No figure is asserted; the results are
//! printed as a table. An agent that panics or ends by itself fails the run.

mod bare;
mod bodies;
mod cluster;
mod datacenters;
mod disk;
mod dns;
mod embedded;
mod figures;
mod fleet;
mod large_fleet;
mod launcher;
mod load;
mod many_keys;
mod many_watchers;
mod mesh;
mod options;
mod pool;
mod production;
mod reaction;
mod recovery;
mod row;
mod subject;
mod usage;
mod watchers;

use anyhow::{Result, bail};
// Tests have another allocator, so Cargo would report this one as unused.
#[cfg(test)]
use mimalloc as _;

/// The agent's allocator, since some benchmarks measure memory in this process.
#[cfg(not(test))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    match arguments.first().map(String::as_str) {
        // Baseline servers run in separate processes, like the agent.
        Some("bare-http") => runtime.block_on(bare::http(arguments.get(1).map_or("", String::as_str))),
        Some("bare-epoll") => bare::epoll(arguments.get(1).map_or("", String::as_str)),
        Some("bare-udp") => bare::udp(),
        Some("bare-forwarder") => production::limit::forward(),
        Some("bodies") => runtime.block_on(bodies::run(&arguments[1..])),
        Some("large-fleet") => runtime.block_on(large_fleet::run()),
        Some("production") => runtime.block_on(production::run(&arguments[1..])),
        Some("registrations") => runtime.block_on(production::registrations::run(&arguments[1..])),
        Some("options") => runtime.block_on(options::run(arguments.get(1).map(String::as_str))),
        Some("crashes") => runtime.block_on(reaction::crashes(arguments.get(1).map(String::as_str))),
        Some("reaction") => runtime.block_on(reaction::run(arguments.get(1).map(String::as_str))),
        Some("mesh") => runtime.block_on(mesh::run(&arguments[1..])),
        Some(name) if name.starts_with('-') => bail!("figures are chosen by name, there are no flags: {name}"),
        _ => runtime.block_on(figures::run(&arguments)),
    }
}
