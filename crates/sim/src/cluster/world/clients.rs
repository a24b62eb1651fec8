//! The requests of simulated clients, and their responses.

use rand::RngExt as _;
use replica::{Error, Moment, ProposalId, codec};
use state::catalog::RegisterRequest;
use state::health::HealthCheck;
use state::kv::{Entry, KeyQuery, KvGet, KvsRequest, Octets, Op};
use state::session::{CREATE, Session, SessionRequest};
use state::txn::{KvOp, Op as TxnOp, TxnRequest};
use state::{Command, Index, Outcome, Query, ReadSet, State};

use super::{
    Held, LOCKS, Pending, QueuedRequest, REQUEST_TIMEOUT, Request, RequestKind, SECOND, TTL_NS, Ticket, Waiting, World,
    value_of,
};
use crate::cluster::figures::Counter;
use crate::cluster::invariants::linearizable::Action;
use crate::cluster::invariants::watches::WatchedQuery;
use crate::cluster::plan::Planted;

/// How many keys are in use at the same time.
const KEYS: u64 = 2;
const NODE: &str = "node";
const CHECK: &str = "alive";

/// The value of a key and its `ModifyIndex`.
pub(super) fn look_up(state: &State, key: &str) -> (Option<u64>, u64) {
    let found = KvGet(KeyQuery { key: key.into() }).run(state, &mut ReadSet::default());
    let entry = found.ok().and_then(|found| found.answer);
    entry.map_or((None, 0), |entry| (value_of(&entry.value), entry.modify_index.0))
}

impl World {
    /// Handles a request as the replica thread would.
    pub(super) fn take(&mut self, at: usize, asked: QueuedRequest, local: Moment) {
        let planted = self.plan.planted;
        let server = &mut self.servers[at];
        let Some(replica) = &mut server.replica else { return };
        server.next_id += 1;
        let id = server.next_id;
        let QueuedRequest { ticket, request } = asked;
        match request {
            Request::Read { .. } => match replica.confirm(ProposalId(id)) {
                Ok(()) => {
                    server.waiting.insert(id, Waiting::Read(ticket));
                }
                Err(_) => self.refused(ticket),
            },
            Request::Write { command, .. } => {
                let is_delayed = command.locks().into_iter().any(|key| replica.is_lock_delayed(key, local));
                if is_delayed && planted != Planted::DelaysIgnored {
                    self.figures.count(Counter::LocksDelayed);
                    self.refused(ticket);
                    return;
                }
                let Ok(data) = codec::encode(&command) else { return };
                match replica.propose(ProposalId(id), data) {
                    Ok(()) => {
                        server.waiting.insert(id, Waiting::Write(ticket));
                        if planted == Planted::AcknowledgesEarly && self.dice.random_bool(0.2) {
                            self.answer_write(ticket, Ok(Outcome::Done));
                        }
                    }
                    Err(_) => self.refused(ticket),
                }
            }
            Request::Renew => {
                let Some(id) = self.clients[ticket.client].session.as_ref().map(|held| held.id.clone()) else { return };
                let is_renewed = match planted {
                    Planted::RenewalsForgotten => replica.state().session_by_id(&id).is_some(),
                    _ => replica.is_leader() && replica.renew(&id, local).is_some(),
                };
                // Without a lease, a real server would first ask its peers. Here the renewal is not counted.
                let counts = is_renewed && server.lease.holds(local);
                if let Some(pending) = self.redeem(ticket).filter(|_| counts) {
                    self.sessions.confirmed(&id, pending.began);
                }
            }
        }
    }

    /// The client's pending request with this ticket, if it still waits for it.
    fn redeem(&mut self, ticket: Ticket) -> Option<Pending> {
        self.clients[ticket.client].pending.take_if(|pending| pending.number == ticket.number)
    }

    pub(super) fn answer_read(&mut self, at: usize, ticket: Ticket) {
        let (client, Some(pending)) = (ticket.client, self.redeem(ticket)) else { return };
        let RequestKind::Key { key, .. } = pending.what else { return };
        let found = look_up(&self.servers[at].published, &key);
        self.note(Counter::Answered, [client as u64, found.0.unwrap_or(0)]);
        self.operation(&key, pending.began, Some(self.now), Action::Read(found.0));
        self.clients[client].known.insert(key, found);
    }

