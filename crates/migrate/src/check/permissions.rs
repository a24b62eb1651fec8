//! Decides whether ACLs can hide anything from the token of `migrate check`.

use acl::rules::Syntax;
use acl::{DefaultPolicy, Grants, Named, Need, Resource, Rules};
use go::Case as _;
use serde_json::Value;

use super::survey::text;
use crate::export::values_at;

/// Only a rule for the empty prefix covers this name.
const ANY: &str = "\0";

/// Whether these policies allow reading all nodes, services, intentions and sessions. In doubt they do not.
pub(super) fn read_everything(policies: &[Value], datacenter: &str) -> bool {
    let mut named = Vec::new();
    for policy in policies {
        let scope = values_at(policy, "Datacenters");
        if !scope.is_empty() && !scope.iter().any(|name| *name == datacenter) {
            continue;
        }
        let written = text(&policy["Rules"]);
        // A rule that denies one name overrides even the management policy.
        let may_deny = written.lower_case().contains("deny");
        match Rules::parse_stored(written, Syntax::Current) {
            Ok(rules) if !may_deny => named.push(Named { name: text(&policy["Name"]).into(), rules: rules.into() }),
            _ => return false,
        }
    }
    let grants = Grants::compile(&named, DefaultPolicy::Deny);
    [Resource::Node(ANY), Resource::Service(ANY), Resource::Intention(ANY), Resource::Session(ANY), Resource::Mesh]
        .into_iter()
        .all(|resource| grants.allows(Need::read(resource)))
}
