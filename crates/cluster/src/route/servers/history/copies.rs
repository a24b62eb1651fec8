//! Recognizes the histories that run on copies of the servers' disks, such as a staging cluster.
//!
//! A recovery at new addresses looks the same in gossip: known names, with another history. But only a copy claims the
//! name of a server that still serves.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use super::Candidate;

/// A real recovery may later get the ID of its rehearsal, so a silent copy is forgotten.
pub(super) const SILENCE_MAX: Duration = Duration::from_mins(30);
const COPIES_MAX: usize = 64;

/// A server that gossip has refused, because another address has its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    pub name: String,
    pub history: u64,
}

#[derive(Debug, Default)]
pub(super) struct Copies {
    heard_at: BTreeMap<u64, Duration>,
    /// Each suspected history, with a server in use whose name it claims.
    suspects: Vec<(u64, SocketAddr)>,
}

impl Copies {
    pub(super) fn follow(&mut self, claims: &[Claim], candidates: &[Candidate], used: &[Candidate]) {
        // After a recovery, a pong may come from the new history before gossip tells of it.
        let has_used_address = |history: u64| {
            candidates.iter().any(|it| it.history == Some(history) && used.iter().any(|own| own.address == it.address))
        };
        self.heard_at.retain(|history, _| !has_used_address(*history));

        let new = claims.iter().filter(|it| !has_used_address(it.history) && !self.heard_at.contains_key(&it.history));
        let with_holder = |claim: &Claim| Some((claim.history, used.iter().find(|it| it.name == claim.name)?.address));
        self.suspects = new.filter_map(with_holder).collect();
    }

    pub(super) fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    /// This server has answered, and has named a leader.
    pub(super) fn note_serving(&mut self, server: SocketAddr, now: Duration) {
        let Some(&(history, _)) = self.suspects.iter().find(|(_, holder)| *holder == server) else { return };
        self.suspects.retain(|(other, _)| *other != history);
        self.note(history, now);
    }

    pub(super) fn note(&mut self, history: u64, now: Duration) {
        if self.heard_at.len() < COPIES_MAX || self.heard_at.contains_key(&history) {
            self.heard_at.insert(history, now);
        }
    }

    /// Forgets the silent ones, and returns the others.
    pub(super) fn running(&mut self, now: Duration) -> BTreeSet<u64> {
        self.heard_at.retain(|_, at| now < *at + SILENCE_MAX);
        self.heard_at.keys().copied().collect()
    }
}
