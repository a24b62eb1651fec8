//! The part of a command that tells the timelines when it was proposed, by whom and why.

use acl::Authorizer;
use serde::{Deserialize, Serialize};
use wire::time::GoTime;

use super::Cause;
use super::record::shortened;
use crate::catalog::fold;
use crate::{Command, Level, State, txn};

/// Node names and accessors are shorter than this.
const NAME_BYTES_MAX: usize = 256;

/// An agent may send one with a removal, a repair, or after an outage. Older servers and Consul ignore it. The leader sets the time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Author {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<GoTime>,
    /// Why instances are removed or registered. `None` stands for a request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub agent: String,
    /// An agent writes with its own token, so it names the token of its client here.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub accessor: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gap: Option<Gap>,
}

/// An agent has reached no leader for this long, while these services have changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Gap {
    pub seconds: u32,
    pub services: Vec<String>,
}

impl Gap {
    pub const SERVICES_MAX: usize = 1000;

    /// An agent speaks only for the services that its node has had.
    fn limited_to(mut self, node: &str, state: &State) -> Gap {
        self.services.truncate(Gap::SERVICES_MAX);
        self.services.retain(|service| state.timelines.has_entries_on(service, node));
        self
    }
}

impl Author {
    #[must_use]
    pub fn of_removal(cause: Cause, agent: &str) -> Box<Author> {
        Box::new(Author { cause: Some(cause), agent: agent.to_owned(), ..Author::default() })
    }

    pub(crate) fn of_expulsion(unix_seconds: i64) -> Box<Author> {
        let time = Some(GoTime::from_unix(unix_seconds, 0));
        Box::new(Author { time, cause: Some(Cause::Expulsion), ..Author::default() })
    }
}

/// The token of a request. `None` without ACLs, and for an agent's own work.
#[must_use]
pub fn accessor_of(may: &dyn Authorizer) -> Option<&str> {
    may.accessor().or(may.is_anonymous().then_some(crate::acl::ANONYMOUS_ID))
}

impl State {
    pub(crate) fn keeps_timelines(&self) -> bool {
        self.level >= Level::TIMELINE && self.consul.is_none()
    }
}

impl Command {
    /// Completes the author if the command may change an instance, and otherwise removes it. Call it before proposing.
    pub fn set_author(&mut self, state: &State, now: impl FnOnce() -> GoTime, accessor: Option<&str>) {
        let is_needed = state.keeps_timelines() && self.may_change_instances(state);
        let names_token = !matches!(self, Command::Register(request) if request.service.is_none());
        let own_node = match self {
            Command::Register(request) if request.author.is_some() => Some(request.node.clone()),
            _ => None,
        };
        let Some(place) = self.author_mut() else { return };
        let sent = place.take();
        if !is_needed {
            return;
        }

        let sent = sent.unwrap_or_default();
        let is_request = sent.cause.is_none_or(|cause| cause == Cause::Deregistration);
        let accessor = if sent.accessor.is_empty() { accessor.unwrap_or_default() } else { &sent.accessor };
        *place = Some(Box::new(Author {
            time: Some(now()),
            cause: sent.cause,
            agent: shortened(&sent.agent, NAME_BYTES_MAX),
            accessor: if is_request && names_token { shortened(accessor, NAME_BYTES_MAX) } else { String::new() },
            gap: sent.gap.zip(own_node).map(|(gap, node)| gap.limited_to(&node, state)),
        }));
    }

    fn may_change_instances(&self, state: &State) -> bool {
        // A check of the type `session` follows the sessions of its node.
        let has_session_check = |node: &str| state.health.on_node(&fold(node)).any(|check| check.r#type == "session");
        match self {
            Command::Register(_) => true,
            Command::Deregister(request) => request.peer_name.is_empty(),
            Command::Txn(request) => request.ops.iter().any(|op: &txn::Op| op.kv.is_none()),
            Command::Session(request) => {
                let stored = state.session_by_id(&request.session.id);
                has_session_check(stored.map_or(&request.session.node, |stored| &stored.node))
            }
            _ => false,
        }
    }

    /// Whether the leader has completed its author.
    pub(crate) fn has_author(&self) -> bool {
        let author = match self {
            Command::Register(request) => &request.author,
            Command::Deregister(request) => &request.author,
            Command::Txn(request) => &request.author,
            Command::Session(request) => &request.author,
            _ => return false,
        };
        author.as_ref().is_some_and(|author| author.time.is_some())
    }

    pub(crate) fn author_mut(&mut self) -> Option<&mut Option<Box<Author>>> {
        match self {
            Command::Register(request) => Some(&mut request.author),
            Command::Deregister(request) => Some(&mut request.author),
            Command::Txn(request) => Some(&mut request.author),
            Command::Session(request) => Some(&mut request.author),
            _ => None,
        }
    }
}