    pub(super) fn answer_write(&mut self, ticket: Ticket, outcome: Result<Outcome, Error>) {
        let done = match outcome {
            Ok(Outcome::Decided(done)) => done,
            Ok(Outcome::Failed(_)) => false,
            Ok(Outcome::Txn(response)) => response.errors.is_none(),
            Ok(Outcome::Done | Outcome::Created(_) | Outcome::RolledBack(_)) => true,
            Err(Error::Lost | Error::Fatal(_)) => return self.lost(ticket),
            Ok(Outcome::Skipped(_)) | Err(_) => return self.refused(ticket),
        };
        let (client, Some(pending)) = (ticket.client, self.redeem(ticket)) else { return };
        self.note(Counter::Answered, [client as u64, u64::from(done)]);
        match pending.what {
            RequestKind::Key { key, action } => {
                let action = match action {
                    Action::Replace { expected, new, .. } => Action::Replace { expected, new, done },
                    other => other,
                };
                if let Action::Write(Some(value)) | Action::Replace { new: Some(value), done: true, .. } = &action {
                    self.figures.count(Counter::AcknowledgementsJudged);
                    self.judge(self.acknowledged.answered(*value));
                }
                self.operation(&key, pending.began, Some(self.now), action);
            }
            RequestKind::Session => match &mut self.clients[client].session {
                Some(held) if done => {
                    held.is_confirmed = true;
                    self.sessions.confirmed(&held.id, pending.began);
                }
                held => *held = None,
            },
            RequestKind::Renewal | RequestKind::Other => {}
        }
    }

    /// The client got no response, so the request may have succeeded or not.
    pub(super) fn lost(&mut self, ticket: Ticket) {
        let (client, Some(pending)) = (ticket.client, self.redeem(ticket)) else { return };
        self.figures.count(Counter::Lost);
        match pending.what {
            RequestKind::Key { key, action } => self.operation(&key, pending.began, None, action),
            RequestKind::Session => self.clients[client].session = None,
            RequestKind::Renewal | RequestKind::Other => {}
        }
    }

    /// The request had no effect.
    pub(super) fn refused(&mut self, ticket: Ticket) {
        self.figures.count(Counter::Refused);
        if let Some(Pending { what: RequestKind::Session, .. }) = self.redeem(ticket) {
            self.clients[ticket.client].session = None;
        }
    }

    pub(super) fn run_client(&mut self, client: usize) {
        if let Some(Pending { number, gives_up, .. }) = self.clients[client].pending {
            if gives_up < self.now {
                self.lost(Ticket { client, number });
            }
            return;
        }
        if !self.dice.random_bool(0.02) {
            return;
        }
        let count = self.servers.len();
        if self.dice.random_bool(0.1) {
            let at = self.dice.random_range(0..count);
            self.read_stale(at);
            return;
        }
        let leading: Vec<usize> = (0..count).filter(|at| self.servers[*at].leads).collect();
        let server = if leading.is_empty() || self.dice.random_bool(0.15) {
            self.dice.random_range(0..count)
        } else {
            leading[self.dice.random_range(0..leading.len())]
        };
        let asked = if self.plan.keeps_keys && self.dice.random_bool(0.3) {
            self.with_kept_keys().map(|command| (write(command), RequestKind::Other))
        } else if self.dice.random_bool(0.35) {
            self.with_session(client)
        } else {
            Some(self.with_key(client))
        };
        let Some((request, what)) = asked else { return };
        self.next_request += 1;
        let number = self.next_request;
        let ticket = Ticket { client, number };
        let gives_up = self.now + self.dice.random_range(REQUEST_TIMEOUT);
        self.clients[client].pending = Some(Pending { number, began: self.now, gives_up, what });
        // A stopped server refuses the request; a paused one handles it when it resumes.
        if self.servers[server].replica.is_some() {
            self.servers[server].asked.push_back(QueuedRequest { ticket, request });
        } else {
            self.refused(ticket);
        }
    }

    /// Serves a `stale` read immediately, and starts watching its query.
    fn read_stale(&mut self, at: usize) {
        let index = self.servers[at].published.applied();
        // With a planted clock bug, only the leases are checked.
        let has_clock = !matches!(self.plan.planted, Planted::WildClocks | Planted::ClockSleeps);
        if !self.is_up(at) || !self.servers[at].has_caught_up || !has_clock {
            return;
        }
        let local = self.local(at);
        let server = &mut self.servers[at];
        let told_ns = match server.heard {
            _ if server.lease.holds(local) || self.plan.planted == Planted::ContactMadeUp => 0,
            Some(heard) => local.0.saturating_sub(heard.0),
            None => local.0,
        };
        let heard_ns = self.now - server.contact;
        let questions =
            [WatchedQuery::Key(format!("key-{}-0", self.generation)), WatchedQuery::Prefix("lock-".to_owned())];
        let begun = questions.map(|question| server.watches.begin(question, &server.published));
        self.figures.count(Counter::Answered);
        self.figures.count(Counter::StaleReadsJudged);
        let answered = self.stale.answered(at, index, told_ns, heard_ns);
        for verdict in begun.into_iter().chain([answered]) {
            self.judge(verdict);
        }
    }

