//! The hosts that belong to a managed cluster, their invitations, and the keys that they share.
//!
//! Invariants:
//! - A host is known by its key. A listed key is admitted whatever its certificate says, and an expelled one never.
//! - One log entry spends an invitation, lists the host and creates its tokens.
//! - A restore keeps the current members, keys and invitations.
//!
//! Not here: making keys, and the calls of agents (`cluster::features::member`, `agent::trust::member`).

mod admission;
mod authority;
mod command;
mod duty;
mod founding;
mod grant;
mod invitation;
mod owner;
mod permissions;
mod status;
#[cfg(test)]
mod tests;
mod ticket;
mod tokens;

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

pub use self::admission::{Applicant, EXCLUDED_HEADER, Refusal};
pub use self::authority::{
    Authority, GossipKeys, NewKeys, NewRoot, SERVER_NAME, is_due, key_digest, key_id, self_signed,
};
pub(crate) use self::command::apply;
pub use self::command::{Expulsion, Join, MemberCommand, Renewal};
pub use self::duty::{Duties, Duty};
pub use self::founding::{Founding, found};
pub use self::grant::{Grant, KnownServer, Standing};
pub use self::invitation::{Invitation, Terms};
pub use self::owner::{CLI_USER_AGENT, OWNER_FILE, OWNER_HEADER, OwnerPass};
pub use self::permissions::{PermissionChange, Permissions};
pub use self::status::{HttpsOffer, InvitationStatus, MemberStatus, Obstacle, Status};
pub use self::ticket::{Ticket, TicketError};
pub use self::tokens::NewTokens;
use crate::acl::{AclCommand, Token, TokenBatchDelete};
use crate::catalog::SERF_HEALTH;
use crate::rules::Rule;
use crate::{Apply, Error, State, acl, health};

/// A host of the cluster, or one that was expelled. Times are Unix seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Member {
    /// The hash of its public key. In a cluster that is not managed, its node ID.
    pub key: String,
    pub node_id: String,
    pub name: String,
    pub is_server: bool,
    pub group: String,
    /// A server's addresses for RPC and for gossip.
    pub addresses: Addresses,
    /// The ID of the invitation that it has used, and what that gave its programs.
    pub invitation: String,
    pub services: Vec<String>,
    pub policy_ids: Vec<String>,
    /// The accessors of its tokens.
    pub agent_token: String,
    pub default_token: String,
    /// It is forgotten after it was off for this many seconds; zero for never.
    pub forget_after: i64,
    /// When its certificate ends.
    pub expires: i64,
    /// The last [`Authority::generation`] that it has confirmed.
    pub generation: u64,
    pub expelled_at: Option<i64>,
    /// It was removed as a trusted host, so the root and the invitations have stayed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_retired: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Addresses {
    pub rpc: String,
    pub gossip: String,
}

/// A snapshot record. `replica` writes it as a field of a row of the index table, which Consul ignores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberRecord {
    Authority(Arc<Authority>),
    Member(Arc<Member>),
    Invitation(Arc<Invitation>),
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    authority: Option<Arc<Authority>>,
    /// Both by key.
    members: OrdMap<String, Arc<Member>>,
    expelled: OrdMap<String, Arc<Member>>,
    invitations: OrdMap<String, Arc<Invitation>>,
    /// The keys of `members`, by the accessors of their tokens.
    by_token: OrdMap<String, String>,
}

impl Table {
    pub(crate) fn is_empty(&self) -> bool {
        self.records().next().is_none()
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = MemberRecord> + '_ {
        let authority = self.authority.clone().map(MemberRecord::Authority);
        let members = self.members.values().chain(self.expelled.values()).cloned().map(MemberRecord::Member);
        let invitations = self.invitations.values().cloned().map(MemberRecord::Invitation);
        authority.into_iter().chain(members).chain(invitations)
    }

    pub(crate) fn restore(&mut self, record: MemberRecord) {
        match record {
            MemberRecord::Authority(authority) => self.authority = Some(authority),
            MemberRecord::Member(member) if member.expelled_at.is_some() => {
                self.expelled.insert(member.key.clone(), member);
            }
            MemberRecord::Member(member) => self.put(member),
            MemberRecord::Invitation(invitation) => {
                self.invitations.insert(invitation.id.clone(), invitation);
            }
        }
    }

