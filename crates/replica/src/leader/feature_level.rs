//! Raises the feature level once every server in raft's configuration accepts it.
//!
//! Invariants: only a recent response counts, so a silent server holds the level back. Gossip is not enough, since it
//! may still describe the process that ran before a downgrade.

use std::collections::BTreeMap;

use state::{Command, Level};

use super::TaskContext;
use crate::{Moment, number_of};

/// The highest level that a follower accepts, by its last response.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Offer {
    /// `None` from the releases of levels 1 and 2.
    pub level: Option<Level>,
    pub expires: Moment,
}

/// The offers by raft id.
#[derive(Debug, Default)]
pub(super) struct Offers(BTreeMap<u64, Offer>);

impl Offers {
    /// Returns whether the offer says something new.
    pub(super) fn note(&mut self, server: u64, offer: Offer, now: Moment) -> bool {
        self.0.retain(|_, offer| offer.expires >= now);
        self.0.insert(server, offer).is_none_or(|earlier| earlier.level != offer.level)
    }

    /// The highest level that a server accepts; `None` if it is silent.
    pub(super) fn accepted_by(&self, server: u64, look: &TaskContext<'_>) -> Option<Level> {
        if server == look.leader {
            return Some(look.settings.max_level);
        }
        let offer = self.0.get(&server).filter(|offer| offer.expires >= look.now)?;
        Some(offer.level.unwrap_or_else(|| {
            let member = look.members.iter().find(|member| member.server.is_some() && number_of(&member.id) == server);
            let gossiped = member.and_then(|member| member.server.as_ref()).map(|server| server.level);
            // A higher level is outdated: that version would have made an offer.
            gossiped.filter(|level| *level <= Level::MESH).unwrap_or(Level::FIRST)
        }))
    }

    /// The command that raises the level, if all servers accept a higher one.
    pub(super) fn raise(&self, look: &TaskContext<'_>) -> Option<Command> {
        let accepted = look.servers.peers.keys().map(|server| self.accepted_by(*server, look).unwrap_or(Level::FIRST));
        accepted.min().filter(|level| *level > look.state.level()).map(Level::command)
    }
}
