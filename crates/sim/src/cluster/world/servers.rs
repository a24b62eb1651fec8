//! Simulated servers: starting, crashing, receiving messages, taking turns, publishing states and answering.

use std::cmp::Reverse;
use std::sync::{Arc, PoisonError};

use raft::eraftpb::MessageType;
use rand::RngExt as _;
use replica::{
    Configuration, Error, Lease, LogStore, Moment, NoProbe, Outbox, Outgoing, ProposalId, RaftMessage, Replica,
    Settings, SnapshotMeta, codec, message, number_of,
};
use state::kv::history::Stamp;
use state::{Level, State, Topic, Touched};

use super::{Delivery, LIMITS, MILLISECOND, Request, SentMessage, SimOutbox, Unpublished, Waiting, World};
use crate::cluster::figures::Counter;
use crate::cluster::invariants::equal_states::bytes_of;
use crate::cluster::invariants::linearizable::Action;
use crate::cluster::invariants::{equal_states, levels, recovery};
use crate::cluster::plan::Planted;

/// A server's state is compared with the chronicle's once in this many turns.
const LOOKS: u32 = 64;
/// After a start, this many entries before the last applied one are compared again.
const COMPARED_AGAIN: u64 = 200;

impl Outbox for SimOutbox {
    fn send(&mut self, outgoing: Outgoing) {
        let said = SentMessage { outgoing, appends: self.disk.appends() };
        self.said.lock().unwrap_or_else(PoisonError::into_inner).push(said);
    }
}

impl World {
    pub(super) fn start(&mut self, at: usize) {
        let servers = self.servers.iter().map(|server| (server.id.clone(), format!("{}:8300", server.id)));
        let founding = Configuration::founding(7, servers);
        if self.dice.random_bool(0.3) {
            // The machine was restarted too, so its monotonic clock starts from another value.
            self.servers[at].leapt = self.dice.random_range(1.0..1e10);
            self.figures.count(Counter::ClocksBegunAnew);
        }
        let now = self.local(at);
        // With this planted bug, the server believes that it started long ago, so it votes at once.
        let opened_at = if self.is_planted(Planted::VotesAtOnce) { Moment(now.0.saturating_sub(1 << 30)) } else { now };
        let (seed, tasks) = (self.dice.random(), self.task_settings(at));
        let server = &mut self.servers[at];
        let settings = Settings {
            id: server.id.clone(),
            address: founding.peer(&server.id).map(|own| own.address.clone()).unwrap_or_default(),
            limits: LIMITS,
            timing: self.plan.timing,
            seed,
            founding: (!server.is_replaced).then_some(founding),
            asks_first: false,
        };
        server.said = Arc::default();
        let post = SimOutbox { said: Arc::clone(&server.said), disk: server.disk.clone() };
        let opened = Replica::open(server.disk.open(), settings, opened_at, Box::new(NoProbe), Box::new(post));
        let verdict = recovery::started(at, opened.as_ref().map(drop));
        if let Ok((mut replica, _)) = opened {
            replica.set_tasks(tasks);
            server.lease = replica.lease();
            server.published = replica.state().clone();
            server.has_caught_up = replica.has_caught_up();
            server.heard = replica.last_contact(now);
            server.looked = replica.snapshot_meta().index.saturating_sub(COMPARED_AGAIN);
            server.unseen_states = LOOKS;
            server.replica = Some(replica);
        }
        self.judge(verdict);
    }

    pub(super) fn crash(&mut self, at: usize) {
        let server = &mut self.servers[at];
        if server.replica.take().is_none() {
            return;
        }
        server.disk.crash();
        server.leads = false;
        server.lease = Lease::default();
        server.unpublished = None;
        server.writing = None;
        server.inbox.clear();
        server.paused_until = 0;
        server.watches = Default::default();
        let asked = std::mem::take(&mut server.asked);
        let waiting = std::mem::take(&mut server.waiting);
        server.down_until = self.now + self.dice.random_range(20..self.plan.down_ms.max(21)) * MILLISECOND;
        let waiting = waiting.into_values().filter_map(|waiting| match waiting {
            Waiting::Write(ticket) | Waiting::Read(ticket) => Some(ticket),
            Waiting::Nobody => None,
        });
        for ticket in asked.into_iter().map(|asked| asked.ticket).chain(waiting) {
            self.lost(ticket);
        }
        self.note(Counter::Crashes, [at as u64, 0]);
        (0..self.servers.len()).for_each(|other| self.refuse_connection(other, at));
    }

    pub(super) fn refuse_connection(&mut self, from: usize, to: usize) {
        let gone = number_of(&self.servers[to].id);
        let now = self.local(from);
        if let Some(replica) = &mut self.servers[from].replica {
            replica.peer_is_gone(gone, now);
        }
    }