    fn put(&mut self, member: Arc<Member>) {
        self.take(&member.key);
        for accessor in member.accessors() {
            self.by_token.insert(accessor.clone(), member.key.clone());
        }
        self.members.insert(member.key.clone(), member);
    }

    fn take(&mut self, key: &str) -> Option<Arc<Member>> {
        let member = self.members.remove(key)?;
        for accessor in member.accessors() {
            self.by_token.remove(accessor);
        }
        Some(member)
    }

    fn tokens(&self) -> impl Iterator<Item = &String> {
        self.members.values().flat_map(|member| member.accessors())
    }
}

impl State {
    /// `None` unless `cluster init` has made this cluster.
    #[must_use]
    pub fn authority(&self) -> Option<&Authority> {
        self.member.authority.as_deref()
    }

    /// The member with this key, unless it was expelled.
    #[must_use]
    pub fn member(&self, key: &str) -> Option<&Member> {
        self.member.members.get(key).map(Arc::as_ref)
    }

    /// The member whose agent token or default token has this accessor.
    #[must_use]
    pub fn member_with_token(&self, accessor: &str) -> Option<&Member> {
        self.member(self.member.by_token.get(accessor)?)
    }

    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.member.members.values().map(Arc::as_ref)
    }

    pub fn expelled_members(&self) -> impl Iterator<Item = &Member> {
        self.member.expelled.values().map(Arc::as_ref)
    }

    /// Fails unless a member or an invitation has this group.
    pub fn require_group(&self, group: &str) -> Result<(), Error> {
        self.require_authority()?;
        let invited = self.member.invitations.values().map(|invitation| &invitation.terms.group);
        let is_known = self.members().map(|member| &member.group).chain(invited).any(|known| known == group);

        if is_known { Ok(()) } else { Err(Error::not_found(format!("there is no group {group:?}"))) }
    }

    /// Whether a group has neither a member nor an invitation that could still be revoked.
    #[must_use]
    pub fn has_group_ended(&self, group: &str) -> bool {
        let mut invitations = self.member.invitations.values().filter(|invitation| invitation.terms.group == group);
        invitations.all(|invitation| invitation.is_revoked && invitation.voided_at.is_none())
            && self.members().all(|member| member.group != group)
    }

    /// Whether gossip sees this member, as far as the catalog knows.
    #[must_use]
    pub fn is_running(&self, member: &Member) -> bool {
        self.check_on(&member.name, SERF_HEALTH).is_some_and(|check| check.status != health::CRITICAL)
    }

    /// Replaces an archive's members and their tokens with those of the running cluster. Otherwise a restore would lock
    /// out hosts, and let expelled ones back in.
    pub fn keep_members_of(&mut self, current: &State) {
        if current.member.is_empty() && self.member.is_empty() {
            return;
        }

        // A cluster that is not managed takes the archive's tokens like any others.
        if current.authority().is_some() {
            let token_ids = self.member.tokens().chain(current.member.tokens()).cloned().collect();
            let delete = AclCommand::TokenDelete(TokenBatchDelete { token_ids });
            acl::apply(self, &mut Apply::new(self.applied), delete);

            for token in current.member.tokens().filter_map(|accessor| current.acl_token(accessor)) {
                acl::restore_token(self, Token { modify_index: self.applied, ..Arc::unwrap_or_clone(token) });
            }
        }
        if self.follows(Rule::RestoreDropsFormerMembers) {
            self.drop_former_members(current);
        }
        self.member = current.member.clone();
    }

    /// No agent would remove their services, so lookups would return them until the leader has given the nodes up.
    fn drop_former_members(&mut self, current: &State) {
        let listed: BTreeSet<_> = current.members().map(|member| &member.node_id).collect();
        let archived = self.members().filter(|_| current.authority().is_some());
        let known = archived.chain(current.expelled_members());
        let former = known.filter(|member| !member.node_id.is_empty() && !listed.contains(&member.node_id));

        for member in former.cloned().collect::<Vec<_>>() {
            command::deregister(self, &mut Apply::new(self.applied), &member);
        }
    }
}

impl Member {
    /// Whether an operator may mean this member.
    #[must_use]
    pub fn is_called(&self, name_or_id: &str) -> bool {
        !name_or_id.is_empty() && [&self.name, &self.node_id].iter().any(|own| own.eq_ignore_ascii_case(name_or_id))
    }
}
