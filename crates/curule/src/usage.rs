//! The output of `agent -h`, in the same layout as the help of other commands.

use std::fmt::Write as _;

use cli::{USAGE_WIDTH, wrapped};
use go::flags::Kind;

/// The complete help text.
pub(crate) fn help(name: &str) -> String {
    let mut text = format!(
        "Usage: {name} agent [options]\n\n  Starts an agent, which runs until it is interrupted or told to leave. A \
         configuration file can\n  set each of these options too. By default, it serves HTTP at 127.0.0.1:8500 and DNS at\n  \
         127.0.0.1:8600, and uses the ports 8300 to 8302 for the cluster.\n\nCommand Options\n"
    );
    for flag in config::flags::all() {
        let value = if flag.kind == Kind::MaybeBool { "" } else { "=<value>" };
        let _ = write!(text, "\n  -{}{value}\n{}\n", flag.name, wrapped(flag.usage, USAGE_WIDTH, "     "));
    }
    text
}
