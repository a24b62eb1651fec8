//! The cluster and the history that a member of the LAN pool belongs to. The tag of the history is `curule_side`.
//!
//! Servers announce both. Client agents repeat them, so that another cluster can tell them from its own, and `doctor`
//! knows which history serves. `merge` keeps the pools of two clusters apart, and `remote` picks the servers of another
//! datacenter.
//!
//! Invariants: an ID binds only while a live server announces it. The WAN pool joins clusters, so it has only sides.

pub(super) mod merge;
pub mod remote;
#[cfg(test)]
pub(super) mod tests;

use std::net::SocketAddr;

use wire::history_id;

use super::PROTOCOL_MAX;
use super::member::{Member, MemberStatus, TAGS_MAX, Tags, encode_tags};

const CLUSTER_TAG: &str = "curule_cluster";
const SIDE_TAG: &str = "curule_side";
const OUT: &str = "out";

/// What a member announces. Consul and older releases have the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Identity {
    pub cluster: Option<u64>,
    pub side: Side,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Side {
    #[default]
    Unknown,
    /// The server has met another history, and does not serve.
    Out,
    /// The voters of one history have the same number.
    Of(u64),
}

impl Side {
    /// Whether this is the other history, or has come from it by a move of its voters.
    #[must_use]
    fn continues(self, earlier: Side) -> bool {
        matches!((self, earlier), (Side::Of(new), Side::Of(old)) if history_id::continues(new, old))
    }
}

impl Identity {
    #[must_use]
    pub fn read(tags: &Tags) -> Identity {
        let number = |tag: &str| u64::from_str_radix(tags.get(tag)?, 16).ok();
        let is_out = tags.get(SIDE_TAG).is_some_and(|side| side == OUT);
        let side = if is_out { Side::Out } else { number(SIDE_TAG).map_or(Side::Unknown, Side::Of) };

        Identity { cluster: number(CLUSTER_TAG), side }
    }

    /// Replaces the identity in these tags. If it does not fit, they are left without one, and this returns `false`.
    #[must_use]
    pub fn write(self, tags: &mut Tags) -> bool {
        tags.remove(CLUSTER_TAG);
        tags.remove(SIDE_TAG);

        let side = match self.side {
            Side::Unknown => None,
            Side::Out => Some(OUT.to_owned()),
            Side::Of(side) => Some(format!("{side:016x}")),
        };
        let mut longer = tags.clone();
        longer.extend(self.cluster.map(|cluster| (CLUSTER_TAG.to_owned(), format!("{cluster:016x}"))));
        longer.extend(side.map(|side| (SIDE_TAG.to_owned(), side)));

        let fits = encode_tags(PROTOCOL_MAX, &longer).len() <= TAGS_MAX;
        if fits {
            *tags = longer;
        }
        fits
    }
}

fn is_live(member: &Member) -> bool {
    !matches!(member.status, MemberStatus::Left | MemberStatus::Failed)
}

/// A voter counts as moved if no server answers at its known address. `answers` tells that by name.
///
/// It moves back to an earlier ID only once all servers have failed. A mere suspicion may come from the gossip of
/// returned originals, which lack the later writes.
pub(super) fn has_moved<'m>(
    known: &Member,
    claimant: &Member,
    mut members: impl Iterator<Item = &'m Member>,
    answers: &dyn Fn(&str) -> bool,
) -> bool {
    if is_same_voter(known, claimant) {
        !members.any(|member| is_server(member) && answers(&member.name))
    } else {
        is_same_voter(claimant, known) && !members.any(is_live_server)
    }
}

/// Whether a voter takes its name from a server of another history, such as a copy that got it during a reboot.
///
/// The name goes to the one at an address that `retry_join` has just named, or else to the one of the own history. In
/// another datacenter, it goes to the one whose history has more live servers.
pub(super) fn outranks<'m>(
    claimant: &Member,
    holder: &Member,
    own: Side,
    seeds: &[SocketAddr],
    members: impl Iterator<Item = &'m Member> + Clone,
) -> bool {
    let side_of = |member: &Member| Identity::read(&member.tags).side;
    let others = members.filter(|member| is_live_server(member) && member.name != holder.name);
    let rank = |server: &Member| {
        let side = side_of(server);
        (seeds.contains(&server.address), side == own, others.clone().filter(|other| side_of(other) == side).count())
    };

    let [new, old] = [claimant, holder].map(side_of);
    if !is_server(claimant) || !is_server(holder) || !matches!(new, Side::Of(_)) || new == old {
        return false;
    }
    match old {
        // A server that was replaced has returned.
        _ if claimant.tag("id") != holder.tag("id") => new == own,
        Side::Out => true,
        // The holder has moved away from the claimant's address.
        Side::Of(_) if old.continues(new) => false,
        Side::Of(_) => rank(claimant) > rank(holder),
        Side::Unknown => false,
    }
}

/// Whether both have one node ID, and the later one votes in the history of the earlier one.
fn is_same_voter(earlier: &Member, later: &Member) -> bool {
    let [old, new] = [earlier, later].map(|member| Identity::read(&member.tags).side);
    new.continues(old) && earlier.tag("id") == later.tag("id")
}

fn is_server(member: &Member) -> bool {
    member.tag("role") == "consul"
}

fn is_live_server(member: &Member) -> bool {
    is_live(member) && is_server(member)
}
