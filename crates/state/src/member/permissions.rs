//! What a member's programs may do without a token, and how an operator changes that.
//!
//! Invariants: the default token is the truth, because an operator may have edited it. A change keeps such edits, and the
//! token's secret. A group's invitations change with its members, so later hosts get the same.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ::acl::{Authorizer as _, DefaultPolicy, Need, Resource, TokenAuthorizer};
use serde::{Deserialize, Serialize};
use wire::time::GoTime;

use super::command::{change_tokens, next_generation};
use super::invitation::LIST_MAX;
use super::{Invitation, Member, Terms};
use crate::acl::{AclCommand, Link, ServiceIdentity, Token, TokenBatchSet, resolve};
use crate::catalog::{SERVERS, fold};
use crate::timeline::Cause;
use crate::{Apply, Error, Folded, ReadSet, State};

/// Services and policies, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Permissions {
    pub services: Vec<String>,
    pub policies: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PermissionChange {
    /// Either a member's key or a group.
    pub key: String,
    pub group: String,
    pub add_services: Vec<String>,
    pub remove_services: Vec<String>,
    pub add_policies: Vec<Link>,
    /// One that was deleted has no ID. An invitation may still name it.
    pub remove_policies: Vec<Link>,
}

impl Permissions {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.services.is_empty() && self.policies.is_empty()
    }

    /// Those that `other` lacks.
    #[must_use]
    pub fn without(mut self, other: &Permissions) -> Permissions {
        self.services.retain(|name| !other.services.contains(name));
        self.policies.retain(|name| !other.policies.iter().any(|kept| kept.eq_ignore_ascii_case(name)));
        self
    }
}

impl std::fmt::Display for Permissions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let services = self.services.iter().map(|name| format!("the service {name:?}"));
        let policies = self.policies.iter().map(|name| format!("the policy {name:?}"));
        f.write_str(&services.chain(policies).collect::<Vec<_>>().join(", "))
    }
}

impl Terms {
    #[must_use]
    pub fn permissions(&self) -> Permissions {
        Permissions { services: self.services.clone(), policies: self.policies.clone() }
    }
}

impl Invitation {
    /// What its next host gets. A policy counts by its ID, so a deleted one is left out, and a renamed one has its new name.
    #[must_use]
    pub fn permissions(&self, state: &State) -> Permissions {
        Permissions { services: self.terms.services.clone(), policies: state.policy_names(&self.policy_ids) }
    }
}

