//! Expresses permissions by prefix rules alone, which is all that Consul's legacy ACL mode knows.
//!
//! Invariants: the longest matching prefix gives every name the access that the policies give it.

use std::collections::BTreeSet;

use super::{DefaultPolicy, Grants, Named, Table};
use crate::Access;
use crate::rules::{Kind, Level};

/// An exact rule takes 257 prefixes. This keeps a response at a few megabytes.
const PREFIXES_MAX: usize = 1 << 16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrefixRule {
    pub kind: Kind,
    pub prefix: Vec<u8>,
    pub level: Level,
    /// Services only.
    pub intentions: Option<Level>,
}

/// The rules for all named resources, sorted. `None` if there would be too many.
#[must_use]
pub fn of(policies: &[Named], default: DefaultPolicy) -> Option<Vec<PrefixRule>> {
    let mut prefixes = BTreeSet::from(Kind::ALL.map(|kind| (kind, Vec::new())));
    for rule in policies.iter().flat_map(|policy| &policy.rules.named) {
        prefixes.insert((rule.kind, rule.name.to_vec()));
        if rule.exact {
            // Each longer name starts with one of these, so the exact rule does not reach it.
            prefixes.extend((0..=u8::MAX).map(|next| (rule.kind, [&rule.name[..], &[next]].concat())));
        }
        if prefixes.len() > PREFIXES_MAX {
            return None;
        }
    }
    let grants = Grants::compile(policies, default);
    let rules = prefixes.into_iter().map(|(kind, prefix)| {
        let table = match kind {
            Kind::Agent => &grants.agents,
            Kind::Event => &grants.events,
            Kind::Key => &grants.keys,
            Kind::Node => &grants.nodes,
            Kind::PreparedQuery => &grants.queries,
            Kind::Service => &grants.services,
            Kind::Session => &grants.sessions,
        };
        let level = |table: &Table| {
            highest(|access| table.decide(kind, &prefix, access).allowed.unwrap_or(default == DefaultPolicy::Allow))
        };
        let (level, intentions) = (level(table), (kind == Kind::Service).then(|| level(&grants.intentions)));
        PrefixRule { kind, prefix, level, intentions }
    });
    Some(rules.collect())
}

/// The level of the strongest access that is allowed.
#[must_use]
pub fn highest(allows: impl Fn(Access) -> bool) -> Level {
    let levels = [(Access::Write, Level::Write), (Access::List, Level::List), (Access::Read, Level::Read)];
    levels.into_iter().find(|(access, _)| allows(*access)).map_or(Level::Deny, |(_, level)| level)
}
