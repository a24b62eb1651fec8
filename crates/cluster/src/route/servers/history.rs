//! Chooses the history whose servers a client agent uses. This module is pure: the time and the replies are arguments.
//!
//! 1. The agent is pinned to one history, while a live server has it, with or without a leader.
//! 2. Otherwise it takes the history with the most live servers, and prefers its own cluster.
//! 3. Beside another history, it pings its own. It leaves if no server answers with that history, or if the operator has
//!    ordered a join and none has a leader. If one has had a leader while a server of the other history answered, the
//!    agent waits for it during a short outage.
//! 4. An agent that has had several servers waits for them, before it uses an empty one that leads alone.
//! 5. A starting agent waits for its history too. Another one of its cluster may be a copy, or have old data.
//! 6. It uses moved servers too, until one with the old ID names a leader. It takes the new ID once only a minority is live
//!    with the old one, or once only moved servers name a leader. Its writes then go to them, so it must not return.
//!
//! Not here: the same check on a new connection, before gossip can tell (`strays.rs`).

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wire::history_id::succeeds;

use super::Reply;

/// A restarted agent may hear of another history first. For this long, it returns to the one that it has saved.
const STARTING: Duration = Duration::from_secs(10);
/// For this long, an agent waits for a history that has served beside another, and refuses an empty stand-in.
const OUTAGE_MAX: Duration = Duration::from_mins(5);
/// Longer than an election.
pub const ELECTION_MAX: Duration = Duration::from_secs(8);

/// The history that an agent uses. It is saved.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    /// The ID of the cluster's first history. A recovery does not change it.
    pub cluster: Option<u64>,
    #[serde(rename = "side")]
    pub history: Option<u64>,
    #[serde(default)]
    pub voters: usize,
    /// It has served beside another history, so the agent waits for it during a short outage.
    #[serde(default)]
    pub has_rival: bool,
}

/// A server that has not left the pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub name: String,
    /// The RPC address.
    pub address: SocketAddr,
    pub is_live: bool,
    /// `None` for Consul, and for an empty server.
    pub cluster: Option<u64>,
    /// `None` for Consul, and for a server without a vote.
    pub history: Option<u64>,
    pub source: Source,
}

/// Why an agent that has just started may trust a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// It has the address of a server that the agent used before its start.
    LastUsed,
    /// The agent has joined through its `retry_join`, or has none.
    Configuration,
    /// Any member may have found this agent.
    Gossip,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selection {
    pub pin: Pin,
    pub servers: Vec<Candidate>,
    /// The live servers have more than one history.
    pub is_divided: bool,
    /// An empty server is not used yet.
    pub refuses_stand_in: bool,
    /// Servers of another history are not used yet, because the own ones may reboot.
    pub awaits_history: bool,
}

impl Selection {
    /// The history that a server must have, before it gets a call. An agent of a single server may use a blank one.
    pub(super) fn expected_history(&self) -> Option<u64> {
        let are_blank = !self.servers.is_empty() && self.servers.iter().all(|server| server.history.is_none());
        self.pin.history.filter(|_| self.pin.voters > 1 || !are_blank)
    }
}

/// A history that has served beside another. A write to the other one would be discarded by the operator's order.
#[derive(Debug, Clone, Copy)]
struct Home {
    history: u64,
    /// If it has fewer, the operator has removed one, or has ordered it to another history.
    servers: usize,
    until: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Selector {
    selection: Selection,
    candidates: Vec<Candidate>,
    /// The history from before the start, and until when it is preferred.
    saved: Option<(u64, Duration)>,
    home: Option<Home>,
    /// Until when rule 5 holds.
    starting_until: Option<Duration>,
    /// The addresses in use where nothing answers, or a server of another history. Gossip still lists them as live.
    stopped: BTreeSet<SocketAddr>,
    /// Whether the last reply of each server in use has named a leader.
    names_leader: BTreeMap<SocketAddr, bool>,
    /// Another history that has answered. Gossip alone may list servers that are dead.
    rival: Option<u64>,
    /// When the operator has ordered a join. A pong with a leader ends that.
    ordered_at: Option<Duration>,
    stand_in_since: Option<Duration>,
}

impl Selector {
    pub(super) fn new(pin: Pin, now: Duration) -> Self {
        let saved = pin.history.map(|history| (history, now + STARTING));
        let starting_until = pin.history.map(|_| now + OUTAGE_MAX);
        Selector { selection: Selection { pin, ..Selection::default() }, saved, starting_until, ..Selector::default() }
    }

    pub(super) fn selection(&self) -> &Selection {
        &self.selection
    }