impl State {
    fn policy_names<'a>(&self, ids: impl IntoIterator<Item = &'a String>) -> Vec<String> {
        ids.into_iter().filter_map(|id| Some(self.acl_policy(id)?.name.clone())).collect()
    }

    #[must_use]
    pub fn permissions_of(&self, member: &Member) -> Permissions {
        match self.acl_token(&member.default_token) {
            Some(token) => Permissions {
                services: token.service_identities.iter().map(|identity| identity.service_name.clone()).collect(),
                policies: self.policy_names(token.policies.iter().map(|link| &link.id)),
            },
            None => Permissions { services: member.services.clone(), policies: self.policy_names(&member.policy_ids) },
        }
    }

    /// What the host of an invitation with these terms would lack, beside the member that it replaces or its group.
    #[must_use]
    pub fn permissions_lost_by(&self, terms: &Terms) -> Permissions {
        let is_of_group = |group: &str| !group.is_empty() && group == terms.group;
        let invitations = self.member.invitations.values().filter(|it| !it.is_revoked && is_of_group(&it.terms.group));

        let replaced = self.members().find(|member| member.is_called(&terms.node));
        let model = replaced.or_else(|| self.members().find(|member| is_of_group(&member.group)));
        let of_member = model.map(|member| self.permissions_of(member));
        let before = of_member.or_else(|| Some(invitations.max_by_key(|it| it.created)?.permissions(self)));

        before.unwrap_or_default().without(&terms.permissions())
    }

    /// Whether this is the default token of another host than `node`.
    pub(crate) fn is_token_of_other_host(&self, accessor: &str, node: &str) -> bool {
        let member = self.member_with_token(accessor).filter(|member| member.default_token == accessor);
        member.is_some_and(|member| !member.name.eq_ignore_ascii_case(node))
    }

    fn rights_of(&self, member: &Member) -> Option<TokenAuthorizer> {
        let token = self.acl_token(&member.default_token)?;
        let datacenter = &self.authority()?.datacenter;
        let resolved = resolve(self, token.secret_id.expose(), datacenter, GoTime::default(), &mut ReadSet::default());

        Some(resolved.ok()?.authorizer(DefaultPolicy::Deny))
    }

    /// What the catalog shows that this member uses, and that `after` would forbid. `departed` has the services that
    /// have left the catalog with their nodes.
    fn lost_in_use(&self, after: &State, member: &Member, departed: &BTreeMap<Folded, Vec<&str>>) -> BTreeSet<String> {
        let Some((before, after)) = self.rights_of(member).zip(after.rights_of(member)) else { return BTreeSet::new() };
        let is_lost = |resource| before.allows(Need::write(resource)) && !after.allows(Need::write(resource));
        // The leader registers the service of the servers.
        let needs_it = |service| service != SERVERS && is_lost(Resource::Service(service));

        let node = fold(&member.name);
        let services = self.catalog.instances_on(&node).map(|instance| &instance.service.service);
        let lost = services.filter(|name| needs_it(name));
        let mut lost: BTreeSet<_> = lost.map(|name| format!("{} runs the service {name:?}", member.name)).collect();

        let ran = departed.get(&node).filter(|_| self.catalog.node(&node).is_none()).into_iter().flatten();
        let ran = ran.filter(|name| needs_it(name));
        lost.extend(ran.map(|name| format!("{} is off and ran the service {name:?}", member.name)));

        let locks = self.session.locks_of_node(&member.name).filter(|key| is_lost(Resource::Key(key)));
        lost.extend(locks.map(|key| format!("{} holds the lock {:?}", member.name, key.to_string())));

        if self.session.of_node(&member.name).next().is_some() && is_lost(Resource::Session(&member.name)) {
            lost.insert(format!("{} has sessions", member.name));
        }
        lost
    }
}

impl PermissionChange {
    /// `node` is a member's name or node ID.
    pub fn new(state: &State, node: &str, group: &str, add: Permissions, remove: Permissions) -> Result<Self, Error> {
        state.require_authority()?;
        if node.is_empty() == group.is_empty() {
            return Err(Error::invalid("name either a node or a group"));
        }
        for named in [&add, &remove] {
            Terms { services: named.services.clone(), policies: named.policies.clone(), ..Terms::default() }.check()?;
        }
        if add.clone().without(&remove) != add {
            return Err(Error::invalid("a service or a policy cannot be both added and removed"));
        }

        let key = if group.is_empty() {
            let member = state.members().find(|member| member.is_called(node));
            member.ok_or_else(|| Error::not_found(format!("no member is {node:?}")))?.key.clone()
        } else {
            state.require_group(group)?;
            String::new()
        };

        let link = |name: String| Link { id: state.acl_policy_id(&name).unwrap_or_default(), name };
        let change = PermissionChange {
            key,
            group: group.to_owned(),
            add_services: add.services,
            remove_services: remove.services,
            add_policies: add.policies.into_iter().map(link).collect(),
            remove_policies: remove.policies.into_iter().map(link).collect(),
        };

        let is_invited = |link: &Link| change.invitations(state).any(|it| it.terms.policies.contains(&link.name));
        let removed = change.remove_policies.iter().filter(|link| !is_invited(link));
        match change.add_policies.iter().chain(removed).find(|link| link.id.is_empty()) {
            Some(unknown) => Err(Error::invalid(format!("there is no policy {:?}", unknown.name))),
            None => Ok(change),
        }
    }

    /// Describes the services, sessions and locks that would lose their permission. Other use of keys is not recorded anywhere.
    pub fn harm(&self, state: &State) -> Result<Vec<String>, Error> {
        if self.remove_services.is_empty() && self.remove_policies.is_empty() {
            return Ok(Vec::new());
        }

        let mut after = state.clone();
        self.apply(&mut after, &mut Apply::new(state.applied))?;

        let mut departed: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (service, last) in state.timelines.last_entries().filter(|(_, last)| last.cause == Cause::NodeLeft) {
            departed.entry(fold(&last.node)).or_default().push(service);
        }
        Ok(self.members(state).flat_map(|member| state.lost_in_use(&after, member, &departed)).collect())
    }

