//! The policy language: parses and checks the rules of a policy.
//!
//! Invariants: [`Rules`] hold only levels that are valid for their resource; errors are worded like Consul's; unknown
//! keys are ignored as in Consul (including `namespace` and `partition` blocks, which the community edition does not
//! have).
//!
//! Not here: how several policies combine (see [`crate::Grants`]).

mod decode;
#[cfg(test)]
mod tests;

use std::fmt;

use go::{Case as _, quote, quote_bytes};
use sha2::{Digest as _, Sha256};

/// The access that a rule grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    Deny,
    Read,
    /// Keys only: read, and list what is below.
    List,
    Write,
}

impl Level {
    /// The level's keyword in the policy language.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Level::Deny => "deny",
            Level::Read => "read",
            Level::List => "list",
            Level::Write => "write",
        }
    }
}

/// A level as written in a policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParsedLevel {
    pub level: Level,
    /// Written in lower case.
    plain: bool,
}

impl ParsedLevel {
    pub(crate) const fn new(level: Level) -> Self {
        ParsedLevel { level, plain: true }
    }

    /// Parses a level, ignoring case.
    fn parse(word: &str) -> Option<ParsedLevel> {
        let level = match word.lower_case().as_str() {
            "deny" => Level::Deny,
            "read" => Level::Read,
            "list" => Level::List,
            "write" => Level::Write,
            _ => return None,
        };
        Some(ParsedLevel { level, plain: word == level.word() })
    }

    /// Decides between two policies that name the same resource. The highest rank wins: deny, write, list, read.
    ///
    /// Compat: a level that is not written in lower case counts only if there is no other. In Consul this includes
    /// `DENY`, so adding one could allow more; here a deny always wins.
    pub(crate) const fn rank(self) -> u8 {
        match self.level {
            Level::Deny => 4,
            _ if !self.plain => 0,
            Level::Write => 3,
            Level::List => 2,
            Level::Read => 1,
        }
    }

    /// The level for intentions, for a service rule that does not set one.
    pub(crate) const fn intentions(self) -> ParsedLevel {
        match self.level {
            // Compat: only lower-case levels count here.
            Level::Read | Level::Write if self.plain => ParsedLevel::new(Level::Read),
            _ => ParsedLevel::new(Level::Deny),
        }
    }
}

/// Resources whose rules have a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Agent,
    Event,
    Key,
    Node,
    PreparedQuery,
    Service,
    Session,
}

impl Kind {
    /// All variants, in the order in which Consul checks them.
    pub(crate) const ALL: [Kind; 7] =
        [Kind::Agent, Kind::Key, Kind::Node, Kind::Service, Kind::Session, Kind::Event, Kind::PreparedQuery];

    /// The keyword of an exact rule.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Kind::Agent => "agent",
            Kind::Event => "event",
            Kind::Key => "key",
            Kind::Node => "node",
            Kind::PreparedQuery => "query",
            Kind::Service => "service",
            Kind::Session => "session",
        }
    }

    /// The keyword of a prefix rule.
    #[must_use]
    pub const fn prefix_word(self) -> &'static str {
        match self {
            Kind::Agent => "agent_prefix",
            Kind::Event => "event_prefix",
            Kind::Key => "key_prefix",
            Kind::Node => "node_prefix",
            Kind::PreparedQuery => "query_prefix",
            Kind::Service => "service_prefix",
            Kind::Session => "session_prefix",
        }
    }

    /// How Consul's error messages print the rule: its Go type, the name of its first field, and whether it ends with
    /// an empty `EnterpriseRule`.
    const fn go_names(self) -> (&'static str, &'static str, bool) {
        match self {
            Kind::Agent => ("AgentRule", "Node", false),
            Kind::Event => ("EventRule", "Event", false),
            Kind::Key => ("KeyRule", "Prefix", true),
            Kind::Node => ("NodeRule", "Name", true),
            Kind::PreparedQuery => ("PreparedQueryRule", "Prefix", false),
            Kind::Service => ("ServiceRule", "Name", true),
            Kind::Session => ("SessionRule", "Node", false),
        }
    }
}

/// Singleton resources, whose rules have no name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Single {
    Acl,
    Keyring,
    Operator,
    Mesh,
    Peering,
}

impl Single {
    /// All variants, in the order in which Consul checks them.
    pub(crate) const ALL: [Single; 5] = [Single::Acl, Single::Keyring, Single::Operator, Single::Mesh, Single::Peering];

    /// The keyword of its rule.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Single::Acl => "acl",
            Single::Keyring => "keyring",
            Single::Operator => "operator",
            Single::Mesh => "mesh",
            Single::Peering => "peering",
        }
    }
}

