//! What a server says about itself: whether it leads, which server does, and whether its state may be read.
//!
//! Normally the replica decides. If its thread is blocked or its store is out of use, the replica's last word gets old.
//! The heartbeats that still arrive then name the leader, and show whether the cluster has moved on.
//!
//! Invariants: a server that is blocked does not claim to lead other servers. A state that is frozen and known to be
//! behind is not read. While no server moves on, stale reads continue.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use replica::Peer;

use crate::{ClusterView, Shared};

/// The last heartbeat of a leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Heartbeat {
    pub leader: Peer,
    pub committed: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Standing {
    /// The replica's view, as of its last turn.
    pub own: Arc<ClusterView>,
    pub is_readable: bool,
    pub applied: u64,
    /// The replica takes no part in raft: its store is out of use, or it waits for a repair.
    pub is_resting: bool,
    /// The replica's thread has not finished a turn for an election timeout.
    pub is_blocked: bool,
    /// The cluster has expelled this server, so its state is behind for good.
    pub is_withheld: bool,
    /// `None` unless it is recent.
    pub heartbeat: Option<Heartbeat>,
    /// The commit index that the cluster has reached while this server was frozen.
    missed: u64,
    shown: Arc<ClusterView>,
}

impl Standing {
    /// Whether a blocked thread matters. A server without peers cannot be overtaken.
    pub(crate) fn is_out(&self) -> bool {
        self.is_blocked && self.own.configuration.peers.len() > 1
    }

    /// The view to publish, and whether the state may be read.
    fn decide(&mut self) -> (Arc<ClusterView>, bool) {
        let is_frozen = self.is_resting || self.is_out();
        let heartbeat = self.heartbeat.as_ref().filter(|_| self.own.configuration.peers.len() > 1);
        if !self.is_readable {
            // The replica will catch up by its own rules, perhaps with another history.
            self.missed = 0;
        } else if let Some(heartbeat) = heartbeat.filter(|_| is_frozen) {
            self.missed = heartbeat.committed;
        }
        let is_behind = self.applied < self.missed;
        let mut view = Arc::clone(&self.own);
        if self.is_out() || (is_frozen || is_behind) && view.leader.is_none() {
            let leader = heartbeat.map(|heartbeat| heartbeat.leader.clone());
            view = Arc::new(ClusterView { leads: false, led_term: 0, leader, ..ClusterView::clone(&view) });
        }
        if self.is_withheld {
            // The replica's thread halts only at its next turn.
            view = Arc::new(ClusterView { leads: false, led_term: 0, leader: None, ..ClusterView::clone(&view) });
        }
        (view, self.is_readable && !is_behind && !self.is_withheld)
    }
}

impl Shared {
    /// Changes the standing, and publishes what follows from it.
    pub(crate) fn stand(&self, change: impl FnOnce(&mut Standing)) {
        let mut standing = self.standing.lock();
        change(&mut standing);
        let (view, is_readable) = standing.decide();
        let was_readable = self.has_caught_up.swap(is_readable, Ordering::AcqRel);
        self.is_out.store(standing.is_out(), Ordering::Release);
        self.is_withheld.store(standing.is_withheld, Ordering::Release);
        self.leads.store(view.leads, Ordering::Release);
        if !Arc::ptr_eq(&view, &standing.shown) {
            standing.shown = Arc::clone(&view);
            self.position.send_if_modified(|known| *std::mem::replace(known, Arc::clone(&view)) != *view);
        }
        drop(standing);
        if was_readable && !is_readable {
            // They move to another server.
            self.answers.touched(self.registry.interrupt().wake().answers);
        }
        if was_readable != is_readable {
            self.history.wake_readers();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use replica::{Configuration, Peer};

    use super::{Heartbeat, Standing};
    use crate::ClusterView;

    fn peer(id: &str) -> Peer {
        Peer { id: id.to_owned(), ..Peer::default() }
    }

    fn leader_of(ids: &[&str]) -> Standing {
        let configuration = Configuration::founding(1, ids.iter().map(|id| ((*id).to_owned(), String::new())));
        let own =
            ClusterView { leads: true, led_term: 2, leader: Some(peer("a")), configuration, ..ClusterView::default() };
        Standing { own: Arc::new(own), is_readable: true, applied: 10, ..Standing::default() }
    }

    fn says(standing: &mut Standing) -> (bool, Option<String>, bool) {
        let (view, is_readable) = standing.decide();
        (view.leads, view.leader.as_ref().map(|peer| peer.id.clone()), is_readable)
    }

    #[test]
    fn blocked_leader_names_its_successor_and_is_read_until_that_has_written() {
        let mut standing = Standing { is_blocked: true, ..leader_of(&["a", "b", "c"]) };
        assert_eq!(says(&mut standing), (false, None, true));
        standing.heartbeat = Some(Heartbeat { leader: peer("b"), committed: 11 });
        assert_eq!(says(&mut standing), (false, Some("b".into()), false));
        (standing.is_blocked, standing.heartbeat) = (false, None);
        assert!(!says(&mut standing).2, "it is still behind");
        standing.applied = 11;
        assert!(says(&mut standing).2);
    }

    #[test]
    fn blocked_server_without_peers_goes_on() {
        let mut standing = Standing { is_blocked: true, ..leader_of(&["a"]) };
        assert_eq!(says(&mut standing), (true, Some("a".into()), true));
    }

    #[test]
    fn follower_that_only_lags_is_read() {
        let heartbeat = Some(Heartbeat { leader: peer("b"), committed: 99 });
        assert!(says(&mut Standing { heartbeat, ..leader_of(&["a", "b", "c"]) }).2);
    }
}
