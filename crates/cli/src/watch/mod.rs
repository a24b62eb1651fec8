//! Watches: what to watch, which requests to send, and which responses count as updates.
//!
//! A [`Plan`] sends no requests itself. Its caller sends [`Plan::question`], passes the result to [`Plan::answered`] or
//! [`Plan::failed`], and runs a handler for each update. The callers are the `watch` command and the agent, for the
//! `watches` of its configuration ([`Configured`]).
//!
//! `stream.rs` reads streaming watches.
//!
//! Invariants: the first response is an update; after that, only one whose index and content have both changed.
//! Not here: handlers, sockets, clocks.

pub(crate) mod command;
mod configured;
mod parameters;
mod stream;
mod stream_view;
mod view;

use std::time::Duration;

use serde_json::Value;

pub use self::command::ask;
pub use self::configured::{Configured, Handler, HttpHandler};
pub use self::parameters::{Invalid, Parameters};
use crate::client::Path;

/// The wait after the first failure; it grows with the square of their number.
const RETRY_BASE: Duration = Duration::from_secs(5);
/// The longest wait after a failure.
const RETRY_MAX: Duration = Duration::from_secs(180);

/// What is watched.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Subject {
    Key {
        key: String,
    },
    KeyPrefix {
        prefix: String,
    },
    Services {
        filter: String,
    },
    Nodes {
        filter: String,
    },
    Service {
        service: String,
        tags: Vec<String>,
        passing_only: bool,
        filter: String,
    },
    /// The checks of a service or, without one, those in a state.
    Checks {
        service: String,
        state: String,
        filter: String,
    },
    Event {
        name: String,
    },
    ConnectRoots,
    ConnectLeaf {
        service: String,
    },
    AgentService {
        id: String,
    },
}

/// The index or hash of the last response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cursor {
    Index(u64),
    /// Data of the agent itself has no index, but a content hash.
    Hash(String),
}

/// A watch and its current position.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The type as written, for messages.
    pub kind: String,
    /// The datacenter to query; empty for the agent's own.
    pub datacenter: String,
    /// The token for requests; empty for the agent's own. Never printed: see [`parameters::Token`].
    token: parameters::Token,
    stale: bool,
    subject: Subject,
    cursor: Option<Cursor>,
    last: Option<Value>,
    failures: u32,
}

/// A request: a path and its query parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchRequest {
    pub path: Path,
    pub parameters: Vec<(&'static str, String)>,
}

/// A response with status 200, or 404 if `missing` is set.
#[derive(Clone, Debug)]
pub struct Reply<'a> {
    pub missing: bool,
    /// `X-Consul-Index`, 0 when absent.
    pub index: u64,
    /// `X-Consul-ContentHash`, empty when absent.
    pub hash: &'a str,
    pub body: &'a [u8],
}

/// A response for which the handler runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchUpdate {
    pub cursor: Cursor,
    /// What a handler is given, as compact JSON.
    pub json: String,
}

impl Plan {
    /// Compiles the parameters of a watch. Unknown ones are errors, so remove those of the handler first.
    pub fn compile(parameters: Parameters) -> Result<Plan, Invalid> {
        parameters::compile(parameters)
    }

    /// The token for requests, empty for none.
    pub fn token(&self) -> &str {
        self.token.reveal()
    }

    /// Whether this is about the service mesh or the agent's own state, which the command line does not watch.
    pub fn is_for_agents_only(&self) -> bool {
        matches!(self.subject, Subject::ConnectRoots | Subject::ConnectLeaf { .. } | Subject::AgentService { .. })
    }

    pub fn question(&self) -> WatchRequest {
        let mut parameters: Vec<(&'static str, String)> = Vec::new();
        let mut ask = |name: &'static str, value: &str| {
            if !value.is_empty() {
                parameters.push((name, value.to_owned()));
            }
        };
        ask("dc", &self.datacenter);
        let (path, filter) = match &self.subject {
            Subject::Key { key } => (crate::kv::path(key), ""),
            Subject::KeyPrefix { prefix } => (crate::kv::path(prefix), ""),
            Subject::Services { filter } => (Path::from("/v1/catalog/services"), filter.as_str()),
            Subject::Nodes { filter } => (Path::from("/v1/catalog/nodes"), filter.as_str()),
            Subject::Service { service, tags, filter, .. } => {
                for tag in tags {
                    ask("tag", tag);
                }
                (Path::to("/v1/health/service/", service), filter.as_str())
            }
            Subject::Checks { service, state, filter } if service.is_empty() => {
                (Path::to("/v1/health/state/", state), filter.as_str())
            }
            Subject::Checks { service, filter, .. } => (Path::to("/v1/health/checks/", service), filter.as_str()),
            Subject::Event { name } => {
                ask("name", name);
                (Path::from("/v1/event/list"), "")
            }
            Subject::ConnectRoots => (Path::from("/v1/agent/connect/ca/roots"), ""),
            Subject::ConnectLeaf { service } => (Path::to("/v1/agent/connect/ca/leaf/", service), ""),
            Subject::AgentService { id } => (Path::to("/v1/agent/service/", id), ""),
        };
        ask("filter", filter);
        match &self.cursor {
            Some(Cursor::Index(index)) if *index > 0 => ask("index", &index.to_string()),
            Some(Cursor::Hash(hash)) => ask("hash", hash),
            _ => {}
        }
        if matches!(self.subject, Subject::KeyPrefix { .. }) {
            parameters.push(("recurse", String::new()));
        }
        if matches!(self.subject, Subject::Service { passing_only: true, .. }) {
            parameters.push(("passing", "1".to_owned()));
        }
        if self.stale {
            parameters.push(("stale", String::new()));
        }
        WatchRequest { path, parameters }
    }

    /// Whether 404 is a valid response rather than a failure.
    pub fn may_be_missing(&self) -> bool {
        matches!(self.subject, Subject::Key { .. } | Subject::KeyPrefix { .. })
    }

    /// Processes a response. If it is invalid, call [`Plan::failed`].
    pub fn answered(&mut self, reply: &Reply<'_>) -> Result<Option<WatchUpdate>, String> {
        let here = match &self.subject {
            Subject::AgentService { .. } => Cursor::Hash(reply.hash.to_owned()),
            _ => Cursor::Index(reply.index),
        };
        let result = view::shaped(&self.subject, self.cursor.as_ref(), reply)?;
        self.failures = 0;
        if self.cursor.as_ref() == Some(&here) {
            return Ok(None);
        }
        let before = self.cursor.replace(here.clone());
        // Compat: the index of an event is a hash, which may go down. If any other index goes down, a server was
        // restored or replaced: start over.
        if let (Some(Cursor::Index(before)), Cursor::Index(now)) = (&before, &here)
            && now < before
            && !matches!(self.subject, Subject::Event { .. })
        {
            self.cursor = Some(Cursor::Index(0));
        }
        if before.is_some() && self.last.as_ref() == Some(&result.compared) {
            return Ok(None);
        }
        self.last = Some(result.compared);
        Ok(Some(WatchUpdate { cursor: here, json: result.json }))
    }

    /// Records a failure and returns the retry delay. The next request has no index.
    pub fn failed(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.cursor = None;
        RETRY_BASE.saturating_mul(self.failures.saturating_mul(self.failures)).min(RETRY_MAX)
    }
}

#[cfg(test)]
mod tests;
