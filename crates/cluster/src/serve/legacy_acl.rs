//! The legacy ACL methods that agents of Consul 1.10 and older call to read tokens.

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::prefixes::{self, PrefixRule};
use acl::rules::Kind;
use acl::{Authorizer, Denied, Need, Resource, Secret};
use bytes::Bytes;
use server::{QueryMeta, wall_clock};
use state::Error;
use state::acl::{Resolved, Token, TokenList, TokenRead};
use wire::msgpack;

use super::Call;
use crate::rpc::{Fields, unreadable};
use crate::tokens::remote::expanded_token;

/// How long an agent may keep the response to `ACL.GetPolicy`.
const POLICY_TTL_NS: i64 = 5_000_000_000;

/// `ACL.Get`. Knowing a secret is enough to read its token.
pub(super) async fn get(call: Call) -> Result<Fields, crate::Error> {
    let may = &call.may;
    let token_id = call.read::<Fields>()?.get("ACL").map_err(|error| unreadable(&error))?;
    let query = TokenRead { token_id, token_id_type: "secret".to_owned(), expanded: false };
    let found = call.server().read(&query, &call.options.read_options(), may).await?;
    pack_legacy(found.answer.token.as_slice(), found.meta)
}

/// `ACL.List`.
pub(super) async fn list(call: Call) -> Result<Fields, crate::Error> {
    let may = &call.may;
    may.require(Need::write(Resource::Acl)).map_err(Error::from)?;
    let query = TokenList { include_global: true, ..TokenList::default() };
    let found = call.server().read(&query, &call.options.read_options(), may).await?;
    pack_legacy(&found.answer, found.meta)
}

fn pack_legacy(tokens: &[Arc<Token>], meta: QueryMeta) -> Result<Fields, crate::Error> {
    // A starting secondary datacenter copies this list. Other tokens would lose their links and their expiry there.
    let legacy: Vec<_> =
        tokens.iter().filter(|token| token.is_legacy()).filter_map(|token| token.as_legacy()).collect();
    Fields::of("ACLs", &legacy).and_then(|fields| fields.with_meta(meta)).map_err(|error| unreadable(&error))
}

/// `ACL.GetPolicy`. After each start, an agent uses this until it has seen that all servers know today's methods.
pub(super) async fn get_policy(call: Call) -> Result<Fields, crate::Error> {
    let default = call.server().config().acls.ok_or_else(|| Error::failed("ACL support disabled"))?;
    let secret: String = call.read::<Fields>()?.get("ACL").map_err(|error| unreadable(&error))?;
    let found = expanded_token(call.server(), &Secret::new(secret)).await?;
    // Agents of all datacenters ask the primary one, and do not say where they are.
    let mut policies = found.expanded.iter().flat_map(|expanded| &expanded.policies);
    let is_scoped =
        policies.any(|policy| !policy.datacenters.is_empty()) || found.token.as_ref().is_some_and(|token| token.local);
    if is_scoped && !call.server().datacenters().names().is_empty() {
        return Err(Error::from(Denied::unknown_token()).into());
    }
    let resolved = Resolved::told(found, &call.datacenter, wall_clock()).map_err(Error::from)?;
    // Any other error would bring the agent's down policy into force.
    let rules = prefixes::of(&resolved.policies, default).ok_or_else(|| Error::from(Denied::unknown_token()))?;
    pack_policy(rules, &resolved.authorizer(default)).map_err(|error| unreadable(&error))
}

/// `structs.ACLPolicyResolveLegacyResponse`
fn pack_policy(rules: Vec<PrefixRule>, may: &dyn Authorizer) -> Result<Fields, msgpack::Error> {
    let mut lists: BTreeMap<&str, Vec<BTreeMap<&str, Bytes>>> = BTreeMap::new();
    for rule in rules {
        let (list, key) = match rule.kind {
            Kind::Agent => ("Agents", "Node"),
            Kind::Event => ("Events", "Event"),
            Kind::Key => ("Keys", "Prefix"),
            Kind::Node => ("Nodes", "Name"),
            Kind::PreparedQuery => ("PreparedQueries", "Prefix"),
            Kind::Service => ("Services", "Name"),
            Kind::Session => ("Sessions", "Node"),
        };
        let mut row = BTreeMap::from([(key, Bytes::from(rule.prefix)), ("Policy", rule.level.word().into())]);
        row.extend(rule.intentions.map(|level| ("Intentions", Bytes::from(level.word()))));
        lists.entry(list).or_default().push(row);
    }
    let mut policy = Fields::all(&lists)?;
    for (name, resource) in [("Keyring", Resource::Keyring), ("Operator", Resource::Operator)] {
        policy =
            policy.and(Fields::of(name, prefixes::highest(|access| may.allows(Need { resource, access })).word())?);
    }
    // The rules cover everything but ACLs.
    let parent = if may.allows(Need::write(Resource::Acl)) { "manage" } else { "deny" };
    Ok(Fields::of("Policy", &policy)?.and(Fields::of("Parent", parent)?).and(Fields::of("TTL", &POLICY_TTL_NS)?))
}
