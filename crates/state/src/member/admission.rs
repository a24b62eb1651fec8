//! Whether a host may join. The leader asks this before it proposes, and `apply` asks again.

use std::fmt;

use serde::{Deserialize, Serialize};
use wire::time::GoTime;

use super::invitation::hash_of;
use super::{Addresses, Invitation, Member, key_id};
use crate::State;
use crate::prepared_query::check_uuid;
use crate::rules::Rule;

/// An agent sets this header on its errors once it knows that the cluster has expelled, retired or left out its host.
pub const EXCLUDED_HEADER: &str = "x-curule-excluded";

/// Far more than one gossip pool can hold.
const MEMBERS_MAX: usize = 50_000;
const NAME_BYTES_MAX: usize = 128;

/// What a host says about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Applicant {
    pub node_id: String,
    pub name: String,
    pub addresses: Addresses,
}

/// Why a host gets no certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    NotAMember,
    Expelled,
    /// Only for a server that has sent its history.
    ExpelledWithWrites,
    UnknownInvitation,
    Revoked,
    Used,
    Expired(i64),
    BadName,
    /// The invitation is for this name, or for names that begin so.
    OtherName(String),
    OtherPrefix(String),
    NameInUse(String),
    StillRunning(String),
    Full,
    /// It has the server's name. It is sent as an error, so that the host goes on to the servers of its own history.
    LeftOut(String),
}

impl Refusal {
    /// Whether the same request may succeed later, without an operator.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        matches!(self, Refusal::StillRunning(_))
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::NotAMember => f.write_str("the cluster does not list this host. It needs a new invitation"),
            Refusal::Expelled => {
                f.write_str("this host was expelled or retired. It needs an empty data directory and a new invitation")
            }
            Refusal::ExpelledWithWrites => f.write_str(
                "this host was expelled, and has writes that the cluster lacks. Stop it, and save them with \
                 `curule snapshot extract DATA_DIR discarded.snap`",
            ),
            Refusal::UnknownInvitation => f.write_str("the cluster does not know this invitation"),
            Refusal::Revoked => f.write_str("the invitation was revoked. Expelling its group or any server does that"),
            Refusal::Used => f.write_str("the invitation was used already"),
            Refusal::Expired(at) => {
                write!(f, "the invitation expired at {}, by the leader's clock", GoTime::from_unix(*at, 0))
            }
            Refusal::BadName => f.write_str(
                "a member's name has up to 128 letters, digits, dots, dashes and underscores, and its node ID is a UUID",
            ),
            Refusal::OtherName(name) => write!(f, "the invitation is for the node {name:?}"),
            Refusal::OtherPrefix(prefix) => write!(f, "the invitation is for nodes whose names begin with {prefix:?}"),
            Refusal::NameInUse(name) => write!(
                f,
                "the member {name:?} has this name or node ID. Choose another -node, or invite with -replace"
            ),
            Refusal::StillRunning(name) => write!(f, "the member {name:?} still runs. Stop it, and give gossip some seconds to notice"),
            Refusal::Full => write!(f, "the cluster has {MEMBERS_MAX} members already"),
            Refusal::LeftOut(name) => write!(
                f,
                "a recovery has left out the server {name:?}, and may have missed its expulsion. To let it back in, \
                 run `curule cluster join` there, with an invitation from `curule cluster invite -server -node={name} -replace`. \
                 If the survivors are gone, recover with a peers.json that lacks them"
            ),
        }
    }
}

/// A node's name becomes a part of ACL rules, so it has no quotes.
pub(super) fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

impl Applicant {
    pub fn check(&self) -> Result<(), Refusal> {
        if is_name(&self.name) && check_uuid(&self.node_id).is_ok() { Ok(()) } else { Err(Refusal::BadName) }
    }
}

impl State {
    /// The invitation with this ID, if the secret is its own.
    pub fn invitation(&self, id: &[u8], secret: &[u8]) -> Result<&Invitation, Refusal> {
        let found = self.member.invitations.get(&key_id(id)).filter(|stored| stored.hash == hash_of(secret));
        found.map(AsRef::as_ref).ok_or(Refusal::UnknownInvitation)
    }

    /// Why a key that is not listed gets no renewal.
    #[must_use]
    pub fn refusal_of(&self, key: &str) -> Refusal {
        if self.member.expelled.contains_key(key) { Refusal::Expelled } else { Refusal::NotAMember }
    }

    /// Returns the members that the host would replace.
    pub fn admit(
        &self,
        key: &str,
        host: &Applicant,
        invitation: &Invitation,
        now: i64,
    ) -> Result<Vec<&Member>, Refusal> {
        host.check()?;
        let has_barred_id = || self.expelled_members().any(|gone| gone.node_id.eq_ignore_ascii_case(&host.node_id));
        if self.member.expelled.contains_key(key) || !self.follows(Rule::ExpelledNodeIdsMayReturn) && has_barred_id() {
            return Err(Refusal::Expelled);
        }
        check_terms(invitation, &host.name, now)?;
        if self.member.members.len() >= MEMBERS_MAX {
            return Err(Refusal::Full);
        }

        let terms = &invitation.terms;
        let replaces = terms.replace || !terms.group.is_empty() && self.follows(Rule::GroupsReuseNames);
        let doubles: Vec<_> =
            self.members().filter(|other| other.is_called(&host.name) || other.is_called(&host.node_id)).collect();
        for other in &doubles {
            let is_meant = other.is_called(&terms.node) || !terms.group.is_empty() && other.group == terms.group;
            if !replaces || !is_meant {
                return Err(Refusal::NameInUse(other.name.clone()));
            }
            if other.key != key && self.is_running(other) {
                return Err(Refusal::StillRunning(other.name.clone()));
            }
        }
        Ok(doubles)
    }

    /// Like [`State::admit`], for the leader. It returns the members to forget before the join, which would bar their keys.
    /// A group's member whose name is reused may only be off, and can then return.
    pub fn namesakes(
        &self,
        key: &str,
        host: &Applicant,
        invitation: &Invitation,
        now: i64,
    ) -> Result<Vec<&Member>, Refusal> {
        // A forgotten host gossips before it joins again, which makes the last holder of its name seem to run.
        let has_the_node =
            self.node_by_name(&host.name).is_some_and(|node| node.id.eq_ignore_ascii_case(&host.node_id));
        let holder = self.members().find(|other| other.is_called(&host.name) && !other.is_called(&host.node_id));

        match (self.admit(key, host, invitation, now), holder) {
            (Ok(_), _) if invitation.terms.replace => Ok(Vec::new()),
            (Err(Refusal::StillRunning(_)), Some(holder)) if has_the_node && !invitation.terms.replace => {
                Ok(vec![holder])
            }
            (result, _) => result,
        }
    }
}

fn check_terms(invitation: &Invitation, name: &str, now: i64) -> Result<(), Refusal> {
    let terms = &invitation.terms;
    if invitation.is_used_up() {
        Err(Refusal::Used)
    } else if invitation.is_revoked {
        Err(Refusal::Revoked)
    } else if now >= invitation.expires() {
        Err(Refusal::Expired(invitation.expires()))
    } else if !terms.node.is_empty() && !terms.node.eq_ignore_ascii_case(name) {
        Err(Refusal::OtherName(terms.node.clone()))
    } else if !name.to_ascii_lowercase().starts_with(&terms.node_prefix.to_ascii_lowercase()) {
        Err(Refusal::OtherPrefix(terms.node_prefix.clone()))
    } else {
        Ok(())
    }
}
