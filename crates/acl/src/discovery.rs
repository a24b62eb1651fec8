//! A summary of a token's rules for services, nodes and prepared queries. It tells whether an edit has taken anything away.
//!
//! Invariants: it has names only as hashes, which are the same in every release. In doubt, an edit counts as a loss.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::Rules;
use crate::rules::{Kind, Level};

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
                let at =
                    |level: Level| hash_of([word.as_bytes(), &rule.name, scope.as_bytes(), level.word().as_bytes()]);

                match rule.level.level {
                    Level::Deny => denials.extend([at(Level::Deny)]),
                    Level::Read | Level::List => grants.extend([at(Level::Read)]),
                    // A token that may write a service may read those of peers.
                    Level::Write => grants.extend([at(Level::Read), at(Level::Write)]),
                }
            }
        }

        let hash = hash_of(denials.iter().chain(&grants).map(|rule| rule.to_be_bytes()));
        let is_short = denials.len() + grants.len() <= RULES_MAX;
        let lists = is_short.then(|| Lists { denials: Vec::from_iter(denials), grants: Vec::from_iter(grants) });
        DiscoveryRules { hash, lists }
    }

    /// Whether these rules are sure to allow all that the `old` ones did.
    #[must_use]
    pub fn covers(&self, old: &DiscoveryRules) -> bool {
        let has_all = |all: &[u64], some: &[u64]| some.iter().all(|rule| all.binary_search(rule).is_ok());

        match (&self.lists, &old.lists) {
            (Some(new), Some(old)) => has_all(&new.grants, &old.grants) && has_all(&old.denials, &new.denials),
            _ => self.hash == old.hash,
        }
    }
}

fn hash_of(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> u64 {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.as_ref().len() as u64).to_be_bytes());
        hash.update(part);
    }
    u64::from_be_bytes(*hash.finalize().first_chunk().expect("the hash has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::{DiscoveryRules, RULES_MAX, Rules};

    /// Each rule is a policy of its own, written as `kind name level [datacenter]`.
    fn summary(rules: &str) -> DiscoveryRules {
        let policy = |rule: &str| {
            let words = Vec::from_iter(rule.split_whitespace().map(str::to_owned));
            let text = format!("{} {:?} {{ policy = {:?} }}", words[0], words[1], words[2]);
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
            assert_eq!(summary(new).covers(&summary(old)), is_covered, "from {old} to {new}");
        }
    }

    #[test]
    fn of_a_long_list_only_the_same_rules_are_no_loss() {
        let long = Vec::from_iter((0..=RULES_MAX).map(|at| format!("service s{at} read"))).join(",");
        let covers = |more: &str| summary(&format!("{long}, {more}")).covers(&summary(&long));

        assert_eq!(["key k read", "service more read"].map(covers), [true, false]);
    }
}
