//! Intentions as rules of Envoy's RBAC filters.
//!
//! Intentions are ordered and the first match decides; Envoy's policies have no order. So each source gets the one
//! intention that decides for it, and each permission excludes the denials before it.
//!
//! Invariants: the rules list what is allowed, so anything that is left out is denied. A condition that cannot be
//! enforced denies the traffic that it is about.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use ca::SpiffeId;
use serde_json::{Map, Value, json};
use state::config_entry::envoy_rules;
use state::config_entry::service_intentions::{HttpPermission, JwtRequirement, Permission};
use state::intention::{Intention, WILDCARD};

use crate::envoy::{method_matcher, named_matcher, string_matcher, with};

const NO_JWT: &str = "JWT requirements in intentions are not supported yet; the traffic that they apply to is denied";

/// Rules that allow nothing.
pub(crate) fn deny_all() -> Value {
    json!({"action": "ALLOW"})
}

/// Translates the intentions of one destination.
pub(crate) struct Translation<'a> {
    pub trust_domain: &'a str,
    pub default_allows: bool,
    /// Whether the filter sees requests. If not, a source with permissions is denied.
    pub is_http: bool,
    pub warnings: &'a mut BTreeSet<String>,
}

/// What one source may do.
enum Access {
    Nothing,
    Everything,
    Requests(Value),
}

/// One permission: the requests that it matches, and its action.
struct Rule {
    matches: Value,
    allows: bool,
}

impl Translation<'_> {
    /// The rules for intentions that are ordered by precedence.
    pub(crate) fn rules(mut self, intentions: &[Intention]) -> Value {
        let (mut named, mut sources) = (BTreeSet::new(), Vec::new());
        let mut others = if self.default_allows { Access::Everything } else { Access::Nothing };
        for intention in
            intentions.iter().filter(|own| own.source_peer.is_empty() && own.source_sameness_group.is_empty())
        {
            if intention.source_name == WILDCARD {
                others = self.access(intention);
                break;
            }
            if named.insert(&intention.source_name) {
                sources.push((self.principal(Some(&intention.source_name)), self.access(intention)));
            }
        }
        if !matches!(others, Access::Nothing) {
            let unnamed = sources.iter().map(|(principal, _)| json!({"not_id": principal}));
            let ids: Vec<Value> = [self.principal(None)].into_iter().chain(unnamed).collect();
            sources.push((json!({"and_ids": {"ids": ids}}), others));
        }
        with(deny_all(), "policies", policies(sources))
    }

    /// Matches the certificates of a service, or of any service, in all datacenters.
    fn principal(&self, service: Option<&str>) -> Value {
        let name = service.map_or_else(
            || "[^/]+".to_owned(),
            |name| {
                // The name as it is escaped in a certificate.
                let uri = SpiffeId::service(self.trust_domain, "dc", name).to_string();
                regex::escape(uri.split_once("/svc/").map_or(name, |(_, name)| name))
            },
        );
        let pattern = format!("^spiffe://{}/ns/default/dc/[^/]+/svc/{name}$", regex::escape(self.trust_domain));
        json!({"authenticated": {"principal_name": string_matcher(&[], &pattern)}})
    }

    fn access(&mut self, intention: &Intention) -> Access {
        if self.requires_jwt(intention.jwt.as_ref()) {
            return Access::Nothing;
        }
        if intention.permissions.is_empty() {
            return if intention.action == "allow" { Access::Everything } else { Access::Nothing };
        }
        if !self.is_http {
            return Access::Nothing;
        }
        let mut rules: Vec<Rule> = intention.permissions.iter().map(|permission| self.rule(permission)).collect();
        rules.push(Rule { matches: anything(), allows: self.default_allows });
        allowed(&rules).map_or(Access::Nothing, Access::Requests)
    }

    fn rule(&mut self, permission: &Permission) -> Rule {
        let allows = !self.requires_jwt(permission.jwt.as_ref()) && permission.action == "allow";
        match permission.http.as_ref().map_or_else(|| Ok(anything()), requests) {
            Ok(matches) => Rule { matches, allows },
            // Envoy would reject the update and keep its old rules.
            Err(error) => {
                self.warnings.insert(format!("a permission of an intention denies all requests: {error}"));
                Rule { matches: anything(), allows: false }
            }
        }
    }

    fn requires_jwt(&mut self, requirement: Option<&JwtRequirement>) -> bool {
        let is_required = requirement.is_some_and(|jwt| !jwt.providers.is_empty());
        self.warnings.extend(is_required.then(|| NO_JWT.to_owned()));
        is_required
    }
}

fn policies(sources: Vec<(Value, Access)>) -> Map<String, Value> {
    let (mut policies, mut unrestricted) = (Map::new(), Vec::new());
    for (principal, access) in sources {
        match access {
            Access::Nothing => {}
            Access::Everything => unrestricted.push(principal),
            Access::Requests(requests) => {
                let name = format!("consul-intentions-layer7-{}", policies.len());
                policies.insert(name, json!({"principals": [principal], "permissions": [requests]}));
            }
        }
    }
    if !unrestricted.is_empty() {
        let policy = with(json!({"permissions": [anything()]}), "principals", unrestricted);
        policies.insert("consul-intentions-layer4".to_owned(), policy);
    }
    policies
}

/// The requests whose first matching rule allows them; `None` if there are none.
///
/// Halving the list keeps the size at O(n log n), and the depth within the limit of Envoy's protobuf parser.
fn allowed(rules: &[Rule]) -> Option<Value> {
    let matching = |rules: &[Rule], allows| {
        combine("or_rules", rules.iter().filter(|rule| rule.allows == allows).map(|rule| rule.matches.clone()))
    };
    if rules.iter().skip_while(|rule| rule.allows).all(|rule| !rule.allows) {
        return matching(rules, true);
    }
    let (first, second) = rules.split_at(rules.len() / 2);
    let not_denied = matching(first, false).map(|denied| json!({"not_rule": denied}));
    let by_second = allowed(second).and_then(|later| combine("and_rules", not_denied.into_iter().chain([later])));
    combine("or_rules", allowed(first).into_iter().chain(by_second))
}

fn requests(http: &HttpPermission) -> Result<Value, String> {
    envoy_rules::http_permission(http)?;
    let path = string_matcher(&[("exact", &http.path_exact), ("prefix", &http.path_prefix)], &http.path_regex);
    let headers = http.header.iter().map(|header| {
        let literals = [
            ("exact", &header.exact),
            ("prefix", &header.prefix),
            ("suffix", &header.suffix),
            ("contains", &header.contains),
        ];
        let ignore_case = header.ignore_case && header.regex.is_empty();
        let value = string_matcher(&literals, &header.regex).map(|value| with(value, "ignore_case", ignore_case));
        with(named_matcher(&header.name, value), "invert_match", header.invert)
    });
    let headers = headers.chain(method_matcher(&http.methods)).map(|header| json!({"header": header}));
    let conditions = path.map(|path| json!({"url_path": {"path": path}})).into_iter().chain(headers);
    Ok(combine("and_rules", conditions).unwrap_or_else(anything))
}

/// Joins rules with `and_rules` or `or_rules`; `None` if there are none.
fn combine(operator: &str, rules: impl Iterator<Item = Value>) -> Option<Value> {
    let mut rules: Vec<Value> = rules.collect();
    if rules.len() > 1 { Some(with(json!({}), operator, with(json!({}), "rules", rules))) } else { rules.pop() }
}

fn anything() -> Value {
    json!({"any": true})
}
