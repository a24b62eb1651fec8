//! What the transport knows about each peer: whether it answers, and why it cannot be reached.
//!
//! Invariants: a peer that this server has stopped sending to is forgotten, so the table does not grow.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::TroubleKind;
use crate::standing::Heartbeat;
use crate::troubles::Troubles;

/// A shorter failure is not reported, so that the restart of a server leaves no warning.
const GRACE: Duration = Duration::from_secs(3);
/// A peer is forgotten after this many election timeouts without a message for it. Candidates wait for two.
const IDLE_ELECTIONS: u32 = 4;

#[derive(Debug)]
struct Link {
    address: String,
    used_at: Instant,
    /// When the oldest heartbeat without a response was sent.
    unanswered: Option<Instant>,
    /// Since when sending fails, and the last error.
    failing: Option<(Instant, String)>,
    /// How many snapshots in a row could not be sent, and the last error.
    snapshots: Option<(u32, String)>,
}

#[derive(Debug, Default)]
struct Table {
    links: BTreeMap<u64, Link>,
    /// The last heartbeat that has arrived, with its term.
    heartbeat: Option<(Instant, u64, Heartbeat)>,
    /// The addresses for which a trouble may be listed.
    reported: Vec<String>,
}

/// Appends and their responses do not take the lock.
#[derive(Debug, Clone, Default)]
pub(crate) struct Links(Arc<Mutex<Table>>);

impl Links {
    fn using<T>(&self, number: u64, address: &str, change: impl FnOnce(&mut Link) -> T) -> T {
        let mut table = self.0.lock();
        let new = || Link {
            address: address.to_owned(),
            used_at: Instant::now(),
            unanswered: None,
            failing: None,
            snapshots: None,
        };
        let link = table.links.entry(number).or_insert_with(new);
        if link.address != address {
            *link = new();
        }
        link.used_at = Instant::now();
        change(link)
    }

    pub(super) fn heartbeat_sent(&self, number: u64, address: &str) {
        self.using(number, address, |link| link.unanswered = link.unanswered.or(Some(link.used_at)));
    }

    pub(super) fn heartbeat_answered(&self, number: u64) {
        self.0.lock().links.entry(number).and_modify(|link| link.unanswered = None);
    }

    /// Records the first success after a failure, or a failure.
    pub(super) fn sent(&self, number: u64, address: &str, error: Option<String>) {
        self.using(number, address, |link| {
            let since = link.failing.take().map_or(link.used_at, |(since, _)| since);
            link.failing = error.map(|error| (since, error));
        });
    }

    /// Returns how many snapshots in a row have failed.
    pub(super) fn snapshot_sent(&self, number: u64, address: &str, error: Option<String>) -> u32 {
        self.using(number, address, |link| {
            let failures = link.snapshots.take().map_or(1, |(failures, _)| failures.saturating_add(1));
            link.snapshots = error.map(|error| (failures, error));
            link.snapshots.as_ref().map_or(0, |(failures, _)| *failures)
        })
    }

    /// A deposed leader may still send heartbeats, so the higher term wins while its heartbeats come.
    pub(super) fn heartbeat_received(&self, term: u64, heartbeat: Heartbeat) {
        let known = &mut self.0.lock().heartbeat;
        if known.as_ref().is_none_or(|(_, known, _)| *known <= term) {
            *known = Some((Instant::now(), term, heartbeat));
        }
    }

    pub(super) fn last_leader_is(&self, id: &str) -> bool {
        self.0.lock().heartbeat.as_ref().is_some_and(|(.., heartbeat)| heartbeat.leader.id == id)
    }

    /// The last heartbeat of a leader, unless it is older than an election timeout.
    pub(crate) fn heartbeat(&self, election: Duration) -> Option<Heartbeat> {
        let known = &mut self.0.lock().heartbeat;
        known.take_if(|(at, ..)| at.elapsed() > election);
        known.as_ref().map(|(.., heartbeat)| heartbeat.clone())
    }

    pub(crate) fn report(&self, troubles: &Troubles, election: Duration) {
        let mut table = self.0.lock();
        table.links.retain(|_, link| link.used_at.elapsed() < IDLE_ELECTIONS * election);
        let addresses: Vec<String> = table.links.values().map(|link| link.address.clone()).collect();
        for address in std::mem::replace(&mut table.reported, addresses.clone()).into_iter().chain(addresses) {
            let link = table.links.values().find(|link| link.address == address);
            troubles.set_for(
                TroubleKind::PeerUnreachable,
                &address,
                link.and_then(|link| link.fault(GRACE.max(election))),
            );
            let unsent = link.and_then(|link| link.snapshots.as_ref()).map(|(_, error)| error.clone());
            troubles.set_for(TroubleKind::SnapshotNotSent, &address, unsent);
        }
    }
}

impl Link {
    /// Times are measured up to the last attempt, so a server that has stopped sending blames no peer.
    fn fault(&self, grace: Duration) -> Option<String> {
        let is_long = |since: &Instant| self.used_at.duration_since(*since) >= grace;
        let is_silent = self.unanswered.as_ref().is_some_and(is_long);
        match &self.failing {
            Some((since, error)) if is_silent || is_long(since) => Some(error.clone()),
            _ => is_silent.then(|| "it does not answer heartbeats".to_owned()),
        }
    }
}
