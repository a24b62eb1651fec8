//! A permission that a request needs: a resource and an access.
//!
//! Invariants: a [`Need`] names exactly one resource; refusals build their text from the need, so callers never do.

use std::borrow::Cow;
use std::fmt;

use go::{Case as _, quote};

/// A resource that ACL rules can apply to (ACL rules reference, "Rule specification").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource<'a> {
    Acl,
    Agent(&'a str),
    Event(&'a str),
    /// One key. Its name need not be UTF-8.
    Key(&'a [u8]),
    /// Every key below a prefix, present and future.
    KeyPrefix(&'a [u8]),
    Keyring,
    Mesh,
    /// One node.
    Node(&'a str),
    /// Every node, present and future.
    EveryNode,
    Operator,
    Peering,
    PreparedQuery(&'a str),
    /// One service.
    Service(&'a str),
    /// Every service, present and future.
    EveryService,
    /// At least one service, no matter which.
    AnyService,
    /// The sessions of one node.
    Session(&'a str),
    /// Intentions whose destination is this service. `*` means any service for reading, and all services for writing.
    Intention(&'a str),
}

impl<'a> Resource<'a> {
    /// The resource's keyword in the policy language and in refusals.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Resource::Acl => "acl",
            Resource::Agent(_) => "agent",
            Resource::Event(_) => "event",
            Resource::Key(_) | Resource::KeyPrefix(_) => "key",
            Resource::Keyring => "keyring",
            Resource::Mesh => "mesh",
            Resource::Node(_) | Resource::EveryNode => "node",
            Resource::Operator => "operator",
            Resource::Peering => "peering",
            Resource::PreparedQuery(_) => "query",
            Resource::Service(_) | Resource::EveryService | Resource::AnyService => "service",
            Resource::Session(_) => "session",
            Resource::Intention(_) => "intention",
        }
    }

    /// The resource's name for refusals; empty for singletons such as `operator`.
    fn name(self) -> Cow<'a, str> {
        let name = match self {
            Resource::Key(name) | Resource::KeyPrefix(name) => return String::from_utf8_lossy(name),
            Resource::Agent(name)
            | Resource::Event(name)
            | Resource::Node(name)
            | Resource::PreparedQuery(name)
            | Resource::Service(name)
            | Resource::Session(name)
            | Resource::Intention(name) => name,
            Resource::EveryNode => "all nodes",
            Resource::EveryService => "all services",
            Resource::AnyService => "any service",
            Resource::Acl | Resource::Keyring | Resource::Mesh | Resource::Operator | Resource::Peering => "",
        };
        Cow::Borrowed(name)
    }
}

/// How a resource is used. `List` exists for keys only (`acl.enable_key_list_policy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Read,
    List,
    Write,
}

impl Access {
    /// The access level in the policy language and in refusals.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Access::Read => "read",
            Access::List => "list",
            Access::Write => "write",
        }
    }
}

/// One permission: a resource and what is done with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Need<'a> {
    pub resource: Resource<'a>,
    pub access: Access,
}

impl<'a> Need<'a> {
    #[must_use]
    pub const fn read(resource: Resource<'a>) -> Self {
        Need { resource, access: Access::Read }
    }

    #[must_use]
    pub const fn list(resource: Resource<'a>) -> Self {
        Need { resource, access: Access::List }
    }

    #[must_use]
    pub const fn write(resource: Resource<'a>) -> Self {
        Need { resource, access: Access::Write }
    }

    /// Reads a need from the fields of a `/v1/internal/acl/authorize` request. Errors are worded like Consul's.
    pub fn parse(resource: &str, segment: &'a str, access: &str) -> Result<Self, String> {
        let of = match resource {
            "acl" => Resource::Acl,
            "agent" => Resource::Agent(segment),
            "event" => Resource::Event(segment),
            "intention" => Resource::Intention(segment),
            "key" => Resource::Key(segment.as_bytes()),
            "keyring" => Resource::Keyring,
            "mesh" => Resource::Mesh,
            "node" => Resource::Node(segment),
            "operator" => Resource::Operator,
            "peering" => Resource::Peering,
            "query" => Resource::PreparedQuery(segment),
            "service" => Resource::Service(segment),
            "session" => Resource::Session(segment),
            _ => return Err(format!("Invalid ACL resource requested: {}", quote(resource))),
        };
        match (of, access.lower_case().as_str()) {
            (_, "read") => Ok(Need::read(of)),
            (_, "write") => Ok(Need::write(of)),
            (Resource::Key(_), "list") => Ok(Need::list(of)),
            (Resource::Key(prefix), "write-prefix") => Ok(Need::write(Resource::KeyPrefix(prefix))),
            _ => Err(format!("Invalid access level for {resource} resource: {access}")),
        }
    }
}

/// A permission error, worded like Consul's (HTTP 403).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denied {
    text: String,
    is_unknown_token: bool,
}