    fn with_key(&mut self, client: usize) -> (Request, RequestKind) {
        let mut key = format!("key-{}-{}", self.generation, self.dice.random_range(0..KEYS));
        if !self.linearizable.has_room(&key) {
            self.generation += 1;
            key = format!("key-{}-{}", self.generation, self.dice.random_range(0..KEYS));
        }
        self.next_value += 1;
        let value = self.next_value;
        let known = self.clients[client].known.get(&key).copied();
        let kvs = |op, value: Option<u64>, index| {
            let dir_ent = Entry {
                key: key.as_str().into(),
                value: Octets::copied(&value.unwrap_or(0).to_be_bytes()),
                modify_index: Index(index),
                ..Entry::default()
            };
            write(Command::Kvs(KvsRequest { op, dir_ent, ..KvsRequest::default() }))
        };
        let (asked, action) = match (self.dice.random_range(0..10), known) {
            (0..3, _) => (Request::Read { consistent: false }, Action::Read(None)),
            (3..5, _) => (Request::Read { consistent: true }, Action::Read(None)),
            (5, _) => (kvs(Op::Delete, None, 0), Action::Write(None)),
            (6..8, Some((expected, index))) => {
                (kvs(Op::Cas, Some(value), index), Action::Replace { expected, new: Some(value), done: false })
            }
            _ => (kvs(Op::Set, Some(value), 0), Action::Write(Some(value))),
        };
        (asked, RequestKind::Key { key, action })
    }

    /// Creates sessions, renews them for some time and then lets them expire, and uses them for locks.
    fn with_session(&mut self, client: usize) -> Option<(Request, RequestKind)> {
        let now = self.now;
        let state = &self.chronicle.state;
        let check = state.check_on(NODE, CHECK).map(|check| check.status == "passing");
        if check != Some(true) || self.dice.random_bool(0.02) {
            // When the check becomes critical, the sessions bound to it end.
            return Some((write(register(check != Some(true))), RequestKind::Other));
        }
        let held = self.clients[client].session.as_ref();
        if held.is_none_or(|held| held.is_confirmed && state.session_by_id(&held.id).is_none()) {
            return Some((self.new_session(client), RequestKind::Session));
        }
        let held = self.clients[client].session.as_mut().filter(|held| held.is_confirmed)?;
        if now < held.renews_until && now >= held.next_renewal {
            held.next_renewal = now + TTL_NS / 4;
            return Some((Request::Renew, RequestKind::Renewal));
        }
        let dir_ent = Entry {
            key: format!("lock-{}", self.dice.random_range(0..LOCKS)).as_str().into(),
            session: held.id.as_str().into(),
            ..Entry::default()
        };
        let op = if self.dice.random_bool(0.8) { Op::Lock } else { Op::Unlock };
        let command = if self.dice.random_bool(0.3) {
            let op = TxnOp { kv: Some(KvOp { verb: op, dir_ent }), ..TxnOp::default() };
            Command::Txn(TxnRequest { ops: vec![op], ..TxnRequest::default() })
        } else {
            Command::Kvs(KvsRequest { op, dir_ent, ..KvsRequest::default() })
        };
        Some((write(command), RequestKind::Other))
    }

    fn new_session(&mut self, client: usize) -> Request {
        self.next_value += 1;
        let id = format!("session-{}", self.next_value);
        let session = Session {
            id: id.clone(),
            node: NODE.to_owned(),
            ttl: format!("{}s", TTL_NS / SECOND),
            lock_delay: self.dice.random_range(500_000_000..5_000_000_000),
            node_checks: self.dice.random_bool(0.5).then(|| vec![CHECK.to_owned()]),
            ..Session::default()
        };
        let renews_until = self.now + self.dice.random_range(0..8) * SECOND;
        self.clients[client].session = Some(Held { id, is_confirmed: false, renews_until, next_renewal: 0 });
        write(Command::Session(SessionRequest { op: CREATE.to_owned(), session, ..SessionRequest::default() }))
    }
}

fn write(command: Command) -> Request {
    Request::Write { command: Box::new(command), is_prepared: false }
}

fn register(passes: bool) -> Command {
    let check = HealthCheck {
        node: NODE.to_owned(),
        check_id: CHECK.to_owned(),
        name: CHECK.to_owned(),
        status: if passes { "passing" } else { "critical" }.to_owned(),
        ..HealthCheck::default()
    };
    Command::Register(RegisterRequest {
        node: NODE.to_owned(),
        address: "10.0.0.1".to_owned(),
        check: Some(check),
        ..RegisterRequest::default()
    })
}