    pub(super) fn run_server(&mut self, at: usize) {
        let now = self.now;
        if self.servers[at].replica.is_none() {
            if self.servers[at].down_until <= now {
                self.start(at);
            }
            return;
        }
        if self.servers[at].paused_until > now {
            return;
        }
        // Readers do not wait for the replica's thread.
        self.read_now(at);
        if let Some(unpublished) = self.servers[at].unpublished.take_if(|unpublished| unpublished.at <= now) {
            self.publish(at, unpublished);
        }
        if self.servers[at].unpublished.is_some() {
            return;
        }
        self.snapshot_written(at);
        let local = self.local(at);
        let server = &mut self.servers[at];
        let Some(replica) = &mut server.replica else { return };
        let has_work = !server.inbox.is_empty()
            || !server.asked.is_empty()
            || replica.deadline().is_some_and(|deadline| deadline <= local);
        if has_work {
            self.turn(at, local);
        }
    }

    /// Answers `default` reads that need only the lease, and validates writes before the replica gets them.
    fn read_now(&mut self, at: usize) {
        let local = self.local(at);
        let asked = std::mem::take(&mut self.servers[at].asked);
        for mut asked in asked {
            let server = &self.servers[at];
            let holds = server.leads && server.lease.holds(local);
            let (planted, ticket) = (self.plan.planted, asked.ticket);
            match &mut asked.request {
                Request::Read { consistent: false }
                    if holds
                        || (planted == Planted::ReadsWithoutLease && server.leads)
                        || planted == Planted::ReadsFromFollowers =>
                {
                    self.answer_read(at, ticket);
                    continue;
                }
                Request::Read { consistent: true } if planted == Planted::ConfirmsUnasked && server.leads => {
                    self.answer_read(at, ticket);
                    continue;
                }
                Request::Read { .. } if !server.leads => {
                    self.refused(ticket);
                    continue;
                }
                Request::Write { command, is_prepared } if !*is_prepared => {
                    *is_prepared = true;
                    if planted != Planted::LocksOvertake && command.prepare(&server.published).is_err() {
                        self.refused(ticket);
                        continue;
                    }
                    command.stamp(&server.published, || Stamp::at(self.wall_clock()));
                }
                _ => {}
            }
            self.servers[at].asked.push_back(asked);
        }
    }

    fn turn(&mut self, at: usize, local: Moment) {
        let inbox = std::mem::take(&mut self.servers[at].inbox);
        let asked = std::mem::take(&mut self.servers[at].asked);
        let appends = self.servers[at].disk.appends();
        for (parcel, state) in inbox {
            let state = state.and_then(|state| self.receive(at, &parcel, &state));
            let kind = parcel.message.get_msg_type();
            let server = &mut self.servers[at];
            // For a leader, answers from its peers count as contact.
            if !matches!(kind, MessageType::MsgRequestVote | MessageType::MsgRequestPreVote) {
                server.contact = self.now;
            }
            let Some(replica) = &mut server.replica else { return };
            if replica.awaits_repair() {
                // The real server waits for the snapshot here.
                server.writing = None;
            }
            if let Err(error) = replica.step(parcel, state, local) {
                self.stopped(at, &error);
                return;
            }
        }
        self.ask_for_term_end(at);
        for asked in asked {
            self.take(at, asked, local);
        }
        let (wall, server) = (self.wall_clock(), &mut self.servers[at]);
        let Some(replica) = &mut server.replica else { return };
        replica.set_wall_clock(wall, local);
        let mut turned = replica.turn(local);
        if server.disk.has_died() {
            turned = Err(Error::Fatal("the server died".to_owned()));
        }
        let said = std::mem::take(&mut *server.said.lock().unwrap_or_else(PoisonError::into_inner));
        let has_caught_up = replica.has_caught_up();
        let (turn, leads, state, heard) = match turned {
            Ok(turn) => (turn, replica.is_leader(), replica.state().clone(), replica.last_contact(local)),
            Err(error) => {
                // Only messages from before the failed append are sent.
                self.say(at, said.into_iter().filter(|said| said.appends == appends).collect(), appends, 0);
                self.stopped(at, &error);
                return;
            }
        };
        self.look_at_log(at, &turn.touched);
        self.judge(levels::look(at, self.servers[at].version.supported, &state));
        let server = &self.servers[at];
        let takes = server.append_ns * (server.disk.appends() - appends);
        self.say(at, said, appends, takes);
        let mut unpublished = Unpublished { at: self.now + takes, turn, state, has_caught_up, leads, heard };
        if takes == 0 {
            self.publish(at, unpublished);
            return;
        }
        if self.is_planted(Planted::AnswersBeforeState) {
            self.answer(at, std::mem::take(&mut unpublished.turn.answers));
        }
        self.servers[at].unpublished = Some(unpublished);
    }

