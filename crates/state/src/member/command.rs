//! The changes of members, invitations and keys. Each is applied whole or not at all.

use std::sync::Arc;

use ::acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use super::{Addresses, Applicant, Authority, Invitation, Member, NewKeys, NewTokens, PermissionChange, Refusal};
use crate::acl::admit::FreshIds;
use crate::acl::{AclCommand, TokenBatchDelete, TokenBatchSet};
use crate::catalog::DeregisterRequest;
use crate::{Apply, Error, Level, Outcome, State, acl, catalog};

/// Invitations that have ended are kept up to this total, so that their hosts are told the true reason.
const INVITATIONS_MAX: usize = 4096;
/// How many expelled client agents are remembered. A forgotten key is refused too, because it is not listed.
const EXPELLED_MAX: usize = 1024;

/// Consul has no such commands. Each returns [`Outcome::Done`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberCommand {
    Invite(Box<Invitation>),
    Revoke(String),
    Join(Box<Join>),
    Renew(Renewal),
    /// Replaces the tokens that are missing.
    Reissue(Vec<NewTokens>),
    Expel(Box<Expulsion>),
    /// Removes the member with this key. It may join again.
    Forget(String),
    Rotate(Box<NewKeys>),
    /// The next step of the gossip key's rotation, if this is still the generation.
    Advance(u64),
    /// Like `Expel` for hosts that are trusted. The invitations stay.
    Retire(Box<Expulsion>),
    Permit(Box<PermissionChange>),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Join {
    /// The leader has checked its secret.
    pub invitation: String,
    pub host: Applicant,
    pub tokens: NewTokens,
    pub now: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Renewal {
    pub key: String,
    pub expires: i64,
    /// The generation that the member had when it asked.
    pub generation: u64,
    pub addresses: Addresses,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Expulsion {
    /// The hosts to expel. In a cluster that was set up by hand, they are not in the table of members.
    pub members: Vec<Member>,
    /// Also all members and invitations of this group.
    pub group: String,
    pub keys: Option<NewKeys>,
    pub now: i64,
}

impl Join {
    #[must_use]
    pub fn new(
        datacenter: &str,
        invitation: &Invitation,
        key: String,
        host: Applicant,
        ids: [FreshIds; 2],
        now: i64,
    ) -> Self {
        let tokens = NewTokens::new(datacenter, &invitation.member(key, host.clone()), ids, now);
        Join { invitation: invitation.id.clone(), host, tokens, now }
    }
}

impl MemberCommand {
    /// A member gets tokens and can become a server, so both permissions are needed.
    pub fn authorize(may: &dyn Authorizer) -> Result<(), Error> {
        may.require(Need::write(Resource::Operator))?;
        Ok(may.require(Need::write(Resource::Acl))?)
    }

    pub(crate) fn level(&self) -> Level {
        match self {
            MemberCommand::Retire(_) | MemberCommand::Permit(_) => Level::TIMELINE,
            MemberCommand::Invite(invitation) if !invitation.servers.is_empty() => Level::TIMELINE,
            MemberCommand::Expel(expulsion) if expulsion.members.iter().any(|it| it.is_retired) => Level::TIMELINE,
            _ => Level::MEMBERS,
        }
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        Error::failed(refusal.to_string())
    }
}

pub(crate) fn apply(state: &mut State, apply: &mut Apply, command: MemberCommand) -> Outcome {
    let before = state.clone();
    let result = match command {
        MemberCommand::Invite(invitation) => invite(state, *invitation),
        MemberCommand::Revoke(id) => revoke(state, &id),
        MemberCommand::Join(request) => join(state, apply, *request),
        MemberCommand::Renew(renewal) => renew(state, renewal),
        MemberCommand::Reissue(tokens) => reissue(state, apply, tokens),
        MemberCommand::Expel(expulsion) => expel(state, apply, *expulsion),
        MemberCommand::Forget(key) => remove(state, apply, &key).map(drop),
        MemberCommand::Rotate(keys) => rotate(state, *keys),
        MemberCommand::Advance(generation) => advance(state, generation),
        MemberCommand::Retire(expulsion) => retire(state, apply, *expulsion),
        MemberCommand::Permit(change) => change.apply(state, apply),
    };

    result.map_or_else(
        |error| {
            *state = before;
            Outcome::Failed(error)
        },
        |()| Outcome::Done,
    )
}

impl State {
    pub fn require_authority(&self) -> Result<&Authority, Error> {
        self.authority().ok_or_else(not_managed)
    }
}

fn not_managed() -> Error {
    Error::invalid("this cluster was set up by hand. Adopting it is not supported yet: only `cluster expel` works here")
}

/// The authority, for a change that all members must fetch.
pub(super) fn next_generation(state: &mut State) -> Result<&mut Authority, Error> {
    let authority = Arc::make_mut(state.member.authority.as_mut().ok_or_else(not_managed)?);
    authority.generation = authority.generation.wrapping_add(1);
    Ok(authority)
}

fn invite(state: &mut State, invitation: Invitation) -> Result<(), Error> {
    state.require_authority()?;
    let stored = &mut state.member.invitations;

    if stored.len() >= INVITATIONS_MAX {
        let ended = stored.values().filter(|other| !other.is_open(invitation.created));
        let oldest = ended.min_by_key(|other| other.created).map(|other| other.id.clone());
        let full = || Error::failed(format!("{INVITATIONS_MAX} invitations are open. Revoke some, or use a group"));
        stored.remove(&oldest.ok_or_else(full)?);
    }
    stored.insert(invitation.id.clone(), Arc::new(invitation));
    Ok(())
}

fn revoke(state: &mut State, id: &str) -> Result<(), Error> {
    let stored = state.member.invitations.get_mut(&id.to_ascii_lowercase());
    let stored = stored.ok_or_else(|| Error::not_found(format!("there is no invitation {id:?}")))?;

    let own = Arc::make_mut(stored);
    own.is_revoked = true;
    own.voided_at = None;
    Ok(())
}

fn join(state: &mut State, apply: &mut Apply, request: Join) -> Result<(), Error> {
    let key = &request.tokens.key;
    let mut invitation = state.member.invitations.get(&request.invitation).ok_or(Refusal::UnknownInvitation)?.clone();
    // The host has asked twice.
    if state.member(key).is_some_and(|member| !invitation.changes(member)) {
        return Ok(());
    }
    let replaced = state.admit(key, &request.host, &invitation, request.now)?;

    for old in replaced.into_iter().cloned().collect::<Vec<_>>() {
        if old.key == *key {
            // Its agent may run, and must fetch the new permissions.
            delete_tokens(state, apply, &old)?;
            next_generation(state)?;
        } else {
            let node_id = if old.is_called(&request.host.node_id) { String::new() } else { old.node_id.clone() };
            bar(state, apply, Member { node_id, ..old }, request.now)?;
        }
    }
    free_node_id(state, &request.host.node_id);
    list(state, apply, &invitation, request)?;

    Arc::make_mut(&mut invitation).used += 1;
    state.member.invitations.insert(invitation.id.clone(), invitation);
    Ok(())
}

/// Gossip and Raft know an expelled host by its node ID, and would remove the new one that has it.
fn free_node_id(state: &mut State, node_id: &str) {
    let holders = state.expelled_members().filter(|gone| gone.node_id.eq_ignore_ascii_case(node_id));

    for gone in holders.cloned().collect::<Vec<_>>() {
        state.member.expelled.insert(gone.key.clone(), Arc::new(Member { node_id: String::new(), ..gone }));
    }
}

/// Adds a member with its tokens.
pub(super) fn list(state: &mut State, apply: &mut Apply, invitation: &Invitation, join: Join) -> Result<(), Error> {
    let expires = join.now.saturating_add(state.require_authority()?.certificate_ttl);
    let member = Member { expires, ..invitation.member(join.tokens.key.clone(), join.host) };

    if member.is_server {
        next_generation(state)?;
    }
    store_with_tokens(state, apply, member, join.tokens)
}

/// Stores a member, with new tokens for those that it lacks.
fn store_with_tokens(state: &mut State, apply: &mut Apply, mut member: Member, new: NewTokens) -> Result<(), Error> {
    let mut tokens = Vec::new();
    for (accessor, token) in [(&mut member.agent_token, new.agent), (&mut member.default_token, new.default)] {
        if accessor.is_empty() || state.acl_token(accessor).is_none() {
            accessor.clone_from(&token.accessor_id);
            tokens.push(token);
        }
    }

    state.member.put(Arc::new(member));
    let batch = TokenBatchSet { tokens, allow_missing_links: true, ..TokenBatchSet::default() };
    change_tokens(state, apply, AclCommand::TokenSet(batch))
}

fn reissue(state: &mut State, apply: &mut Apply, all: Vec<NewTokens>) -> Result<(), Error> {
    for tokens in all {
        if let Some(member) = state.member(&tokens.key).cloned() {
            store_with_tokens(state, apply, member, tokens)?;
        }
    }
    next_generation(state).map(drop)
}

fn renew(state: &mut State, renewal: Renewal) -> Result<(), Error> {
    let stored = state.member(&renewal.key).ok_or_else(|| state.refusal_of(&renewal.key))?;
    let mut member = Member { expires: renewal.expires, generation: renewal.generation, ..stored.clone() };

    if member.is_server && member.addresses != renewal.addresses {
        member.addresses = renewal.addresses;
        next_generation(state)?;
    }
    state.member.put(Arc::new(member));
    Ok(())
}

fn expel(state: &mut State, apply: &mut Apply, expulsion: Expulsion) -> Result<(), Error> {
    let Expulsion { mut members, group, keys, now } = expulsion;
    let is_in_group = |name: &str| !group.is_empty() && name == group;
    members.extend(state.members().filter(|member| is_in_group(&member.group)).cloned());

    // A server's disk has the hashes of the invitations, and the key of the root that they pin.
    let has_server = members.iter().any(|member| member.is_server);
    for mut invitation in state.member.invitations.values().cloned().collect::<Vec<_>>() {
        let is_meant = is_in_group(&invitation.terms.group);
        if is_meant || has_server && !invitation.is_revoked {
            let own = Arc::make_mut(&mut invitation);
            own.is_revoked = true;
            own.voided_at = (!is_meant).then_some(now);
            state.member.invitations.insert(invitation.id.clone(), invitation);
        }
    }

    for member in members {
        bar(state, apply, Member { is_retired: false, ..member }, now)?;
    }
    keys.map_or(Ok(()), |keys| rotate(state, keys))
}

fn retire(state: &mut State, apply: &mut Apply, expulsion: Expulsion) -> Result<(), Error> {
    for member in expulsion.members {
        // An expulsion may have come first.
        if state.member(&member.key).is_some() {
            bar(state, apply, Member { is_retired: true, ..member }, expulsion.now)?;
        }
    }
    expulsion.keys.map_or(Ok(()), |keys| rotate(state, keys))
}

/// Removes a member, and remembers that it must not return.
pub(super) fn bar(state: &mut State, apply: &mut Apply, member: Member, now: i64) -> Result<(), Error> {
    apply.timeline_author = Some(crate::timeline::Author::of_expulsion(now));
    if !remove(state, apply, &member.key)? {
        deregister(state, apply, &member);
    }

    let Member { key, node_id, name, is_server, group, is_retired, .. } = member;
    let barred =
        Member { key, node_id, name, is_server, group, is_retired, expelled_at: Some(now), ..Member::default() };
    let expelled = &mut state.member.expelled;

    if expelled.len() >= EXPELLED_MAX {
        let oldest = expelled.values().filter(|gone| !gone.is_server).min_by_key(|gone| gone.expelled_at);
        if let Some(key) = oldest.map(|gone| gone.key.clone()) {
            expelled.remove(&key);
        }
    }
    expelled.insert(barred.key.clone(), Arc::new(barred));
    Ok(())
}

/// Removes a member with its tokens and its node. Returns whether it was listed.
fn remove(state: &mut State, apply: &mut Apply, key: &str) -> Result<bool, Error> {
    let Some(member) = state.member.take(key) else { return Ok(false) };

    delete_tokens(state, apply, &member)?;
    deregister(state, apply, &member);
    if member.is_server {
        next_generation(state)?;
    }
    Ok(true)
}

/// Another host may have the name by now.
pub(super) fn deregister(state: &mut State, apply: &mut Apply, member: &Member) {
    let node = state.node_by_name(&member.name);
    if node.is_some_and(|node| node.id.is_empty() || node.id.eq_ignore_ascii_case(&member.node_id)) {
        catalog::deregister(state, apply, &DeregisterRequest { node: member.name.clone(), ..Default::default() });
    }
}

fn rotate(state: &mut State, NewKeys { gossip, root }: NewKeys) -> Result<(), Error> {
    let authority = next_generation(state)?;
    authority.gossip.next = gossip;

    if let Some(root) = root {
        if root.follows != authority.root {
            return Err(Error::failed("another rotation came first. Try again"));
        }
        authority.set_root(root);
    }
    Ok(())
}

fn advance(state: &mut State, generation: u64) -> Result<(), Error> {
    if state.require_authority()?.generation == generation {
        next_generation(state)?.gossip.advance();
    }
    Ok(())
}

fn delete_tokens(state: &mut State, apply: &mut Apply, member: &Member) -> Result<(), Error> {
    let token_ids = member.accessors().map(String::clone).into();
    change_tokens(state, apply, AclCommand::TokenDelete(TokenBatchDelete { token_ids }))
}

pub(super) fn change_tokens(state: &mut State, apply: &mut Apply, command: AclCommand) -> Result<(), Error> {
    match acl::apply(state, apply, command) {
        Outcome::Failed(error) => Err(error),
        _ => Ok(()),
    }
}