/// One rule about named resources.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    pub kind: Kind,
    /// Names of keys need not be UTF-8.
    pub name: Box<[u8]>,
    /// Applies to exactly this name, not to every name that starts with it.
    pub exact: bool,
    pub level: ParsedLevel,
    /// Services only.
    pub intentions: Option<ParsedLevel>,
}

/// A SHA-256.
pub type Digest = [u8; 32];

/// Hashes these parts, which may contain any bytes. Saved files have such hashes, so they must never change.
pub fn digest_of_parts(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Digest {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.as_ref().len() as u64).to_be_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

/// The rules of one policy, parsed and checked.
#[derive(Debug, Clone, Default, Eq)]
pub struct Rules {
    pub(crate) single: [Option<ParsedLevel>; Single::ALL.len()],
    pub(crate) named: Vec<Rule>,
    /// That of their text.
    pub(crate) digest: Digest,
}

impl PartialEq for Rules {
    fn eq(&self, other: &Self) -> bool {
        self.single == other.single && self.named == other.named
    }
}

/// The dialect that rules are written in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    /// For policies.
    Current,
    /// For the tokens of Consul 1.3 and earlier: `key "a" {…}` applies to every key that starts with `a`.
    Legacy,
}

impl Rules {
    /// Reads rules that are about to be stored.
    pub fn parse(text: &str) -> Result<Rules, BadRules> {
        if text.is_empty() {
            return Ok(Rules::default());
        }
        decode::rules(text, Syntax::Current, &hcl::parse_unique(text).map_err(unreadable)?)
    }

    /// Reads the rules of a legacy token that is about to be stored.
    pub fn parse_legacy(text: &str) -> Result<Rules, BadRules> {
        decode::rules(text, Syntax::Legacy, &hcl::parse_limited(text).map_err(unreadable)?)
    }

    /// What this text has that Consul refuses, or reads in another way.
    #[must_use]
    pub fn leniency(text: &str) -> Option<&'static str> {
        hcl::leniency(text)
    }

    /// Parses stored rules. Older versions accepted repeated arguments, so they are allowed here and the last one wins.
    pub fn parse_stored(text: &str, syntax: Syntax) -> Result<Rules, BadRules> {
        if text.is_empty() {
            return Ok(Rules::default());
        }
        decode::rules(text, syntax, &hcl::parse(text).map_err(unreadable)?)
    }

    /// Texts with the same digest have the same rules.
    #[must_use]
    pub fn digest_of(text: &str, syntax: Syntax) -> Digest {
        Sha256::new_with_prefix([syntax as u8]).chain_update(text).finalize().into()
    }

    /// Whether there is no rule at all.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.named.is_empty() && self.single.iter().all(Option::is_none)
    }

    pub(crate) fn single(&self, single: Single) -> Option<ParsedLevel> {
        self.single[single as usize]
    }
}

/// Translates rules from the legacy dialect to the current one, where prefix rules have their own keywords
/// (`key_prefix`). Layout and comments match the output of Consul 1.4 to 1.10; later versions do not translate rules.
pub fn translate(text: &str) -> Result<String, BadRules> {
    let renamed = hcl::print::renamed(text, |key| match key {
        "policy" => Some("policy"),
        "agent" => Some("agent_prefix"),
        "key" => Some("key_prefix"),
        "node" => Some("node_prefix"),
        "query" => Some("query_prefix"),
        "service" => Some("service_prefix"),
        "session" => Some("session_prefix"),
        "event" => Some("event_prefix"),
        _ => None,
    });
    renamed.map_err(|error| BadRules(format!("Failed to parse rules: {error}")))
}

fn unreadable(error: hcl::Error) -> BadRules {
    BadRules(format!("Failed to parse ACL rules: {error}"))
}

/// Why rules were refused, in Consul's wording.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BadRules(pub(crate) String);

impl BadRules {
    /// A level that is not valid for its resource, printed like Consul's Go struct.
    fn level(kind: Kind, exact: bool, part: &str, name: &[u8], level: &str, intentions: &str) -> BadRules {
        let (go_type, go_name, enterprise) = kind.go_names();
        let word = if exact { kind.word() } else { kind.prefix_word() };
        let mut text = format!(
            "Invalid {word} {part}policy: &acl.{go_type}{{{go_name}:{}, Policy:{}",
            quote_bytes(name),
            quote(level)
        );
        if kind == Kind::Service {
            text.push_str(&format!(", Intentions:{}", quote(intentions)));
        }
        text.push_str(if enterprise { ", EnterpriseRule:acl.EnterpriseRule{}}" } else { "}" });
        BadRules(text)
    }
}

impl fmt::Display for BadRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for BadRules {}