    /// A deposed leader asks the peers that it can reach.
    fn ask_for_term_end(&mut self, at: usize) {
        let Some(own) = self.servers[at].replica.as_ref().filter(|own| own.undecided_term().is_some()) else { return };
        let reachable = (0..self.servers.len()).filter(|other| *other != at && !self.blocked.contains(&(at, *other)));
        let peers = reachable.filter_map(|other| self.servers[other].replica.as_ref());
        let peers = peers.filter(|peer| peer.configuration().cluster == own.configuration().cluster);
        let ends: Vec<_> = peers.map(|peer| peer.stats().term_end).collect();

        if let Some(own) = &mut self.servers[at].replica {
            ends.into_iter().for_each(|end| own.learn_term_end(end));
        }
    }

    /// Receives a snapshot: it is encoded, decoded, and written to disk before the replica gets it.
    fn receive(&mut self, at: usize, parcel: &RaftMessage, state: &State) -> Option<State> {
        let meta = parcel.message.get_snapshot().get_metadata();
        let meta = SnapshotMeta { index: meta.index, term: meta.term };
        let bytes = self.snapshot_bytes(state);
        let state = codec::read_state(&bytes[..], LIMITS);
        self.servers[at].disk.write_snapshot(meta, bytes);
        self.note(Counter::SnapshotsInstalled, [at as u64, meta.index]);
        self.judge(state.as_ref().map(drop).map_err(|error| format!("a snapshot cannot be read: {error}")));
        state.ok()
    }

    fn stopped(&mut self, at: usize, error: &Error) {
        if self.servers[at].disk.has_died() {
            self.crash(at);
        } else {
            self.judge(recovery::fenced(at, error));
        }
    }

    /// Compares newly applied entries with the chronicle, and adds those that are new to it.
    fn look_at_log(&mut self, at: usize, touched: &Touched) {
        let server = &mut self.servers[at];
        let Some(replica) = &server.replica else { return };
        let applied = replica.snapshot_meta().index;
        // A repair begins with an empty log.
        server.looked = server.looked.min(applied);
        if applied == server.looked {
            return;
        }
        let first = (server.looked + 1).max(server.disk.first_index());
        let entries = if first > applied { Ok(Vec::new()) } else { server.disk.entries(first, applied + 1, u64::MAX) };
        server.looked = applied;
        server.unseen_states += 1;
        let is_new = touched.topics().any(|topic| *topic == Topic::Everything);
        let is_looked_at = is_new || server.unseen_states >= LOOKS;
        let state = is_looked_at.then(|| replica.state().clone());
        for entry in entries.unwrap_or_default() {
            let event = match self.chronicle.applied(&entry, self.now) {
                Ok(Some(event)) => event,
                Ok(None) => continue,
                Err(breach) => {
                    self.breaches.push(format!("server {at}: {breach}"));
                    return;
                }
            };
            self.note(Counter::Committed, [entry.index, entry.term]);
            self.acknowledged.applied(&event);
            self.judge(levels::applied(&event, &self.chronicle.state));
            if self.chronicle.state.level() > event.before.level() && !self.quiet {
                self.figures.count(Counter::LevelsRaised);
            }
            let kept = self.kept_keys.applied(&event, &self.chronicle.state, &mut self.figures);
            self.judge(kept);
            let expired = self.sessions.applied(&event, &self.chronicle.state);
            let given = self.locks.applied(&event, &self.chronicle.state);
            for (what, count) in [(Counter::SessionsExpired, expired), (Counter::LocksGiven, given)] {
                for _ in 0..self.judged(count) {
                    self.figures.count(what);
                }
            }
            if event.is_restored {
                self.restored();
            }
        }
        if let Some(state) = state {
            self.servers[at].unseen_states = 0;
            self.figures.count_many(Counter::StatesJudged, self.chronicle.state_at(applied).is_some().into());
            self.judge(equal_states::look(&self.chronicle, at, applied, &state));
        }
    }

    /// A restored archive counts as a write to every key. It has no end time, since each server applies it at a
    /// different moment.
    fn restored(&mut self) {
        self.note(Counter::Restores, [0; 2]);
        let values: Vec<_> = self.linearizable.keys().map(|key| (key.clone(), self.value(key).0)).collect();
        for (key, value) in values {
            self.operation(&key, self.now, None, Action::Write(value));
        }
    }

    /// The current value of a key in the chronicle, and its `ModifyIndex`.
    fn value(&self, key: &str) -> (Option<u64>, u64) {
        super::clients::look_up(&self.chronicle.state, key)
    }