    pub(super) fn follow(&mut self, candidates: Vec<Candidate>) {
        self.candidates = candidates;
    }

    pub(super) fn obey_join(&mut self, now: Duration) {
        self.ordered_at = Some(now);
        self.starting_until = None;
    }

    /// The servers to ask whether they still have the other history that gossip names.
    pub(super) fn doubtful_rivals(&self) -> Vec<(SocketAddr, u64)> {
        let Selection { pin, is_divided, .. } = self.selection;
        let live = self.candidates.iter().filter(|server| server.is_live && is_divided && self.rival.is_none());
        let known = live.filter_map(|server| Some((server.address, server.history?)));
        known.filter(|(_, history)| Some(*history) != pin.history).collect()
    }

    pub(super) fn note_rival(&mut self, history: u64) {
        self.rival = Some(history).filter(|history| Some(*history) != self.selection.pin.history).or(self.rival);
    }

    pub(super) fn take_reply(&mut self, server: SocketAddr, reply: Reply, now: Duration) {
        let Selection { pin, servers, is_divided: true, .. } = &self.selection else { return };
        let Some(used) = servers.iter().find(|used| used.address == server) else { return };

        if !matches!(reply, Reply::Forward { .. } | Reply::NewConnection { .. }) {
            self.names_leader.insert(server, matches!(reply, Reply::Pong { leader: Some(_) }));
        }
        if used.history != pin.history {
            return;
        }

        match reply {
            Reply::Stranger { expected } if Some(expected) == pin.history => drop(self.stopped.insert(server)),
            Reply::PingRefused | Reply::Port { is_open: false } => drop(self.stopped.insert(server)),
            Reply::Pong { leader } => {
                self.stopped.remove(&server);
                self.ordered_at.take_if(|_| leader.is_some());

                if leader.is_some() && (self.rival.is_some() || self.home.is_some()) {
                    let until = now + OUTAGE_MAX;
                    self.home = pin.history.map(|history| Home { history, servers: self.size_of(history), until });
                }
            }
            _ => {}
        }
    }

    /// Call it after each input, and every few seconds.
    pub(super) fn select(&mut self, now: Duration) {
        self.saved.take_if(|(_, until)| *until < now);
        self.home = self.home.filter(|home| now <= home.until && self.size_of(home.history) >= home.servers);
        self.follow_move();

        // The own servers may have failed since the order. Then it still ends the waits for them.
        let is_ordered = self.ordered_at.take_if(|at| *at + ELECTION_MAX <= now).is_some();
        let has_order = is_ordered || self.ordered_at.is_some();
        self.home.take_if(|_| is_ordered || has_order && self.selection.servers.is_empty());

        let abandoned = self.selection.pin.history.filter(|_| self.is_abandoned(is_ordered));
        let mut live: Vec<_> = self.candidates.iter().filter(|server| server.is_live).cloned().collect();
        let refuses_stand_in = !has_order && self.refuse_stand_ins(&mut live, now);
        let awaits_history = self.await_history(&mut live, now);
        let histories: BTreeSet<_> = live.iter().filter_map(|server| server.history).collect();

        let mut pin = self.selection.pin;
        if let Some(history) = self.best(&live, abandoned) {
            let cluster = live.iter().filter(|it| it.history == Some(history)).find_map(|it| it.cluster);
            let is_foreign = |it: &Candidate| cluster.zip(it.cluster).is_some_and(|(ours, theirs)| ours != theirs);
            let has_moved = |it: &Candidate| !self.has_chosen() && it.history.is_some_and(|id| succeeds(id, history));
            live.retain(|it| it.history == Some(history) || has_moved(it) || histories.len() == 1 && !is_foreign(it));

            pin.history = Some(history);
            pin.voters = self.size_of(history);
        }
        let clusters = live.iter().filter_map(|server| server.cluster);
        pin.cluster = clusters.max_by_key(|&id| (Some(id) == pin.cluster, id)).or(pin.cluster);

        let is_divided = histories.len() > 1;
        if pin.history != self.selection.pin.history || !is_divided {
            self.forget_replies();
        }
        if pin.history != self.selection.pin.history {
            self.saved.take_if(|(history, _)| Some(*history) == abandoned);
            self.ordered_at = None;
        }
        // Once the other history is gone, the next one may be a real recovery.
        self.home.take_if(|home| Some(home.history) == abandoned || !is_divided && histories.contains(&home.history));

        let is_home = self.home.is_some_and(|home| pin.history == Some(home.history));
        pin.has_rival = is_home || pin.has_rival && self.starting_until.is_some();
        self.selection = Selection { pin, servers: live, is_divided, refuses_stand_in, awaits_history };
    }

