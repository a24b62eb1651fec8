//! Which servers a client agent uses if its pool has servers of two histories.
//!
//! Invariants: an agent stays with its side while a live server announces it, with or without a leader.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::{Identity, Side, is_live_server};
use crate::serf::member::Member;

/// The cluster and the side that a client agent has last followed. It saves them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allegiance {
    pub cluster: Option<u64>,
    pub side: Option<u64>,
}

#[derive(Debug)]
pub struct Choice<'m> {
    pub allegiance: Allegiance,
    /// The servers to use.
    pub servers: Vec<&'m Member>,
    /// How many sides the live servers announce.
    pub sides: usize,
}

impl Allegiance {
    /// Whether a member has this side, even a failed one.
    #[must_use]
    pub fn is_announced_by(self, members: &[Member]) -> bool {
        members.iter().any(|member| Some(Identity::read(&member.tags).side) == self.side.map(Side::Of))
    }

    /// A side gets another number when its sole voter gets a second one. So if no live server announces it any more,
    /// this takes the side of a server that the agent has `used`, by its gossip address.
    #[must_use]
    pub fn renumbered(self, used: &[SocketAddr], members: &[Member]) -> Self {
        let live = || members.iter().filter(|member| is_live_server(member));
        let side_of = |server: &Member| match Identity::read(&server.tags) {
            Identity { cluster, side: Side::Of(side) } if cluster == self.cluster => Some(side),
            _ => None,
        };

        if live().any(|server| Some(Identity::read(&server.tags).side) == self.side.map(Side::Of)) {
            return self;
        }
        let successor = live().filter(|server| used.contains(&server.address)).find_map(side_of);
        Allegiance { side: successor.or(self.side), ..self }
    }

    /// Like [`Allegiance::choose`], but returns to the saved side if a live server announces it.
    #[must_use]
    pub fn choose_preferring(self, saved: Allegiance, members: &[Member]) -> Choice<'_> {
        let choice = saved.choose(members);
        if choice.sides > 0 && choice.allegiance.side == saved.side { choice } else { self.choose(members) }
    }

    /// While no server announces anything, the allegiance stays as it is.
    #[must_use]
    pub fn choose(self, members: &[Member]) -> Choice<'_> {
        let live = members.iter().filter(|member| is_live_server(member));
        let mut servers: Vec<_> = live.map(|server| (server, Identity::read(&server.tags))).collect();
        servers.retain(|(_, identity)| identity.side != Side::Out);

        let mut sides: BTreeMap<u64, (usize, Option<u64>)> = BTreeMap::new();
        for (_, identity) in &servers {
            if let Side::Of(side) = identity.side {
                let (count, cluster) = sides.entry(side).or_default();
                *count += 1;
                *cluster = cluster.or(identity.cluster);
            }
        }

        // A side without an ID has no client's write. The last key makes all agents break a tie in the same way.
        let best = sides.iter().max_by_key(|&(&side, &(count, cluster))| {
            let is_own_cluster = cluster.is_some() && cluster == self.cluster;
            (Some(side) == self.side, is_own_cluster, count, cluster.is_some(), side)
        });

        let mut allegiance = self;
        if let Some((&side, &(_, cluster))) = best {
            let is_foreign = |other: &Identity| cluster.zip(other.cluster).is_some_and(|(ours, theirs)| ours != theirs);
            servers.retain(|(_, other)| other.side == Side::Of(side) || sides.len() == 1 && !is_foreign(other));
            allegiance.side = Some(side);
        }

        let clusters = servers.iter().filter_map(|(_, identity)| identity.cluster);
        allegiance.cluster = clusters.max_by_key(|&id| (Some(id) == self.cluster, id)).or(self.cluster);

        Choice { allegiance, servers: servers.into_iter().map(|(server, _)| server).collect(), sides: sides.len() }
    }
}