    fn members<'a>(&self, state: &'a State) -> impl Iterator<Item = &'a Member> {
        state.members().filter(|member| member.key == self.key || self.is_for_group(&member.group))
    }

    fn invitations<'a>(&self, state: &'a State) -> impl Iterator<Item = &'a Invitation> {
        let all = state.member.invitations.values().map(Arc::as_ref);
        all.filter(|invitation| !invitation.is_revoked && self.is_for_group(&invitation.terms.group))
    }

    fn is_for_group(&self, group: &str) -> bool {
        !group.is_empty() && group == self.group
    }

    pub(super) fn apply(&self, state: &mut State, apply: &mut Apply) -> Result<(), Error> {
        for mut invitation in self.invitations(state).cloned().collect::<Vec<_>>() {
            self.edit_invitation(&mut invitation)?;
            state.member.invitations.insert(invitation.id.clone(), Arc::new(invitation));
        }

        let mut tokens = Vec::new();
        for mut member in self.members(state).cloned().collect::<Vec<_>>() {
            self.edit_member(&mut member)?;
            tokens.extend(state.acl_token(&member.default_token).and_then(|token| self.edited_token(&token)));
            state.member.put(Arc::new(member));
        }
        if tokens.is_empty() {
            return Ok(());
        }

        // The agents have the tokens in their caches.
        next_generation(state)?;
        let batch = TokenBatchSet { tokens, allow_missing_links: true, ..TokenBatchSet::default() };
        change_tokens(state, apply, AclCommand::TokenSet(batch))
    }

    fn edit_invitation(&self, invitation: &mut Invitation) -> Result<(), Error> {
        let named = invitation.policy_ids.iter().zip(&invitation.terms.policies);
        let mut links: Vec<_> = named.map(|(id, name)| Link { id: id.clone(), name: name.clone() }).collect();

        // A new policy with the name of a deleted one takes its place.
        let mentioned = || self.add_policies.iter().chain(&self.remove_policies);
        links.retain(|link| !mentioned().any(|other| other.name == link.name && other.id != link.id));
        edit(&mut links, &self.add_policies, &self.remove_policies, |link| &link.id);
        edit(&mut invitation.terms.services, &self.add_services, &self.remove_services, |name| name);

        (invitation.policy_ids, invitation.terms.policies) = links.into_iter().map(|link| (link.id, link.name)).unzip();
        require_room(&invitation.terms.services, &invitation.policy_ids)
    }

    fn edit_member(&self, member: &mut Member) -> Result<(), Error> {
        let ids = |links: &[Link]| Vec::from_iter(links.iter().map(|link| link.id.clone()));

        edit(&mut member.services, &self.add_services, &self.remove_services, |name| name);
        edit(&mut member.policy_ids, &ids(&self.add_policies), &ids(&self.remove_policies), |id| id);
        require_room(&member.services, &member.policy_ids)
    }

    /// `None` if it stays as it is.
    fn edited_token(&self, old: &Token) -> Option<Token> {
        let identity = |name: &String| ServiceIdentity { service_name: name.clone(), datacenters: Vec::new() };
        let added: Vec<_> = self.add_services.iter().map(identity).collect();
        let removed: Vec<_> = self.remove_services.iter().map(identity).collect();

        let mut token = old.clone();
        edit(&mut token.service_identities, &added, &removed, |identity| &identity.service_name);
        edit(&mut token.policies, &self.add_policies, &self.remove_policies, |link| &link.id);
        if token == *old {
            return None;
        }

        token.set_hash();
        Some(token)
    }
}

fn edit<T: Clone>(list: &mut Vec<T>, added: &[T], removed: &[T], name: fn(&T) -> &String) {
    list.retain(|item| !removed.iter().any(|other| name(other) == name(item)));
    for item in added {
        if !list.iter().any(|other| name(other) == name(item)) {
            list.push(item.clone());
        }
    }
}

fn require_room(services: &[String], policy_ids: &[String]) -> Result<(), Error> {
    if services.len().max(policy_ids.len()) > LIST_MAX {
        return Err(Error::invalid(format!("a host may have at most {LIST_MAX} services and policies each")));
    }
    Ok(())
}