    /// Whether the own history has served beside another.
    fn has_chosen(&self) -> bool {
        self.home.is_some() || self.selection.pin.has_rival && self.starting_until.is_some()
    }

    /// Rule 6. A server that is down keeps the old ID in gossip.
    fn follow_move(&mut self) {
        let Some(own) = self.selection.pin.history else { return };
        let live = || self.candidates.iter().filter(|server| server.is_live);
        let later = live().filter_map(|server| server.history).filter(|history| succeeds(*history, own));
        let Some(later) = later.max_by_key(|history| self.size_of(*history)) else { return };

        let live_with = |history| live().filter(move |server| server.history == Some(history));
        let names_leader = |server: &Candidate| self.names_leader.get(&server.address).copied();
        let is_minority = 2 * live_with(own).count() < self.size_of(own) + self.size_of(later);
        let only_moved_serve = live_with(own).all(|server| names_leader(server) == Some(false))
            && live_with(later).any(|server| names_leader(server) == Some(true));

        if !self.has_chosen() && (is_minority || only_moved_serve) {
            self.selection.pin.history = Some(later);
            self.saved = None;
            self.forget_replies();
        }
    }

    fn forget_replies(&mut self) {
        self.stopped.clear();
        self.names_leader.clear();
        self.rival = None;
    }

    /// The waits of rules 3 and 5. Returns whether it has removed a server.
    fn await_history(&mut self, live: &mut Vec<Candidate>, now: Duration) -> bool {
        let pin = self.selection.pin;
        let is_own = |server: &Candidate| server.history == pin.history;
        let is_trusted = |server: &Candidate| match server.source {
            _ if is_own(server) || server.cluster.is_none() || server.cluster != pin.cluster => true,
            Source::LastUsed => true,
            Source::Configuration => !pin.has_rival,
            Source::Gossip => false,
        };
        let has_found_voter = live.iter().any(|server| server.history.is_some() && is_trusted(server));
        self.starting_until.take_if(|until| *until < now || has_found_voter);

        let before = live.len();
        if self.home.is_some() && !live.iter().any(is_own) {
            live.clear();
        }
        live.retain(|server| self.starting_until.is_none() || is_trusted(server));
        live.len() < before
    }

    /// It counts failed servers too.
    fn size_of(&self, history: u64) -> usize {
        self.candidates.iter().filter(|server| server.history == Some(history)).count()
    }

    /// Rule 3.
    fn is_abandoned(&self, is_ordered: bool) -> bool {
        let Selection { pin, servers, is_divided, .. } = &self.selection;
        let has_stopped = !pin.has_rival && servers.iter().all(|server| self.stopped.contains(&server.address));
        *is_divided && (has_stopped || is_ordered)
    }

    /// Rule 4. Returns whether it has removed a server.
    fn refuse_stand_ins(&mut self, live: &mut Vec<Candidate>, now: Duration) -> bool {
        let pin = self.selection.pin;
        let is_stand_in = |server: &Candidate| {
            pin.voters > 1 && server.cluster.is_none() && server.history.is_some() && server.history != pin.history
        };

        self.stand_in_since = live.iter().any(is_stand_in).then(|| self.stand_in_since.unwrap_or(now));
        let refuses = self.stand_in_since.is_some_and(|since| now < since + OUTAGE_MAX);
        live.retain(|server| !(refuses && is_stand_in(server)));
        refuses
    }

    /// Rules 1 and 2.
    fn best(&self, live: &[Candidate], abandoned: Option<u64>) -> Option<u64> {
        let mut histories: BTreeMap<u64, Vec<&Candidate>> = BTreeMap::new();
        for server in live {
            if let Some(history) = server.history {
                histories.entry(history).or_default().push(server);
            }
        }

        let Selection { pin, servers: used, .. } = &self.selection;
        let preferred = self.home.map(|home| home.history).or(self.saved.map(|(history, _)| history));
        let rank = |&(&history, servers): &(&u64, &Vec<&Candidate>)| {
            let cluster = servers.iter().find_map(|server| server.cluster);
            let is_own_cluster = cluster.is_some() && cluster == pin.cluster;
            // A history gets another ID when its sole voter gets a second one.
            let is_renumbered =
                is_own_cluster && servers.iter().any(|it| used.iter().any(|used| used.address == it.address));

            let loyalty = [Some(history) != abandoned, Some(history) == preferred, Some(history) == pin.history];
            // The last key makes all agents break a tie in the same way.
            (loyalty, is_renumbered, is_own_cluster, servers.len(), cluster.is_some(), history)
        };
        histories.iter().max_by_key(rank).map(|(history, _)| *history)
    }
}
