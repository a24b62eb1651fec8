//! Tracks, confirms and transfers leadership.
//!
//! Invariants:
//! - A server starts no election before its pledge to a leader has ended, unless that leader hands over.
//! - A server that does not lead has no lease, and does not confirm that it leads.
//!
//! Not here: what only a leader does (`leader/`).

use std::collections::BTreeMap;

use raft::{INVALID_ID, StateRole};

use crate::configuration::{Peer, number_of};
use crate::timing::{HEARTBEAT_TICKS, LEASE_TICKS};
use crate::{Error, Lease, Moment, ProposalId, Replica, Turn};

/// Maximum number of rounds in flight. Heartbeats are sent every few ticks, and a leader without responses steps down.
const ROUNDS_MAX: usize = 1024;
/// Three heartbeats are missing by then. The followers wait for ten ticks before they elect another leader.
const DOUBT_TICKS: i64 = 6;

/// The role of this server in raft.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Follower,
    Candidate,
    Leader,
}

/// Rounds of heartbeats that prove leadership, by their numbers.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    last: u64,
    /// Requests for a confirmation since the last round.
    asked: Vec<ProposalId>,
    sent: BTreeMap<u64, Round>,
    /// When a majority has last answered one.
    answered_at: Option<Moment>,
    /// For how many ticks in a row an answer has been overdue.
    overdue_ticks: usize,
}

#[derive(Debug)]
pub(crate) struct Round {
    began: Moment,
    /// The shortest tick that a heartbeat has named since then. Any of them may have been the one that was answered.
    tick_ns: i64,
    pub asked: Vec<ProposalId>,
}

impl Rounds {
    pub(crate) fn ask(&mut self, id: ProposalId) {
        self.asked.push(id);
    }

    pub(crate) fn answered(&mut self, round: u64, now: Moment) -> Option<Round> {
        self.answered_at = Some(now);
        self.sent.remove(&round)
    }

    /// Whether an answer is overdue. On a slow link each answer is late, but they still come at regular intervals.
    fn are_overdue(&self, now: Moment) -> bool {
        self.sent.values().next().is_some_and(|oldest| {
            let silent_since = self.answered_at.map_or(oldest.began, |at| at.max(oldest.began));
            now > silent_since.after_ns(HEARTBEAT_TICKS.cast_signed() * oldest.tick_ns)
        })
    }

    fn begin(&mut self, now: Moment, tick_ns: i64) -> u64 {
        self.last += 1;
        self.sent.insert(self.last, Round { began: now, tick_ns, asked: std::mem::take(&mut self.asked) });
        self.last
    }

    fn shorten(&mut self, tick_ns: i64) {
        self.sent.values_mut().for_each(|round| round.tick_ns = round.tick_ns.min(tick_ns));
    }

    fn abandon(&mut self) -> Vec<ProposalId> {
        let mut left = std::mem::take(&mut self.asked);
        left.extend(std::mem::take(&mut self.sent).into_values().flat_map(|round| round.asked));
        left
    }
}

