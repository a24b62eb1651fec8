//! Agents that are refused because a member at another address has their name. Each has moved, or runs on a copied disk.
//!
//! A name is usually free only some time after its member has died. The layer above may let it move sooner.
//!
//! Invariants: a claimant that has run beside a healthy member is a copy. It gets the name sooner only if the layer
//! above knows that the member is the copy.

use std::collections::BTreeMap;
use std::time::Duration;

use super::message::Dead;
use super::roster::Entry;
use super::{Memberlist, Turn};
use crate::delegate::{Delegate, Node, NodeState};
use crate::io::Now;

/// A member that has stopped is suspected within this time.
const SUSPECTED_WITHIN: Duration = Duration::from_secs(15);
/// A member hears of a claimant only from those that have accepted it.
const MEMORY: Duration = Duration::from_mins(3);
const CLAIMS_MAX: usize = 256;

/// By name.
#[derive(Debug, Default)]
pub(super) struct Claims(BTreeMap<String, Claim>);

#[derive(Debug)]
struct Claim {
    told: Entry,
    first_heard: Now,
}

impl Claims {
    pub(super) fn note(&mut self, told: Entry) {
        let known = self.0.get(&told.node.name);
        if known.is_none() && self.0.len() >= CLAIMS_MAX {
            return;
        }

        let same = known.filter(|known| known.told.node.address == told.node.address);
        let first_heard = same.map_or(told.changed, |same| same.first_heard);
        self.0.insert(told.node.name.clone(), Claim { told, first_heard });
    }
}

impl Memberlist {
    /// The agents that were lately refused for their name.
    pub fn claimants(&self) -> impl Iterator<Item = &Node> {
        self.claims.0.values().map(|claim| &claim.told.node)
    }

    /// Whether this agent is such a claimant itself.
    #[must_use]
    pub fn is_name_taken(&self) -> bool {
        self.is_name_taken
    }

    /// Forgets old claims, and gives those claimants their names that the layer above takes for moved.
    pub(super) fn settle_claims<D: Delegate>(&mut self, turn: &mut Turn<'_, D>) {
        let roster = &self.roster;
        self.claims.0.retain(|name, Claim { told, .. }| {
            turn.now < told.changed + MEMORY && roster.get(name).is_none_or(|it| it.node.address != told.node.address)
        });

        let answers = |name: &str| roster.get(name).is_some_and(|member| member.node.state == NodeState::Alive);
        let has_moved = |name: &String, claim: &mut Claim| {
            let is_recent = roster.get(name).is_some_and(|known| known.changed <= claim.first_heard + SUSPECTED_WITHIN);
            let is_running = turn.now < claim.told.changed + SUSPECTED_WITHIN;

            is_recent && !answers(name) && turn.delegate.may_move_early(&claim.told.node, &answers)
                || is_running && turn.delegate.outranks_holder(&claim.told.node)
        };
        let moved: Vec<_> = self.claims.0.extract_if(.., has_moved).collect();

        for (name, Claim { told, .. }) in moved {
            let incarnation = self.incarnation(&name).unwrap_or_default();
            self.take_dead(turn, Dead { incarnation, node: name, from: self.config.name.clone() }, None);
            self.replace(turn, Entry { changed: turn.now, ..told });
        }
    }
}