    fn say(&mut self, at: usize, said: Vec<SentMessage>, appends: u64, takes: u64) {
        for SentMessage { outgoing, appends: by_then } in said {
            let later = if by_then > appends { takes } else { 0 };
            let Some(to) = self.servers.iter().position(|server| number_of(&server.id) == outgoing.number) else {
                continue;
            };
            let mut bytes = Vec::new();
            message::encode(&outgoing.parcel, &mut bytes);
            let Some(parcel) = message::decode(&bytes) else {
                self.breaches.push(format!("a message cannot be read: {:?}", outgoing.parcel));
                continue;
            };
            let is_lost = !self.quiet && self.dice.random_bool(0.01);
            if self.blocked.contains(&(at, to)) || is_lost {
                if outgoing.state.is_some() {
                    self.snapshot_sent(at, to, false);
                }
                continue;
            }

            let size = bytes.len() + outgoing.state.as_ref().map_or(0, |state| bytes_of(state).len());
            let link = self.links.entry((at, to)).or_default();
            let may_repeat = outgoing.state.is_none() && link.delay_ms.is_none();
            let copies = if may_repeat && self.dice.random_bool(0.01) { 2 } else { 1 };
            for _ in 0..copies {
                let delay = match self.dice.random_range(0..100) {
                    0 => self.dice.random_range(50..400),
                    1..10 => self.dice.random_range(5..50),
                    _ => self.dice.random_range(0..4),
                };
                let delivery = Delivery { to, from: at, parcel: parcel.clone(), state: outgoing.state.clone() };
                link.push(delivery, size, later + link.delay_ms.unwrap_or(delay) * MILLISECOND);
            }
        }
    }

    pub(super) fn deliver(&mut self) {
        while let Some(Reverse((due, number))) = self.due.peek().copied() {
            if due > self.now {
                return;
            }
            self.due.pop();
            let Some(Delivery { to, from, parcel, state }) = self.deliveries.remove(&number) else { continue };
            let arrives = self.servers[to].replica.is_some() && !self.blocked.contains(&(from, to));
            if state.is_some() {
                self.snapshot_sent(from, to, arrives);
            }
            if arrives {
                self.servers[to].inbox.push_back((parcel, state));
            }
        }
    }

    fn snapshot_sent(&mut self, from: usize, to: usize, arrived: bool) {
        let number = number_of(&self.servers[to].id);
        if let Some(replica) = &mut self.servers[from].replica {
            replica.snapshot_sent(number, arrived);
        }
    }

    /// Publishes a turn: first the state, then watchers wake, then requests are answered.
    fn publish(&mut self, at: usize, unpublished: Unpublished) {
        let Unpublished { mut turn, state, has_caught_up, leads, heard, .. } = unpublished;
        if leads && !self.servers[at].leads {
            self.note(Counter::Elections, [at as u64, 0]);
            if self.is_planted(Planted::WildClocks) {
                let local = self.local(at).0 as f64;
                self.servers[at].rate = 0.2;
                self.servers[at].leapt = local - self.now as f64 * 0.2;
            }
        }
        if self.is_planted(Planted::WakesNobody) && self.dice.random_bool(0.1) {
            turn.touched = Touched::default();
        }
        let server = &mut self.servers[at];
        server.leads = leads;
        server.heard = heard;
        if turn.changed && state.applied() < server.published.applied() {
            // The real server has sent its watchers elsewhere.
            server.watches = Default::default();
        }
        if turn.changed {
            let woken = server.watches.published(&turn.touched, &state);
            server.published = state;
            for _ in 0..self.judged(woken) {
                self.figures.count(Counter::Woken);
            }
        }
        self.servers[at].has_caught_up = has_caught_up;
        self.answer(at, turn.answers);
        for ProposalId(id) in turn.confirmed {
            if let Some(Waiting::Read(ticket)) = self.servers[at].waiting.remove(&id) {
                self.answer_read(at, ticket);
            }
        }
    }

    fn answer(&mut self, at: usize, answers: Vec<(ProposalId, Result<state::Outcome, Error>)>) {
        for (ProposalId(id), outcome) in answers {
            match self.servers[at].waiting.remove(&id) {
                Some(Waiting::Write(ticket)) => self.answer_write(ticket, outcome),
                Some(Waiting::Read(ticket)) => self.refused(ticket),
                Some(Waiting::Nobody) | None => {}
            }
        }
    }

    /// A state as a snapshot file.
    pub(super) fn snapshot_bytes(&self, state: &State) -> Vec<u8> {
        if !self.is_planted(Planted::DelaysNotInSnapshots) {
            return bytes_of(state);
        }
        let mut bytes = Vec::new();
        let _ = codec::write_state(state, &mut bytes);
        // A level's record has the same bytes as its command.
        if state.level() >= Level::RECORDED {
            bytes.extend(codec::encode(&state.level().command()).unwrap_or_default());
        }
        bytes
    }
}
