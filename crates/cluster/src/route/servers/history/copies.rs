//! Recognizes the histories that run on copies of the servers' disks, such as a staging cluster.
//!
//! A recovery at new addresses looks the same in gossip: known names, with another history. But only a copy claims the
//! name of a server that still serves. Gossip gives it that name once the original is off, so the agent must remember.

use std::collections::VecDeque;
use std::net::SocketAddr;

use super::Candidate;

/// The oldest is forgotten.
const COPIES_MAX: usize = 64;

/// A server that gossip has refused, because another address has its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    pub name: String,
    pub history: u64,
}

#[derive(Debug, Default)]
pub(super) struct Copies {
    histories: VecDeque<u64>,
    /// Each suspected history, with a server in use whose name it claims.
    suspects: Vec<(u64, SocketAddr)>,
}

impl Copies {
    pub(super) fn follow(&mut self, claims: &[Claim], candidates: &[Candidate], used: &[Candidate]) {
        // After a recovery, a pong may come from the new history before gossip tells of it.
        let has_used_address = |history: u64| {
            candidates.iter().any(|it| it.history == Some(history) && used.iter().any(|own| own.address == it.address))
        };
        self.histories.retain(|history| !has_used_address(*history));

        let new = claims.iter().filter(|it| !has_used_address(it.history) && !self.histories.contains(&it.history));
        let with_holder = |claim: &Claim| Some((claim.history, used.iter().find(|it| it.name == claim.name)?.address));
        self.suspects = new.filter_map(with_holder).collect();
    }

    pub(super) fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    /// This server has answered, and has named a leader.
    pub(super) fn note_serving(&mut self, server: SocketAddr) {
        let Some(&(history, _)) = self.suspects.iter().find(|(_, holder)| *holder == server) else { return };
        self.suspects.retain(|(other, _)| *other != history);

        self.histories.push_front(history);
        self.histories.truncate(COPIES_MAX);
    }

    pub(super) fn last(&self) -> Option<u64> {
        self.histories.front().copied()
    }

    pub(super) fn contains(&self, server: &Candidate) -> bool {
        server.history.is_some_and(|history| self.histories.contains(&history))
    }
}
