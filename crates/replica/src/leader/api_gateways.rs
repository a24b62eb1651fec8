//! Keeps the status of API gateways and their routes up to date.

use state::Command;
use state::config_entry::api_gateway::status_updates;

use super::TaskContext;

/// The commands that update what is outdated, each with the text that precedes the reason if it is refused.
pub(super) fn outdated(look: &TaskContext<'_>) -> Vec<(Command, String)> {
    let commands = status_updates(look.state, look.wall).into_iter().map(|request| {
        let about = format!("failed to update the status of {} {:?}", request.entry.kind(), request.entry.name());
        (Command::ConfigEntry(request), about)
    });
    commands.collect()
}
