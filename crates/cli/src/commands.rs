//! The list of all commands.
//!
//! Invariants: a command exists only if it is listed here or added by the binary, and it is listed only if the routes
//! that it needs are built.

use crate::{Command, keygen, tls, validate, version};

/// Lists of commands.
pub type Table = &'static [&'static [Command]];

const TABLE: Table = &[
    version::COMMANDS,
    validate::COMMANDS,
    keygen::COMMANDS,
    tls::COMMANDS,
    crate::agent::COMMANDS,
    crate::ca::COMMANDS,
    crate::catalog::COMMANDS,
    crate::config_entry::COMMANDS,
    crate::connect::COMMANDS,
    crate::coordinate::COMMANDS,
    crate::debug::COMMANDS,
    crate::event::COMMANDS,
    crate::feature_gate::COMMANDS,
    crate::health::COMMANDS,
    crate::intention::COMMANDS,
    crate::intention::expose::COMMANDS,
    crate::kv::COMMANDS,
    crate::kv::history::COMMANDS,
    crate::kv::retention::COMMANDS,
    crate::lock::command::COMMANDS,
    crate::member::COMMANDS,
    crate::operator::COMMANDS,
    crate::peering::COMMANDS,
    crate::snapshot::COMMANDS,
    crate::troubleshoot::COMMANDS,
    crate::watch::command::COMMANDS,
];

/// Commands of Consul that are not supported yet.
const UNSUPPORTED: &[&str] = &["resource"];

/// Whether this is an unsupported command of Consul, rather than a typing mistake.
pub fn is_unsupported(path: &str) -> bool {
    path.split(' ').next().is_some_and(|group| UNSUPPORTED.contains(&group))
}

pub const VERSION: &Command = &version::COMMANDS[0];

/// The commands of this crate, and those that the binary adds.
pub fn all(added: Table) -> impl Iterator<Item = &'static Command> {
    TABLE.iter().chain(crate::acl::COMMANDS).chain(added).flat_map(|group| group.iter())
}

pub fn find(added: Table, path: &str) -> Option<&'static Command> {
    all(added).find(|command| command.path == path)
}

/// Whether flags may also follow the command's one argument. Consul's commands take them as further arguments.
pub(crate) fn takes_late_flags(path: &str) -> bool {
    matches!(path, "catalog explain" | "catalog history")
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
    match path {
        "intention check" | "intention match" => 2,
        "doctor" => crate::operator::doctor::UNKNOWN,
        _ => 1,
    }
}
