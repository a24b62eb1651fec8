//! What a member gets from the leader, and whom it trusts with that.

use acl::Secret;
use ca::Certificate;
use serde::{Deserialize, Serialize};

use super::{Addresses, Authority, GossipKeys, Member, Permissions};
use crate::State;

/// A member stores this in its data directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Grant {
    pub cluster: String,
    pub datacenter: String,
    pub node_id: String,
    pub name: String,
    pub is_server: bool,
    /// The ID of the invitation that it has used.
    pub invitation: String,
    /// The policies which that invitation has named, and which no longer exist.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deleted_policies: Vec<String>,
    /// The leader forgets it after some time off. It then needs its invitation again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_forgotten: bool,
    /// What its default token allows. An older leader leaves it out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub permissions: Option<Permissions>,
    pub generation: u64,
    /// The member's certificate and, for a server, the roots. PEM.
    pub chain: String,
    /// When the certificate begins and ends.
    pub dates: [i64; 2],
    pub root: String,
    pub servers: Vec<KnownServer>,
    /// The keys of former servers.
    pub expelled: Vec<String>,
    pub gossip: GossipKeys,
    /// Empty from their deletion until the leader has replaced them.
    #[serde(with = "acl::secret::exposed")]
    pub agent_token: Secret,
    #[serde(with = "acl::secret::exposed")]
    pub default_token: Secret,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct KnownServer {
    pub key: String,
    pub node_id: String,
    pub addresses: Addresses,
}

/// What a host knows about the key at the other end of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    Server,
    Client,
    Expelled,
    /// It may be a newer server. It then needs a valid server's certificate from the root with this hash.
    Unknown {
        root: String,
    },
}

impl Grant {
    #[must_use]
    pub fn new(state: &State, authority: &Authority, member: &Member, certificate: &Certificate) -> Self {
        let secret = |accessor| state.acl_token(accessor).map(|token| token.secret_id.clone()).unwrap_or_default();
        let known = |server: &Member| KnownServer {
            key: server.key.clone(),
            node_id: server.node_id.clone(),
            addresses: server.addresses.clone(),
        };
        let invitation = state.member.invitations.get(&member.invitation);

        Grant {
            cluster: authority.cluster.clone(),
            datacenter: authority.datacenter.clone(),
            node_id: member.node_id.clone(),
            name: member.name.clone(),
            is_server: member.is_server,
            invitation: member.invitation.clone(),
            deleted_policies: invitation.map(|used| used.deleted_policies(state)).unwrap_or_default(),
            may_be_forgotten: member.forget_after > 0,
            permissions: Some(state.permissions_of(member)),
            generation: authority.generation,
            chain: authority.chain_of(member, certificate),
            dates: [certificate.not_before, certificate.not_after],
            root: authority.root.clone(),
            servers: state.members().filter(|other| other.is_server).map(known).collect(),
            expelled: state.expelled_members().filter(|gone| gone.is_server).map(|gone| gone.key.clone()).collect(),
            gossip: authority.gossip.clone(),
            agent_token: secret(&member.agent_token),
            default_token: secret(&member.default_token),
        }
    }

    /// A server passes its state. That may be newer than its grant, or older: empty, or from an old disk.
    #[must_use]
    pub fn standing(&self, key: &str, state: Option<&State>) -> Standing {
        let listed = state.and_then(|state| state.member(key));
        let newer = state.and_then(State::authority).filter(|authority| authority.generation >= self.generation);

        let is_server = match newer {
            Some(_) => listed.is_some_and(|member| member.is_server),
            None => self.servers.iter().any(|server| server.key == key),
        };
        let is_expelled = state.is_some_and(|state| state.member.expelled.contains_key(key))
            || self.expelled.iter().any(|gone| gone == key);

        if is_expelled {
            Standing::Expelled
        } else if is_server {
            Standing::Server
        } else if listed.is_some_and(|member| !member.is_server) {
            Standing::Client
        } else {
            Standing::Unknown { root: newer.map_or(&self.root, |authority| &authority.root).clone() }
        }
    }

    /// The other servers, by their addresses for gossip.
    pub fn gossip_addresses(&self) -> impl Iterator<Item = &String> {
        self.servers.iter().filter(|server| server.node_id != self.node_id).map(|server| &server.addresses.gossip)
    }
}
