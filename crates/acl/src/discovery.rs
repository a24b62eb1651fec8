//! A summary of a token's rules for services, nodes and prepared queries. It tells whether an edit has taken anything away.
//!
//! Invariants: it has names only as hashes, which are the same in every release. In doubt, an edit counts as a loss.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::Rules;
use crate::rules::{Kind, Level, digest_of_parts};

/// Of a token with more rules, the summary has only the hash.
const RULES_MAX: usize = 512;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiscoveryRules {
    /// It changes with any of these rules, and with no others.
    pub hash: u64,
    lists: Option<Lists>,
}

/// The sorted hashes of single rules.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Lists {
    denials: Vec<u64>,
    grants: Vec<u64>,
}

impl DiscoveryRules {
    /// Takes the rules of each policy, with the datacenters to which it is limited.
    #[must_use]
    pub fn of<'a>(policies: impl IntoIterator<Item = (&'a Rules, &'a [String])>) -> DiscoveryRules {
        let mut denials = BTreeSet::new();
        let mut grants = BTreeSet::new();

        for (rules, datacenters) in policies {
            let scope = datacenters.join(",");
            let is_discovery = |kind| matches!(kind, Kind::Service | Kind::Node | Kind::PreparedQuery);

            for rule in rules.named.iter().filter(|rule| is_discovery(rule.kind)) {
                let word = if rule.exact { rule.kind.word() } else { rule.kind.prefix_word() };
                let at = |level| rule_hash(word, &rule.name, &scope, level);

                match rule.level.level {
                    Level::Deny => denials.extend([at(Level::Deny)]),
                    Level::Read | Level::List => grants.extend([at(Level::Read)]),
                    // A token that may write a service may read those of peers.
                    Level::Write => grants.extend([at(Level::Read), at(Level::Write)]),
                }
            }
        }

        let hash = short_digest(denials.iter().chain(&grants).map(|rule| rule.to_be_bytes()));
        let is_short = denials.len() + grants.len() <= RULES_MAX;
        let lists = is_short.then(|| Lists { denials: Vec::from_iter(denials), grants: Vec::from_iter(grants) });
        DiscoveryRules { hash, lists }
    }

    /// Whether these rules are sure to allow all that the `old` ones did. Pass `None` if those are unknown.
    #[must_use]
    pub fn covers(&self, old: Option<&DiscoveryRules>) -> bool {
        let is_same = old.is_some_and(|old| old.hash == self.hash);
        let old = old.and_then(|old| old.lists.as_ref());

        is_same || self.lists.as_ref().is_some_and(|new| old.is_some_and(|old| new.extend(old)) || new.read_all())
    }

    /// The memory that it takes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let rules = self.lists.as_ref().map_or(0, |lists| lists.denials.len() + lists.grants.len());
        size_of::<Self>() + rules * size_of::<u64>()
    }
}

impl Lists {
    fn extend(&self, old: &Lists) -> bool {
        has_all(&self.grants, &old.grants) && has_all(&old.denials, &self.denials)
    }

    /// No lookup needs more than that. Any token may execute a prepared query.
    fn read_all(&self) -> bool {
        let needed = [Kind::Service, Kind::Node].map(|kind| rule_hash(kind.prefix_word(), b"", "", Level::Read));
        self.denials.is_empty() && has_all(&self.grants, &needed)
    }
}

fn has_all(sorted: &[u64], some: &[u64]) -> bool {
    some.iter().all(|rule| sorted.binary_search(rule).is_ok())
}

fn rule_hash(word: &str, name: &[u8], scope: &str, level: Level) -> u64 {
    short_digest([word.as_bytes(), name, scope.as_bytes(), level.word().as_bytes()])
}

fn short_digest(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> u64 {
    u64::from_be_bytes(*digest_of_parts(parts).first_chunk().expect("the hash has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::{DiscoveryRules, RULES_MAX, Rules};

    /// Each rule is a policy of its own, written as `kind name level [datacenter]`. A dash is the empty name.
    fn summary(rules: &str) -> DiscoveryRules {
        let policy = |rule: &str| {
            let words = Vec::from_iter(rule.split_whitespace().map(str::to_owned));
            let text = format!("{} {:?} {{ policy = {:?} }}", words[0], words[1].trim_matches('-'), words[2]);
            (Rules::parse(&text).unwrap(), words[3..].to_vec())
        };

        let policies = Vec::from_iter(rules.split(',').map(policy));
        DiscoveryRules::of(policies.iter().map(|(rules, datacenters)| (rules, &datacenters[..])))
    }

    #[test]
    fn only_an_edit_that_may_take_something_away_is_a_loss() {
        for (old, new, is_covered) in [
            ("service a read, key k write", "key other deny, service a read", true),
            ("service a read", "service a read, node n read", true),
            ("service a read", "service a write", true),
            ("service_prefix a read, service ab deny", "service_prefix a read", true),
            ("service a read, node n read", "service a read", false),
            ("service a write", "service a read", false),
            ("service_prefix a read", "service a read", false),
            ("service_prefix a read", "service_prefix a read, service ab deny", false),
            ("query a read", "query a read dc2", false),
        ] {
            assert_eq!(summary(new).covers(Some(&summary(old))), is_covered, "from {old} to {new}");
        }
    }

    #[test]
    fn rules_that_read_every_service_and_node_cover_any_others() {
        for (new, is_covered) in [
            ("service_prefix - read, node_prefix - write", true),
            ("service_prefix - read, node_prefix - read, node n deny", false),
            ("service_prefix - read, node_prefix - read dc2", false),
            ("service_prefix - read", false),
        ] {
            for old in [None, Some(&summary("service a write"))] {
                assert_eq!(summary(new).covers(old), is_covered, "{new}");
            }
        }
    }

    #[test]
    fn of_a_long_list_only_the_same_rules_are_no_loss() {
        let long = Vec::from_iter((0..=RULES_MAX).map(|at| format!("service s{at} read"))).join(",");
        let covers = |more: &str| summary(&format!("{long}, {more}")).covers(Some(&summary(&long)));

        assert_eq!(["key k read", "service more read"].map(covers), [true, false]);
    }
}
