//! Keeps the servers of copied histories out of a client agent's member list.
//!
//! Without this, a copy would get the name of its original 30 s after that has stopped.
//!
//! Invariants: no ban holds against a history that this agent has used, that the operator has named, or that has taken
//! over the address of one of this agent's servers.
//!
//! Not here: telling a copy from a recovery (`cluster::route::servers`).

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;

use super::{Identity, Side, is_server};
use crate::serf::member::Member;

/// The oldest is forgotten.
const TRUSTED_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Bans {
    banned: BTreeSet<u64>,
    trusted: VecDeque<u64>,
    refused: BTreeSet<u64>,
}

impl Bans {
    /// Returns the histories that were refused since the last call.
    pub(crate) fn replace(&mut self, histories: BTreeSet<u64>) -> BTreeSet<u64> {
        self.banned = histories;
        std::mem::take(&mut self.refused)
    }

    /// `seeds` are the addresses that `retry_join` or `join` has just named.
    pub(crate) fn refuses<'m>(
        &mut self,
        peer: &Member,
        own: Side,
        seeds: &[SocketAddr],
        mut members: impl Iterator<Item = &'m Member>,
    ) -> bool {
        let side_of =
            |member: &Member| if is_server(member) { Identity::read(&member.tags).side } else { Side::Unknown };
        let side @ Side::Of(history) = side_of(peer) else { return false };
        if self.trusted.contains(&history) {
            return false;
        }

        let is_banned = self.banned.contains(&history);
        let is_successor = is_banned && members.any(|known| known.address == peer.address && side_of(known) == own);
        if side == own || is_successor || seeds.contains(&peer.address) {
            self.trusted.push_front(history);
            self.trusted.truncate(TRUSTED_MAX);
            return false;
        }

        self.refused.extend(is_banned.then_some(history));
        is_banned
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{member, pool};
    use super::{Bans, Side};

    #[test]
    fn a_ban_holds_unless_the_history_was_used_or_named_or_has_an_own_address() {
        let members = pool("A:1:5 B:1:5");
        for (first, own, seed, holds) in
            [("X:1:6", 5, "A", true), ("X:1:6", 6, "A", false), ("X:1:6", 5, "X", false), ("B:1:6", 5, "A", false)]
        {
            let mut bans = Bans::default();
            bans.replace([6].into());
            bans.refuses(&member(first), Side::Of(own), &[member(seed).address], members.iter());

            let refused =
                ["Y:1:6", "Y:1:7", "y:1:6"].map(|it| bans.refuses(&member(it), Side::Of(5), &[], members.iter()));
            assert_eq!(refused, [holds, false, false], "{first} {own} {seed}");
            assert_eq!(bans.replace([].into()).contains(&6), holds);
        }
    }
}
