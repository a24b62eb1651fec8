//! The list of all commands.
//!
//! Invariants: a command exists only if it is listed here or added by the binary, and it is listed only if the routes
//! that it needs are built.

use crate::cli::{Command, export, import, keygen, tls, validate, version};

/// Lists of commands.
pub type Table = &'static [&'static [Command]];

const TABLE: Table = &[
    version::COMMANDS,
    validate::COMMANDS,
    import::COMMANDS,
    export::COMMANDS,
    keygen::COMMANDS,
    tls::COMMANDS,
    crate::agent::cli::COMMANDS,
    crate::ca::cli::COMMANDS,
    crate::catalog::cli::COMMANDS,
    crate::config_entry::cli::COMMANDS,
    crate::connect::cli::COMMANDS,
    crate::coordinate::cli::COMMANDS,
    crate::debug::cli::COMMANDS,
    crate::event::cli::COMMANDS,
    crate::exec::cli::COMMANDS,
    crate::feature_gate::cli::COMMANDS,
    crate::health::cli::COMMANDS,
    crate::intention::cli::COMMANDS,
    crate::intention::expose::COMMANDS,
    crate::kv::cli::COMMANDS,
    crate::lock::cli::COMMANDS,
    crate::migrate::cli::COMMANDS,
    crate::operator::cli::COMMANDS,
    crate::proxy::cli::COMMANDS,
    crate::snapshot::cli::COMMANDS,
    crate::watch::cli::COMMANDS,
];

/// Commands of Consul that are not supported yet.
const UNSUPPORTED: &[&str] = &["peering", "resource", "troubleshoot"];

/// Whether this is an unsupported command of Consul, rather than a typing mistake.
pub fn is_unsupported(path: &str) -> bool {
    path.split(' ').next().is_some_and(|group| UNSUPPORTED.contains(&group))
}

pub const VERSION: &Command = &version::COMMANDS[0];

/// The commands of this crate, and those that the binary adds.
pub fn all(added: Table) -> impl Iterator<Item = &'static Command> {
    TABLE.iter().chain(crate::acl::cli::COMMANDS).chain(added).flat_map(|group| group.iter())
}

pub fn find(added: Table, path: &str) -> Option<&'static Command> {
    all(added).find(|command| command.path == path)
}

/// The second copy of a flag error, which some commands print below the list of flags.
///
/// Compat: an accident of Consul that scripts comparing stderr would notice.
pub fn flag_error_echo(path: &str, error: &str) -> Option<String> {
    match path {
        "validate" | "snapshot inspect" => Some(error.to_owned()),
        _ if ["operator raft", "operator autopilot", "tls"].iter().any(|group| path.starts_with(group)) => {
            Some(format!("Failed to parse args: {error}"))
        }
        _ => None,
    }
}

/// The exit code after a flag error. For `intention check`, 1 would mean that the connection is denied.
pub fn flag_error_code(path: &str) -> i32 {
    if matches!(path, "intention check" | "intention match") { 2 } else { 1 }
}
