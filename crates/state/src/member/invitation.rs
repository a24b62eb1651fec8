//! An invitation as the servers store it. They keep only the hash of its secret.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use wire::duration::GoDuration;

use super::admission::is_name;
use super::{Addresses, Applicant, Member, key_id};
use crate::acl::admit::is_identity_name;
use crate::{Error, State};

/// How many services, policies and addresses an invitation may name.
pub(super) const LIST_MAX: usize = 32;
const ADDRESS_BYTES_MAX: usize = 1024;
const SECOND: i64 = 1_000_000_000;

/// What the operator asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Terms {
    pub server: bool,
    /// The host's name, or how it begins. Empty for any.
    pub node: String,
    pub node_prefix: String,
    pub group: String,
    /// What the host's applications may do, beyond lookups.
    pub services: Vec<String>,
    pub policies: Vec<String>,
    /// Zero for no limit.
    pub uses: u64,
    #[serde(rename = "TTL")]
    pub ttl: GoDuration,
    pub forget_after: GoDuration,
    /// The host may take the name of a member that is off.
    pub replace: bool,
    /// Where the host finds a server, in the forms of `retry_join`. Empty for the servers' current addresses.
    pub addresses: Vec<String>,
}

impl Default for Terms {
    fn default() -> Self {
        Terms {
            server: false,
            node: String::new(),
            node_prefix: String::new(),
            group: String::new(),
            services: Vec::new(),
            policies: Vec::new(),
            uses: 1,
            ttl: GoDuration(3600 * SECOND),
            forget_after: GoDuration(0),
            replace: false,
            addresses: Vec::new(),
        }
    }
}

impl Terms {
    pub(super) fn check(&self) -> Result<(), Error> {
        let is_for_many = self.uses != 1 || !self.group.is_empty();
        let names = [&self.node, &self.node_prefix, &self.group];
        let lists = [&self.services, &self.policies, &self.addresses];

        let rules = [
            (self.server && is_for_many, "an invitation for a server has one use, and no group"),
            (!self.node.is_empty() && is_for_many, "an invitation for one node has one use, and no group"),
            (!self.node.is_empty() && !self.node_prefix.is_empty(), "use either a node or a node prefix"),
            (self.replace && self.node.is_empty() && self.group.is_empty(), "replacing needs a node or a group"),
            (self.ttl.0 < SECOND, "the TTL must be at least 1s"),
            (self.forget_after.0 != 0 && self.group.is_empty(), "only the members of a group can be forgotten"),
            (
                self.forget_after.0 != 0 && self.forget_after.0 < SECOND,
                "members are forgotten after 1s at the earliest",
            ),
            (
                names.iter().any(|name| !name.is_empty() && !is_name(name)),
                "names of nodes and groups have up to 128 letters, digits, dots, dashes and underscores",
            ),
            (
                !self.services.iter().all(|name| is_identity_name(name)),
                "a service's name may have only small letters, digits, dashes and underscores. For others, use a policy",
            ),
            (lists.iter().any(|list| list.len() > LIST_MAX), "at most 32 services, policies and addresses each"),
            (self.services.iter().any(|name| name == "consul"), "the service consul belongs to the servers"),
            (
                !self.addresses.iter().all(|address| is_address(address)),
                "an address is HOST, HOST:PORT or provider=..., with at most 1024 bytes",
            ),
        ];
        rules.into_iter().find(|(is_broken, _)| *is_broken).map_or(Ok(()), |(_, text)| Err(Error::invalid(text)))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Invitation {
    pub id: String,
    pub hash: String,
    /// Without the addresses, which may hold a cloud's credentials.
    pub terms: Terms,
    /// The IDs of [`Terms::policies`]. A later policy with the same name does not count.
    pub policy_ids: Vec<String>,
    /// Unix seconds, by the leader's clock.
    pub created: i64,
    pub used: u64,
    pub is_revoked: bool,
    /// When the expulsion of a server has revoked it. Its group then still needs one.
    pub voided_at: Option<i64>,
    /// The servers' addresses that a group's invitation names. Empty if the operator has chosen the addresses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<String>,
}

impl Invitation {
    pub fn new(state: &State, terms: Terms, id: &[u8], secret: &[u8], now: i64) -> Result<Self, Error> {
        terms.check()?;
        let policy_id = |name: &String| {
            state.acl_policy_id(name).ok_or_else(|| Error::invalid(format!("there is no policy {name:?}")))
        };
        let policy_ids = terms.policies.iter().map(policy_id).collect::<Result<_, _>>()?;

        if !terms.replace && !terms.node.is_empty() && state.members().any(|member| member.is_called(&terms.node)) {
            return Err(Error::invalid(format!(
                "there is a member {:?} already. To replace it, add -replace",
                terms.node
            )));
        }
        // The cluster would lose a voter unnoticed.
        if terms.replace && !terms.server && state.members().any(|own| own.is_server && own.is_called(&terms.node)) {
            return Err(Error::invalid(format!(
                "there is a member {:?} that is a server, so add -server. To make it a client agent, expel it first",
                terms.node
            )));
        }

        Ok(Invitation {
            id: key_id(id),
            hash: hash_of(secret),
            terms: Terms { addresses: Vec::new(), ..terms },
            policy_ids,
            created: now,
            used: 0,
            is_revoked: false,
            voided_at: None,
            servers: Vec::new(),
        })
    }

    /// The member that a host becomes, without tokens and certificate.
    pub(super) fn member(&self, key: String, host: Applicant) -> Member {
        let terms = &self.terms;
        Member {
            key,
            node_id: host.node_id.to_ascii_lowercase(),
            name: host.name,
            is_server: terms.server,
            group: terms.group.clone(),
            addresses: if terms.server { host.addresses } else { Addresses::default() },
            invitation: self.id.clone(),
            services: terms.services.clone(),
            policy_ids: self.policy_ids.clone(),
            forget_after: terms.forget_after.0 / SECOND,
            ..Member::default()
        }
    }

    /// Whether it was made to give this member other permissions.
    #[must_use]
    pub fn changes(&self, member: &Member) -> bool {
        let Terms { replace, node, server, .. } = &self.terms;
        *replace && member.is_called(node) && member.is_server == *server && member.invitation != self.id
    }

    /// The names of its policies that no longer exist. Hosts still join, so that autoscaling goes on.
    #[must_use]
    pub fn deleted_policies(&self, state: &State) -> Vec<String> {
        let named = self.terms.policies.iter().zip(&self.policy_ids);
        named.filter(|(_, id)| state.acl_policy(id).is_none()).map(|(name, _)| name.clone()).collect()
    }

    #[must_use]
    pub fn expires(&self) -> i64 {
        self.created.saturating_add(self.terms.ttl.0 / SECOND)
    }

    pub(super) fn is_used_up(&self) -> bool {
        self.terms.uses != 0 && self.used >= self.terms.uses
    }

    pub(super) fn is_open(&self, now: i64) -> bool {
        !self.is_revoked && !self.is_used_up() && now < self.expires()
    }
}

fn is_address(text: &str) -> bool {
    // An IPv6 address has several colons.
    let port = text.split_once(':').map(|(_, port)| port).filter(|port| !port.contains(':') && !text.contains('='));
    (1..=ADDRESS_BYTES_MAX).contains(&text.len()) && port.is_none_or(|port| port.parse::<u16>().is_ok())
}

pub(super) fn hash_of(secret: &[u8]) -> String {
    key_id(&Sha256::digest(secret))
}
