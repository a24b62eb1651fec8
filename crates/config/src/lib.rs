//! The configuration: reads, merges and resolves it.
//!
//! Read in this order: [`flags`] (the command line of `agent`), [`sources`] (files and their merge), [`schema`] (all
//! keys), [`written`] (raw values), [`resolve`] (typed values, with `address_template`), [`runtime`] (the result).
//!
//! Invariants: [`load`] is a function of its arguments (files are read before, by [`Sources::read`]; the machine is
//! a value, [`Host`]); a [`Runtime`] has passed every check that needs no other crate; error and warning texts are those of
//! Consul.
//!
//! Not here: validation of service and check definitions (they are carried as written, see [`definition`]), the node ID
//! file.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may block"))]

mod address_template;
pub mod audit;
mod connect;
pub mod debug_config;
mod decode;
mod defaults;
pub mod definition;
mod deprecated;
mod error;
pub mod flags;
pub mod host;
mod member;
pub mod reference;
pub mod reload;
pub mod resolve;
pub mod runtime;
pub mod schema;
pub mod sources;
mod unbuilt;
mod validate;
pub mod written;

pub use decode::Format;
pub use error::Error;
pub use flags::Flags;
pub use host::Host;
pub use runtime::Runtime;
pub use sources::Sources;

/// The result of [`load`]: the configuration, and warnings for the user.
#[derive(Debug, Clone)]
pub struct Loaded {
    pub runtime: Runtime,
    pub warnings: Vec<String>,
}

/// Merges, resolves and validates.
pub fn load(sources: &Sources, host: &Host) -> Result<Loaded, Error> {
    let (merged, mut warnings) = sources.merge()?;
    let (runtime, faults) = resolve::resolve(merged, sources.flags.dev, host, &mut warnings)?;
    validate::validate(&runtime, host, faults, &mut warnings)?;
    Ok(Loaded { runtime, warnings })
}

/// Reads the files that the flags name, then [`load`]s on this machine.
pub fn load_here(flags: Flags) -> Result<Loaded, Error> {
    load_here_over(Vec::new(), flags)
}

/// The same, with sources that all files and flags override.
pub fn load_here_over(base: Vec<sources::Source>, flags: Flags) -> Result<Loaded, Error> {
    let mut sources = Sources::read(flags)?;
    sources.files.splice(0..0, base);
    let loaded = load(&sources, &Host::of_this_process())?;
    validate::data_dir(&loaded.runtime)?;
    Ok(loaded)
}

#[cfg(test)]
mod tests;
