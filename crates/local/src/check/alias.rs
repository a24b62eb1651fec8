//! Alias checks: they copy the health of another service or node.
//!
//! Invariants: the verdict is the worst status among the target's own checks and its node's. An alias of a target on
//! this agent changes together with it.
//! Not here: following a target on another node (`agent`).

use std::collections::BTreeSet;

use go::Case as _;
use state::Folded;
use state::health::HealthCheck;

use super::definition::{CheckType, Kind};
use super::{Status, Verdict};
use crate::records::Basis;
use crate::{Local, LocalCheck};

/// What an alias check follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alias {
    /// Empty for the agent's own node.
    pub node: String,
    pub service_id: String,
}

/// The fields of a check on the target's node that an alias needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetCheck {
    pub node: String,
    /// Empty for a check of the node itself.
    pub service_id: String,
    pub name: String,
    pub status: Status,
    pub output: String,
}

impl TargetCheck {
    /// `None` if the status is none of the three.
    #[must_use]
    pub fn of(check: &HealthCheck) -> Option<TargetCheck> {
        // An alias of an alias copies its status, not its output: the outputs of two that follow each other would grow
        // forever.
        let is_alias = check.r#type == "alias";
        Some(TargetCheck {
            node: check.node.clone(),
            service_id: check.service_id.clone(),
            name: check.name.clone(),
            status: Status::parse(&check.status)?,
            output: if is_alias { String::new() } else { check.output.clone() },
        })
    }
}

impl Alias {
    #[must_use]
    pub fn of(check: &CheckType) -> Alias {
        Alias { node: check.alias_node.clone(), service_id: check.alias_service.clone() }
    }

    /// Whether the target has checks. If it has none, its health depends on whether it exists.
    pub fn has_target(&self, checks: &[TargetCheck]) -> bool {
        checks.iter().any(|check| self.is_on_node(check) && check.service_id == self.service_id)
    }

    pub fn judge(&self, checks: &[TargetCheck], service_exists: bool) -> Verdict {
        if !service_exists && !self.has_target(checks) {
            if self.service_id.is_empty() {
                return Verdict::critical(format!("Node {} could not be found", self.node));
            }
            return Verdict::critical(format!("Service {} could not be found on node {}", self.service_id, self.node));
        }
        let relevant = checks.iter().filter(|check| {
            self.is_on_node(check) && (check.service_id.is_empty() || check.service_id == self.service_id)
        });
        let mut verdict = Verdict::passing("No checks found.");
        for check in relevant {
            if check.status == Status::Passing {
                if verdict.status == Status::Passing {
                    verdict = Verdict::passing("All checks passing.");
                }
                continue;
            }
            let name = go::quote(&check.name);
            let output = format!("Aliased check {name} failing: {}", check.output);
            verdict = Verdict::new(check.status, output);
            if check.status == Status::Critical {
                break;
            }
        }
        verdict
    }

    fn is_on_node(&self, check: &TargetCheck) -> bool {
        self.node.is_empty() || self.node.lower_case() == check.node.lower_case()
    }
}

impl LocalCheck {
    /// The target of this check, if it is an alias of something on this node.
    pub(crate) fn local_alias(&self, node: &str) -> Option<Alias> {
        let check = self.definition.as_ref().filter(|_| self.kind() == Some(Kind::Alias))?;
        (check.alias_node.is_empty() || check.alias_node == node).then(|| Alias::of(check))
    }
}

impl Local {
    /// The IDs of this check and of the local aliases that fail with it.
    #[must_use]
    pub fn checks_that_fail_with(&self, id: &str) -> BTreeSet<Folded> {
        let mut found = BTreeSet::new();
        let mut services = BTreeSet::new();
        let mut waiting = Vec::from_iter(self.check(id));

        while let Some(own) = waiting.pop() {
            found.insert(Folded::from(&*own.check.check_id));

            let service = Folded::from(&*own.check.service_id);
            if services.insert(service.clone()) {
                waiting.extend(self.aliases_of(&service).iter().filter_map(|alias| self.check(&alias.exact)));
            }
        }
        found
    }

    /// The result of a local alias. `None` while a check of its target has no result yet.
    ///
    /// Compat: an alias check of the node counts as one of the node's checks.
    pub(crate) fn judge_alias(&self, id: &str) -> Option<Verdict> {
        let alias = self.check(id)?.local_alias(&self.settings.node.node)?;
        let checks = self.checks_concerning(&alias.service_id);
        // Do not wait for aliases: two may refer to each other.
        if checks.iter().any(|own| own.basis == Basis::Awaited && own.kind() != Some(Kind::Alias)) {
            return None;
        }
        let checks: Vec<_> = checks.iter().filter_map(|own| TargetCheck::of(&own.check)).collect();
        Some(alias.judge(&checks, alias.service_id.is_empty() || self.service(&alias.service_id).is_some()))
    }
}

#[cfg(test)]
mod tests {
    use super::{Alias, HealthCheck, Status, TargetCheck};

    fn seen(service_id: &str, name: &str, status: Status) -> TargetCheck {
        TargetCheck {
            node: "N".to_owned(),
            service_id: service_id.to_owned(),
            name: name.to_owned(),
            status,
            output: "out".to_owned(),
        }
    }

    fn alias(node: &str) -> Alias {
        Alias { node: node.to_owned(), service_id: "web".to_owned() }
    }

    #[test]
    fn the_worst_status_is_copied() {
        fn check(checks: &[TargetCheck], exists: bool, expect: &str) {
            let verdict = alias("n").judge(checks, exists);
            assert_eq!(format!("{}|{}", verdict.status, verdict.output), expect);
        }
        let other = seen("db", "c", Status::Critical);
        let well = seen("web", "a", Status::Passing);
        let node_warns = seen("", "node \"x\"", Status::Warning);
        let ill = seen("web", "b", Status::Critical);
        check(&[], true, "passing|No checks found.");
        check(&[], false, "critical|Service web could not be found on node n");
        check(std::slice::from_ref(&node_warns), false, "critical|Service web could not be found on node n");
        check(&[other.clone(), well.clone()], false, "passing|All checks passing.");
        check(&[node_warns.clone(), well.clone()], true, "warning|Aliased check \"node \\\"x\\\"\" failing: out");
        check(&[node_warns, ill, well], true, "critical|Aliased check \"b\" failing: out");
        let elsewhere = alias("m").judge(&[other], true);
        assert_eq!(elsewhere.output, "No checks found.");
    }

    #[test]
    fn aliases_do_not_repeat_each_other() {
        let output = |kind: &str| {
            let (status, output) = ("critical".into(), "Aliased check \"a\" failing: no".into());
            let check = HealthCheck { status, output, r#type: kind.into(), ..HealthCheck::default() };
            TargetCheck::of(&check).unwrap().output
        };
        assert_eq!([output("alias"), output("ttl")], ["", "Aliased check \"a\" failing: no"]);
    }
}
