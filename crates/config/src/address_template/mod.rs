//! Templates that select addresses of the machine in a configuration:
//! `{{ GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address" }}`.
//!
//! The language is Go's `text/template` with the functions of go-sockaddr. In reading order: `scan` (text to tokens), `parse`
//! (tokens to `syntax`), `run` (evaluation), `functions`, and below them `select`, `address` and `blocks`.
//!
//! Invariants: the result depends only on the text and the [`Machine`]; every text gets a result or an error, in
//! bounded time.

mod address;
mod blocks;
mod functions;
mod parse;
mod print;
mod run;
mod scan;
mod select;
mod syntax;
#[cfg(test)]
mod tests;
mod value;

use self::address::Address;
use crate::host::InterfaceAddress;

/// The addresses that templates can use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Machine<'a> {
    /// All addresses, interface by interface.
    pub interfaces: &'a [InterfaceAddress],
    /// The interface of the default route.
    pub default_interface: Option<&'a str>,
}

impl Machine<'_> {
    fn addresses(&self) -> Vec<Address> {
        self.interfaces.iter().map(Address::from).collect()
    }
}

/// Replaces the templates in a text by their results on this machine.
pub(crate) fn expand(text: &str, machine: &Machine<'_>) -> Result<String, String> {
    if !text.contains("{{") {
        return Ok(text.to_owned());
    }
    let templates = parse::parse(text).map_err(|reason| format!("unable to parse template {text:?}: {reason}"))?;
    run::run(&templates, machine).map_err(|reason| format!("unable to execute sockaddr input {text:?}: {reason}"))
}
