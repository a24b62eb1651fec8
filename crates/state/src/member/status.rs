//! What an operator sees of the members and invitations. It has no secret.

use std::collections::BTreeMap;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};
use wire::time::GoTime;

use super::{Invitation, Member, Permissions, Terms};
use crate::State;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Status {
    /// False in a cluster that was set up by hand.
    pub managed: bool,
    pub root_created: Option<GoTime>,
    /// Whether an old gossip key is still accepted.
    pub rotating: bool,
    pub members: Vec<MemberStatus>,
    pub expelled: Vec<MemberStatus>,
    /// Those that can still be used.
    pub invitations: Vec<InvitationStatus>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MemberStatus {
    pub node: String,
    #[serde(rename = "ID")]
    pub id: String,
    pub server: bool,
    pub group: String,
    pub running: bool,
    /// The catalog has it as running, but the asked agent's gossip does not, as after a restore. That agent sets it.
    pub unconfirmed: bool,
    /// A recovery has left this server out, so it needs an invitation. Raft's configuration has that, not the state.
    pub left_out: bool,
    /// It is a server that Raft's configuration lacks, such as one with another history.
    pub outside_raft: bool,
    /// Whether it has confirmed the current keys.
    pub current: bool,
    /// It cannot store its keys, so it would start with older ones. The asked agent sets it, from gossip.
    pub unsaved: bool,
    /// The operator has set its default token, so its `permissions` have no effect. This comes from gossip too.
    pub own_default_token: bool,
    pub certificate_expires: Option<GoTime>,
    /// It runs, and three quarters of its certificate's lifetime have passed.
    pub renewal_overdue: bool,
    pub expelled_at: Option<GoTime>,
    /// It was removed with `cluster retire`.
    pub retired: bool,
    /// What its programs may do beyond lookups. `None` for an expelled host, and from an older leader.
    pub permissions: Option<Permissions>,
}

/// How a client reaches one server over HTTPS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct HttpsOffer {
    /// `IP:PORT`
    pub address: String,
    /// The cluster's root, as PEM.
    #[serde(rename = "CACertificate")]
    pub ca_certificate: String,
}

/// Why no host can join with an invitation that has not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    UsedUp,
    /// None of the servers that it names is left.
    NoServer,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct InvitationStatus {
    #[serde(rename = "ID")]
    pub id: String,
    pub terms: Terms,
    /// What its next host gets. The terms may name policies that were deleted. `None` from an older leader.
    pub permissions: Option<Permissions>,
    pub used: u64,
    pub expires: GoTime,
}

impl Invitation {
    #[must_use]
    pub fn status(&self, state: &State) -> InvitationStatus {
        let expires = GoTime::from_unix(self.expires(), 0);
        let permissions = Some(self.permissions(state));
        InvitationStatus { id: self.id.clone(), terms: self.terms.clone(), permissions, used: self.used, expires }
    }
}

impl State {
    /// Leaves out the nodes that `may` cannot read.
    #[must_use]
    pub fn member_status(&self, may: &dyn Authorizer, now: i64) -> Status {
        let shown = |members: &mut dyn Iterator<Item = &Member>| {
            let readable = members.filter(|member| may.allows(Need::read(Resource::Node(&member.name))));
            let mut shown: Vec<_> = readable.map(|member| self.status_of(member, now)).collect();
            shown.sort_by(|one, other| (!one.server, &one.node).cmp(&(!other.server, &other.node)));
            shown
        };
        let open = self.member.invitations.values().filter(|invitation| invitation.is_open(now));

        Status {
            managed: self.authority().is_some(),
            root_created: self.authority().map(|authority| GoTime::from_unix(authority.root_created, 0)),
            rotating: self.authority().is_some_and(|authority| authority.gossip.is_rotating()),
            members: shown(&mut self.members()),
            expelled: shown(&mut self.expelled_members()),
            invitations: open.map(|invitation| invitation.status(self)).collect(),
        }
    }

    #[must_use]
    pub fn status_of(&self, member: &Member, now: i64) -> MemberStatus {
        let authority = self.authority().filter(|_| member.expelled_at.is_none());
        let running = authority.is_some() && self.is_running(member);

        MemberStatus {
            node: member.name.clone(),
            id: member.node_id.clone(),
            server: member.is_server,
            group: member.group.clone(),
            running,
            unconfirmed: false,
            left_out: false,
            outside_raft: false,
            current: authority.is_some_and(|authority| authority.generation == member.generation),
            unsaved: false,
            own_default_token: false,
            certificate_expires: authority.map(|_| GoTime::from_unix(member.expires, 0)),
            renewal_overdue: running && authority.is_some_and(|it| now > member.expires - it.certificate_ttl / 4),
            expelled_at: member.expelled_at.map(|at| GoTime::from_unix(at, 0)),
            retired: member.is_retired,
            permissions: authority.map(|_| self.permissions_of(member)),
        }
    }

    /// The groups whose last invitation without a limit was voided, or has used nine tenths of its time. Each comes
    /// with that invitation's end.
    #[must_use]
    pub fn groups_ending(&self, now: i64) -> Vec<(String, i64)> {
        let end = |it: &Invitation| it.voided_at.map_or(it.expires(), |at| at.min(it.expires()));
        let is_needed = |it: &Invitation| it.terms.uses == 0 && (!it.is_revoked || it.voided_at.is_some());
        let is_ending = |it: &Invitation| it.is_revoked || now > it.expires() - (it.expires() - it.created) / 10;

        let mut needed: Vec<_> = self.member.invitations.values().filter(|it| is_needed(it)).collect();
        needed.sort_by_key(|it| end(it));
        let mut last: BTreeMap<_, _> = needed.into_iter().map(|it| (&it.terms.group, it)).collect();

        last.retain(|group, it| !group.is_empty() && is_ending(it));
        last.into_iter().map(|(group, it)| (group.clone(), end(it))).collect()
    }

    /// For each group whose current invitations for several hosts all have an obstacle, the newest of them.
    #[must_use]
    pub fn groups_stalled(&self, now: i64) -> Vec<(&Invitation, Obstacle)> {
        let servers: Vec<_> = self.members().filter(|it| it.is_server).map(|server| &server.addresses.rpc).collect();
        let obstacle = |it: &Invitation| {
            let has_no_server = !it.servers.is_empty() && !it.servers.iter().any(|named| servers.contains(&named));
            it.is_used_up().then_some(Obstacle::UsedUp).or(has_no_server.then_some(Obstacle::NoServer))
        };

        let mut groups: BTreeMap<_, Vec<&Invitation>> = BTreeMap::new();
        for it in self.member.invitations.values() {
            if !it.terms.group.is_empty() && it.terms.uses != 1 && !it.is_revoked && now < it.expires() {
                groups.entry(&it.terms.group).or_default().push(it);
            }
        }

        let stalled = groups.into_values().filter(|all| all.iter().all(|it| obstacle(it).is_some()));
        let newest = stalled.filter_map(|all| all.into_iter().max_by_key(|it| it.created));
        newest.filter_map(|it| Some((it, obstacle(it)?))).collect()
    }
}