impl Denied {
    pub(crate) fn new(accessor: Option<&str>, need: Need<'_>) -> Self {
        let (resource, name, access) = (need.resource.word(), need.resource.name(), need.access.word());
        let mut text = match accessor {
            Some(id) => {
                format!("Permission denied: token with AccessorID '{id}' lacks permission '{resource}:{access}'")
            }
            None => format!("Permission denied: anonymous token lacks permission '{resource}:{access}'"),
        };
        if !name.is_empty() {
            text.push_str(&format!(" on \"{name}\""));
        }
        if accessor.is_none() {
            text.push_str(". The anonymous token is used implicitly when a request does not specify a token.");
        }
        if accessor == Some(crate::unresolved::UNRESOLVED_ACCESSOR) {
            text.push_str(
                ". No server could resolve the token, so acl.down_policy applies. \
                 To inspect or reload an agent, use its recovery token (acl.tokens.agent_recovery).",
            );
        }
        Denied { text, is_unknown_token: false }
    }
}

impl Denied {
    /// The token does not exist or has expired.
    #[must_use]
    pub fn unknown_token() -> Self {
        Denied::unknown_token_as("ACL not found".to_owned())
    }

    /// The same in the words of another server.
    #[must_use]
    pub fn unknown_token_as(text: String) -> Self {
        Denied { text, is_unknown_token: true }
    }

    #[must_use]
    pub fn is_unknown_token(&self) -> bool {
        self.is_unknown_token
    }

    /// A refusal by another server, with its text.
    #[must_use]
    pub fn quoted(text: String) -> Self {
        Denied { text, is_unknown_token: false }
    }

    /// Appends a sentence.
    #[must_use]
    pub fn with_advice(self, advice: &str) -> Self {
        Denied { text: format!("{}. {advice}", self.text.trim_end_matches('.')), ..self }
    }

    /// A refusal that does not name a need, such as that of a login that would grant nothing.
    #[must_use]
    pub fn because(reason: &str) -> Self {
        let colon = if reason.is_empty() { "" } else { ": " };
        Denied::quoted(format!("Permission denied{colon}{reason}"))
    }
}

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Denied {}

#[cfg(test)]
mod tests {
    use super::{Denied, Need, Resource};

    #[test]
    fn refusals_without_a_need() {
        assert_eq!(Denied::because("").to_string(), "Permission denied");
        assert_eq!(Denied::because("no").to_string(), "Permission denied: no");
    }

    #[test]
    fn authorize_endpoint_names_are_parsed() {
        assert_eq!(Need::parse("key", "a", "LIST"), Ok(Need::list(Resource::Key(b"a"))));
        assert_eq!(Need::parse("key", "a/", "write-prefix"), Ok(Need::write(Resource::KeyPrefix(b"a/"))));
        assert_eq!(Need::parse("acl", "x", "read"), Ok(Need::read(Resource::Acl)));
        assert_eq!(Need::parse("foo", "x", "read").unwrap_err(), "Invalid ACL resource requested: \"foo\"");
        assert_eq!(Need::parse("node", "x", "list").unwrap_err(), "Invalid access level for node resource: list");
    }
}
