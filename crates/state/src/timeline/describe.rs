//! The sentences that explain entries. The command line and the UI show the same ones.

use super::folding::MORE_TOKENS;
use super::{Cause, Check, Entry, Event, Status};
use crate::catalog::SERF_HEALTH;
use crate::health::NODE_MAINTENANCE;

/// It leaves out the check's output, which is shown beside it.
pub(super) fn describe(entry: &Entry) -> String {
    match entry.event {
        Event::Registered if entry.cause == Cause::AntiEntropy => {
            format!("its agent still has it, so anti-entropy registered it again{}", place(" at", entry))
        }
        Event::Registered => format!("registered{}{}", place(" at", entry), author(entry)),
        Event::Address => format!("moved from {} to {}{}", entry.previous_address, entry.address, author(entry)),
        Event::Status => entry.check.as_ref().map(|check| status(entry.cause, check)).unwrap_or_default(),
        Event::Flapping if entry.has_folded_moves() => {
            format!("moved {} times, last to {}{}{}", entry.count, entry.address, author(entry), other_tokens(entry))
        }
        Event::Flapping => {
            let what = match entry.cause {
                Cause::Node => "its node".to_owned(),
                Cause::Maintenance => "maintenance mode".to_owned(),
                Cause::Check => entry.check.as_ref().map(name).unwrap_or_default(),
                _ => {
                    return format!(
                        "removed and registered again {} times{}; last removal: {}{}",
                        entry.count / 2,
                        place(", last at", entry),
                        removal(entry),
                        other_tokens(entry)
                    );
                }
            };
            let now = entry.status.map_or("gone", Status::as_str);
            format!("{what} changed {} times, and left the instance {now}", entry.count)
        }
        Event::Removed => removal(entry),
    }
}

fn status(cause: Cause, check: &Check) -> String {
    let who = if check.check_id == NODE_MAINTENANCE { "its node" } else { "the instance" };
    match (cause, check.status) {
        (Cause::Node, Some(Status::Passing)) => "its node is back".to_owned(),
        (Cause::Node, Some(_)) => "its node failed".to_owned(),
        (Cause::Maintenance, None | Some(Status::Passing)) => format!("{who} left maintenance mode"),
        (Cause::Maintenance, Some(_)) => format!("{who} entered maintenance mode"),
        (_, Some(status)) => format!("{} became {}", name(check), status.as_str()),
        (_, None) => format!("{} was removed", name(check)),
    }
}

fn removal(entry: &Entry) -> String {
    let has_failed_node = entry.check.as_ref().is_some_and(|check| check.check_id == SERF_HEALTH);
    match entry.cause {
        Cause::Registration => format!("a registration renamed the service or its node{}", author(entry)),
        Cause::Timeout => "timeout: it was critical for longer than DeregisterCriticalServiceAfter".to_owned(),
        Cause::Reload => "a reload removed it from its agent's configuration".to_owned(),
        Cause::AntiEntropy => "its agent does not know it, so anti-entropy removed it".to_owned(),
        Cause::NodeLeft if has_failed_node => "its failed node was removed".to_owned(),
        Cause::NodeLeft => "its node left the cluster".to_owned(),
        Cause::Expulsion => "its host was expelled or retired".to_owned(),
        Cause::Deregistration if entry.check.as_ref().is_some_and(Check::tells_of_crash) => {
            format!("its program failed, and was deregistered{}", author(entry))
        }
        Cause::Deregistration | Cause::Check | Cause::Node | Cause::Maintenance => {
            format!("deregistered{}", author(entry))
        }
    }
}

fn place(words: &str, entry: &Entry) -> String {
    if entry.address.is_empty() { String::new() } else { format!("{words} {}", entry.address) }
}

fn name(check: &Check) -> String {
    format!("check {}", go::quote(if check.name.is_empty() { &check.check_id } else { &check.name }))
}

fn author(entry: &Entry) -> String {
    let agent = if entry.agent.is_empty() { String::new() } else { format!(" through agent {}", entry.agent) };
    match (entry.token_name.as_str(), entry.accessor_id.as_str()) {
        ("", "") => agent,
        ("", accessor) => format!("{agent} with token {accessor}"),
        (name, _) => format!("{agent} with token {}", go::quote(name)),
    }
}

fn other_tokens(entry: &Entry) -> String {
    let shown = |token: &String| if token == MORE_TOKENS { "and more".to_owned() } else { go::quote(token) };
    let tokens: Vec<_> = entry.other_tokens.iter().map(shown).collect();

    if tokens.is_empty() { String::new() } else { format!("; other tokens: {}", tokens.join(", ")) }
}
