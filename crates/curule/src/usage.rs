//! The output of `agent -h`, in the same layout as the help of other commands.

use std::fmt::Write as _;

use cli::{USAGE_WIDTH, wrapped};
use go::flags::Kind;

/// The complete help text.
pub(crate) fn help() -> String {
    let mut text = "Usage: consul agent [options]\n\n  Starts an agent, which runs until it is interrupted or told to leave. Every \
                    option can also stand in\n  a configuration file.\n\nCommand Options\n"
        .to_owned();
    for flag in config::flags::all() {
        let value = if flag.kind == Kind::MaybeBool { "" } else { "=<value>" };
        let _ = write!(text, "\n  -{}{value}\n{}\n", flag.name, wrapped(flag.usage, USAGE_WIDTH, "     "));
    }
    text
}