impl Replica {
    /// Whether this server leads and has applied everything that was committed before. To answer `default` reads
    /// without asking its peers, it also needs a [`Replica::lease`].
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.fenced.is_none() && self.leads
    }

    /// Whether this leader has stopped hearing from its majority. New writes should wait then. If it is deposed, one
    /// that was not proposed can go to the next leader, while the outcome of a proposed one may stay unknown.
    #[must_use]
    pub fn is_unanswered(&self, now: Moment) -> bool {
        self.is_leader() && !self.is_alone() && self.rounds.are_overdue(now)
    }

    /// From when this leader may be cut off, unless a majority answers before. A slow link alone never gets there.
    #[must_use]
    pub fn doubted_from(&self) -> Option<Moment> {
        let (term, tick_ns) = self.led;
        let is_current = self.is_leader() && !self.is_alone() && term == self.node.raft.term;
        self.rounds.answered_at.filter(|_| is_current).map(|at| at.after_ns(DOUBT_TICKS * tick_ns))
    }

    /// Tells readers whether this server leads at a given moment.
    #[must_use]
    pub fn lease(&self) -> Lease {
        self.lease.clone()
    }

    /// The leader as this server knows it.
    #[must_use]
    pub fn leader(&self) -> Option<&Peer> {
        self.configuration().peers.get(&self.known_leader)
    }

    /// When this server last heard from the leader. On the leader: when it last knew that no other server leads.
    #[must_use]
    pub fn last_contact(&self, now: Moment) -> Option<Moment> {
        if self.is_alone() { Some(now) } else { self.heard }
    }

    /// The role of this server in raft.
    #[must_use]
    pub fn role(&self) -> Role {
        match self.node.raft.state {
            StateRole::Leader => Role::Leader,
            StateRole::Candidate | StateRole::PreCandidate => Role::Candidate,
            StateRole::Follower => Role::Follower,
        }
    }

    /// Asks for a confirmation that this replica still leads, which comes in [`Turn::confirmed`] of a later turn. All
    /// requests between two turns share one round of heartbeats.
    pub fn confirm(&mut self, id: ProposalId) -> Result<(), Error> {
        if !self.is_leader() {
            return Err(Error::NotLeader);
        }
        if self.outage.is_some() {
            self.news.confirmed.push(id);
        } else {
            self.rounds.ask(id);
        }
        Ok(())
    }

    /// Begins to transfer leadership to another voter. [`Replica::leader`] shows whether that worked. New proposals are
    /// refused, and the pending ones are completed first, so none ends with an unknown outcome.
    pub fn hand_over(&mut self, id: &str) -> Result<(), Error> {
        if !self.is_leader() {
            return Err(Error::NotLeader);
        }
        let number = number_of(id);
        if number == self.me {
            return Err(Error::NoChange("cannot transfer leadership to itself".to_owned()));
        }
        if !self.configuration().votes(number) {
            return Err(Error::NoChange(format!("cannot find peer: {id}")));
        }
        if !self.answers(number) {
            return Err(Error::NoChange(format!("server {id} does not answer")));
        }
        // From now on the other server may start an election at any time.
        self.lease_is_void_in = self.node.raft.term;
        self.lease.revoke();

        let last_tick = self.ticks + self.settings.timing.election_ticks() as u64;
        self.successor = Some((number, self.successor.map_or(last_tick, |(_, earlier)| earlier)));
        self.transfer_if_settled();
        Ok(())
    }

    /// Returns whether raft has begun the transfer.
    pub(crate) fn transfer_if_settled(&mut self) -> bool {
        let is_due = |(_, last_tick): &mut (u64, u64)| self.pending.is_empty() || self.ticks >= *last_tick;
        let Some((number, _)) = self.successor.take_if(is_due) else { return false };
        if self.node.raft.state != StateRole::Leader || self.node.raft.term != self.lease_is_void_in {
            return false;
        }

        self.node.transfer_leader(number);
        self.settle();
        true
    }

    /// The most up-to-date other voter, preferring responsive ones.
    #[must_use]
    pub fn heir(&self) -> Option<&Peer> {
        let progress = |number: u64| self.node.raft.prs().get(number).map_or(0, |progress| progress.matched);
        let others = self.configuration().peers.iter().filter(|(number, peer)| **number != self.me && peer.voter);
        let rank = |number: u64| (self.answers(number), progress(number), self.answered.get(&number));
        others.max_by_key(|(number, _)| rank(**number)).map(|(_, peer)| peer)
    }

    /// Whether a server has answered this leader within an election timeout before the last tick.
    pub(crate) fn answers(&self, number: u64) -> bool {
        let patience = self.settings.timing.election_ns();
        self.answered.get(&number).is_some_and(|answered| answered.after_ns(patience) >= self.next_tick)
    }

    /// The leader's view of a server: its last log index and when it last responded.
    #[must_use]
    pub fn progress(&self, id: &str, now: Moment) -> Option<(u64, Option<Moment>)> {
        let number = number_of(id);
        let progress = self.node.raft.prs().get(number)?;
        let answered = if number == self.me { Some(now) } else { self.answered.get(&number).copied() };
        self.leads.then_some((progress.matched, answered))
    }

    pub(crate) fn campaign(&mut self, now: Moment, turn: &mut Turn) -> Result<(), Error> {
        self.node.campaign().map_err(|error| Error::Fatal(error.to_string()))?;
        self.drive(now, turn)
    }

    /// A server without peers has no ticks, so no election timeout makes it the leader.
    pub(crate) fn campaign_if_alone(&mut self, now: Moment, turn: &mut Turn) -> Result<(), Error> {
        let is_due = self.is_alone() && self.node.raft.state != StateRole::Leader;
        if is_due && self.repair.is_none() && !self.holds_back() { self.campaign(now, turn) } else { Ok(()) }
    }

    /// Advances the clock of raft, and starts rounds of heartbeats on a leader.
    pub(crate) fn tick(&mut self, now: Moment, turn: &mut Turn) {
        if self.is_alone() {
            // The first tick beside a peer must not seem late.
            self.next_tick = self.next_tick.max(now);
            self.ask_round(now);
            return;
        }
        if self.next_tick <= now {
            let has_slowed = self.adapt_pace(now);
            // Tick only once after a pause: messages that peers sent meanwhile may still be unread.
            self.next_tick = now.after_ns(self.pace.tick_ns());
            self.ticks += 1;
            if self.repair.is_some() || self.holds_back() && self.node.raft.state != StateRole::Leader {
                // It starts no election, but must notice that its leader is gone.
                self.node.raft.election_elapsed += 1;
                if self.ticks.is_multiple_of(self.settings.timing.election_ticks() as u64) {
                    self.call_peers();
                }
            } else if now < self.silent_until && self.node.raft.state == StateRole::Follower {
                self.node.raft.election_elapsed += 1;
            } else if self.node.raft.state == StateRole::Leader {
                self.tick_as_leader(now);
            } else {
                self.node.tick();
                self.repeat_vote_requests();
            }
            self.settle();
            turn.silent_leader = self.silent_leader();
            if has_slowed || self.ticks.is_multiple_of(self.settings.timing.heartbeat_ticks() as u64) {
                self.begin_round(now);
            }
        }
        self.ask_round(now);
    }

    /// Steps down without a majority. Raft looks for one only once in each election timeout, so it may need two.
    fn tick_as_leader(&mut self, now: Moment) {
        self.rounds.overdue_ticks = if self.rounds.are_overdue(now) { self.rounds.overdue_ticks + 1 } else { 0 };
        let is_overdue = self.rounds.overdue_ticks >= self.settings.timing.election_ticks();
        let heir = self.heir().map(|peer| number_of(&peer.id));

        if is_overdue && !self.majority_answers() {
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, INVALID_ID);
        } else {
            self.node.tick();
        }

        // The followers may still have got our heartbeats, and would now wait for another election timeout.
        if let Some(heir) = heir.filter(|_| self.node.raft.state != StateRole::Leader) {
            self.lease.revoke();
            self.node.raft.send_timeout_now(heir);
        }
    }

    fn majority_answers(&self) -> bool {
        let voters = self.configuration().peers.iter().filter(|(_, peer)| peer.voter);
        let answering = voters.filter(|(number, _)| **number == self.me || self.answers(**number));
        2 * answering.count() > self.configuration().voters()
    }

    /// Sets the length of the next tick. Returns whether the followers must learn it at once.
    fn adapt_pace(&mut self, now: Moment) -> bool {
        let raft = &self.node.raft;
        if raft.state != StateRole::Leader {
            match raft.leader_id {
                INVALID_ID => self.pace.await_election(self.heard, now),
                _ => self.pace.await_heartbeat(raft.term),
            }
            return false;
        }

        let before = self.pace.tick_ns();
        let waits_since = self.rounds.sent.values().next().map_or(now, |oldest| oldest.began);
        self.pace.note_delay(now.since_ns(self.next_tick.min(waits_since)), now);
        self.pace.lead(now);
        // An election would abandon the restore, and its entries take long.
        if self.is_restoring() {
            self.pace.be_patient();
        }

        let tick_ns = self.pace.tick_ns();
        self.rounds.shorten(tick_ns);
        if tick_ns > before {
            self.flows.hurry();
        }
        tick_ns > before
    }

    fn ask_round(&mut self, now: Moment) {
        if !self.rounds.asked.is_empty() {
            self.begin_round(now);
        }
    }

    fn begin_round(&mut self, now: Moment) {
        if self.node.raft.state == StateRole::Leader
            && self.node.raft.commit_to_current_term()
            && self.rounds.sent.len() < ROUNDS_MAX
        {
            let round = self.rounds.begin(now, self.pace.tick_ns());
            self.node.read_index(round.to_be_bytes().to_vec());
        }
    }

    /// Extends the lease, after a quorum has answered the heartbeats of a round.
    pub(crate) fn extend_lease(&mut self, round: &Round, now: Moment) {
        let leads = self.node.raft.state == StateRole::Leader;
        if leads {
            self.heard = self.heard.max(Some(round.began));
            self.pace.note_delay(now.since_ns(round.began), now);
            self.led = (self.node.raft.term, round.tick_ns);
        }
        if leads && self.lease_is_void_in != self.node.raft.term && !self.is_alone() {
            self.lease.extend(round.began.after_ns(LEASE_TICKS * round.tick_ns));
        }
    }

    /// To be called after each step of raft. Revokes the lease if this server does not lead, and sets the election
    /// timeout from our seed instead of the library's random numbers.
    pub(crate) fn settle(&mut self) {
        let raft = &mut self.node.raft;
        if raft.state != StateRole::Leader {
            self.lease.revoke();
        }
        let timing = self.settings.timing;
        let span = timing.election_ticks_max() - timing.election_ticks();
        let dice = mix(self.settings.seed ^ self.me ^ raft.term.rotate_left(32) ^ raft.state as u64);
        let extra = usize::try_from(dice % span as u64).unwrap_or(0);
        raft.set_randomized_election_timeout(timing.election_ticks() + extra);
    }

    /// Detects leadership changes, and starts or stops the leader's tasks.
    pub(crate) fn update_leadership(&mut self, now: Moment, turn: &mut Turn) {
        if self.node.raft.state == StateRole::Leader && !self.configuration().votes(self.me) {
            // This server was removed, and the others know it.
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, INVALID_ID);
            self.settle();
        }
        let raft = &self.node.raft;
        let alone = self.is_alone();
        let is_ready = raft.state == StateRole::Leader && raft.commit_to_current_term() && raft.apply_to_current_term();
        let leads = is_ready || (alone && self.outage.is_some() && !self.holds_back());
        // A server without a vote starts no election, so the library never forgets a leader that is gone.
        let campaigns = raft.promotable() && self.repair.is_none();
        let is_abandoned = !campaigns && raft.election_elapsed > self.settings.timing.election_ticks_max();
        let followed = if is_abandoned { INVALID_ID } else { raft.leader_id };
        let known_leader = if leads { self.me } else { followed };
        if leads && alone {
            self.lease.extend(Moment(u64::MAX));
        } else if self.was_alone {
            // There are other servers now, so this one needs their responses for a lease.
            self.lease.revoke();
        }
        self.was_alone = alone;
        if leads && !self.leads {
            self.answered.clear();
            self.tasks.lead(&self.state, now);
        }
        if self.leads && !leads {
            self.tasks.not_stored(now);

            let (term, tick_ns) = self.led;
            if term > self.lease_is_void_in {
                self.pace.note_false_alarm(tick_ns, now);
            }
        }
        if raft.state != StateRole::Leader && !(alone && self.outage.is_some()) {
            self.keep_undecided(now, turn);
            let unconfirmed = self.rounds.abandon().into_iter().map(|id| (id, Err(Error::NotLeader)));
            turn.answers.extend(unconfirmed);
        }
        turn.leadership_changed |= leads != self.leads || known_leader != self.known_leader;
        (self.leads, self.known_leader) = (leads, known_leader);
        let (applied, last) = (self.node.store().applied.index, self.node.raft.raft_log.last_index());
        self.catch_up.look(leads, applied, last);
    }
}

/// Spreads a number's bits (the finalizer of SplitMix64).
pub(crate) fn mix(mut number: u64) -> u64 {
    number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}
