//! Asks the servers. A shared call names the responses that the agent holds, and gets only those that it lacks.
//!
//! Reads that arrive while their lane has a call under way go together in the next one. A large response has a lane of
//! its own, so it delays no others.
//!
//! Invariants: a read never joins a call that has been sent. A lane transfers one large response at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use state::{Index, QueryMeta, ReadMode};

use crate::kept::Kept;
use crate::reader::Event;
use crate::timers::Timer;
use crate::{Answers, Digest, Effect, Failure, Found, Question, ReadId, Response, Serial, Sharing};

pub const READS_MAX: usize = 128;
/// A lane waits this long for a call, then sends the next one. An election or a frozen server may delay a call.
const PATIENCE: Duration = Duration::from_millis(20);
/// Tokens with different permissions get different responses. A call names this many for one query.
const NAMED_MAX: usize = 4;

pub struct Call {
    pub serial: Serial,
    pub method: Method,
    pub mode: ReadMode,
    /// Only a call with one part may block.
    pub min_index: Index,
    pub wait: Duration,
    pub parts: Vec<Part>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// The query's own, which all servers have.
    Plain,
    /// The server sends only the hash of a large response.
    Shared,
    /// It sends a large response too, as the changes to the first held one.
    Transfer,
    /// This server waits until its response has another hash, or the token's permissions change.
    Follow(SocketAddr, Digest),
}

pub struct Part {
    pub question: Arc<Question>,
    /// The newest comes first.
    pub held: Vec<Arc<Response>>,
    /// Whether it counts against the agent's rate limit.
    pub is_counted: bool,
    /// The hash of the cached response that this call refreshes. A change of permissions alters that without a new index.
    pub cached: Option<Digest>,
}

#[derive(Debug, Clone)]
pub enum Outcome {
    Found(Found),
    /// The hash of a response that was not sent.
    Named(Digest, QueryMeta),
    /// The server has not run the read.
    Declined,
    Failed(Failure),
}

/// What the reads of one call have in common. Without a query, it is the lane of all small responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane {
    is_stale: bool,
    query: Option<Digest>,
}

/// Who gets the result of a fetch.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Owner {
    Reader(ReadId),
    Cache(Digest),
    Follower(SocketAddr, Digest),
    Outage,
    Review,
}

/// One question on its way to an answer. That may take several calls.
struct Fetch {
    owner: Owner,
    question: Arc<Question>,
    mode: ReadMode,
    min_index: Index,
    until: Duration,
    lane: Option<Lane>,
    /// The current call, or the last one.
    call: Option<Serial>,
}

struct Running {
    method: Method,
    lane: Option<Lane>,
    sent: Duration,
    fetches: Vec<Serial>,
}

#[derive(Default)]
struct Queue {
    waiting: BTreeSet<Serial>,
    /// These wait for the end of the transfer, which may bring their response.
    after_transfer: BTreeSet<Serial>,
    transfer: Option<Serial>,
    /// The last call, and until when the next one waits for it.
    last: Option<(Serial, Duration)>,
    is_gathering: bool,
}

#[derive(Default)]
pub(crate) struct Calls {
    fetches: BTreeMap<Serial, Fetch>,
    running: BTreeMap<Serial, Running>,
    lanes: BTreeMap<Lane, Queue>,
}

impl Answers {
    /// With `blocking`, the server waits for a higher index until that time.
    pub(crate) fn fetch(
        &mut self,
        owner: Owner,
        question: &Arc<Question>,
        mode: ReadMode,
        blocking: Option<(Index, Duration)>,
    ) -> Serial {
        let id = self.next_serial();
        let (min_index, until) = blocking.unwrap_or_default();
        let fetch = Fetch { owner, question: Arc::clone(question), mode, min_index, until, lane: None, call: None };
        self.calls.fetches.insert(id, fetch);

        let is_large = self.store.responses(&question.query).next().is_some_and(|newest| newest.body.is_large());
        match (owner, question.sharing) {
            (Owner::Follower(server, digest), _) => drop(self.send(Method::Follow(server, digest), None, vec![id])),
            (_, Sharing::None) => drop(self.send(Method::Plain, None, vec![id])),
            _ if !min_index.is_zero() => drop(self.send(Method::Shared, None, vec![id])),
            (_, sharing) => self.enqueue(id, is_large || sharing == Sharing::SameQuery),
        }
        id
    }

    pub(crate) fn cancel(&mut self, id: Serial) {
        let Some(fetch) = self.calls.fetches.remove(&id) else { return };
        if let Some(queue) = fetch.lane.and_then(|lane| self.calls.lanes.get_mut(&lane)) {
            queue.waiting.remove(&id);
            queue.after_transfer.remove(&id);
        }

        let is_needless = |call: &Running| !call.fetches.iter().any(|other| self.calls.fetches.contains_key(other));
        if let Some(call) = fetch.call.filter(|call| self.calls.running.get(call).is_some_and(is_needless)) {
            self.effects.push(Effect::Cancel(call));
            self.end_call(call);
        }
    }

    fn enqueue(&mut self, id: Serial, needs_own_lane: bool) {
        let Some(fetch) = self.calls.fetches.get_mut(&id) else { return };
        let lane =
            Lane { is_stale: fetch.mode == ReadMode::Stale, query: needs_own_lane.then_some(fetch.question.query) };
        fetch.lane = Some(lane);
        fetch.min_index = Index(0);

        let queue = self.calls.lanes.entry(lane).or_default();
        let lacks_body = fetch.call.is_some() && queue.transfer.is_some();
        if lacks_body { &mut queue.after_transfer } else { &mut queue.waiting }.insert(id);
        self.drive_lane(lane);
    }

    pub(crate) fn drive_lane(&mut self, lane: Lane) {
        let Some(queue) = self.calls.lanes.get_mut(&lane).filter(|queue| !queue.is_gathering) else { return };
        match queue.last {
            None if queue.waiting.is_empty() && queue.transfer.is_none() => drop(self.calls.lanes.remove(&lane)),
            _ if queue.waiting.is_empty() => {}
            Some((_, due)) if self.now.time < due => self.timers.set(Timer::Lane(lane), due),
            _ => {
                queue.is_gathering = true;
                self.timers.clear(Timer::Lane(lane));
                self.effects.push(Effect::Gather(lane));
            }
        }
    }

    pub(crate) fn send_lane(&mut self, lane: Lane) {
        let Some(mut queue) = self.calls.lanes.remove(&lane) else { return };
        let fetches = std::iter::from_fn(|| queue.waiting.pop_first()).take(READS_MAX).collect();
        let transfers = lane.query.is_some() && queue.transfer.is_none();

        if let Some(call) = self.send(if transfers { Method::Transfer } else { Method::Shared }, Some(lane), fetches) {
            queue.last = Some((call, self.now.time + PATIENCE));
            queue.transfer = queue.transfer.or(transfers.then_some(call));
        }
        self.calls.lanes.insert(lane, Queue { is_gathering: false, ..queue });
        self.drive_lane(lane);
    }

    fn send(&mut self, method: Method, lane: Option<Lane>, fetches: Vec<Serial>) -> Option<Serial> {
        let serial = self.next_serial();
        let &Fetch { mode, min_index, until, .. } = self.calls.fetches.get(fetches.first()?)?;

        let part = |id| {
            let fetch = self.calls.fetches.get_mut(id).expect("a cancelled fetch leaves its lane");
            let question = Arc::clone(&fetch.question);
            let is_first = fetch.call.replace(serial).is_none();

            let own = self.store.open(question.key, question.token, serial).kept.as_ref();
            let own = own.map(|kept| Arc::clone(&kept.found.response)).filter(|own| own.query == question.query);
            let mut held: Vec<_> = self.store.responses(&question.query).take(NAMED_MAX).cloned().collect();
            held.extend(own.filter(|own| !held.iter().any(|other| Arc::ptr_eq(own, other))));

            let entry = if let Owner::Cache(key) = &fetch.owner { self.store.peek(key) } else { None };
            let cached = entry.and_then(|entry| entry.kept.as_ref()).map(|kept| kept.found.response.body.digest);

            let is_counted = is_first && matches!(fetch.owner, Owner::Reader(_) | Owner::Cache(_));
            Part { question, held, is_counted, cached }
        };
        let parts = fetches.iter().map(part).collect();

        let wait = until.saturating_sub(self.now.time);
        self.effects.push(Effect::Call(Call { serial, method, mode, min_index, wait, parts }));
        self.calls.running.insert(serial, Running { method, lane, sent: self.now.time, fetches });
        Some(serial)
    }

    fn end_call(&mut self, serial: Serial) -> Option<Running> {
        let call = self.calls.running.remove(&serial)?;
        if let Some(lane) = call.lane
            && let Some(queue) = self.calls.lanes.get_mut(&lane)
        {
            queue.last.take_if(|(last, _)| *last == serial);
            if queue.transfer.take_if(|transfer| *transfer == serial).is_some() {
                queue.waiting.append(&mut queue.after_transfer);
            }
            self.drive_lane(lane);
        }
        Some(call)
    }

    pub(crate) fn take_reply(&mut self, serial: Serial, server: Option<SocketAddr>, outcomes: Vec<Outcome>) {
        let Some(call) = self.end_call(serial) else { return };

        for (id, outcome) in call.fetches.iter().zip(outcomes) {
            let Some(fetch) = self.calls.fetches.get(id) else { continue };
            let question = Arc::clone(&fetch.question);
            let blocks = !fetch.min_index.is_zero();

            let result = match (self.with_held(&question, outcome), call.method) {
                (Outcome::Found(found), _) => {
                    let read_at = if blocks { self.now.time } else { call.sent };
                    let current_at = read_at.saturating_sub(found.meta.last_contact);
                    let new = Kept { found, call: serial, sent: call.sent, received: self.now.time, current_at };
                    Ok(self.take_found(&question, new, server, blocks))
                }
                (Outcome::Failed(failure), _) => Err(failure),
                (outcome, method) => {
                    match (outcome, method) {
                        (Outcome::Declined, Method::Follow(..)) => self.rest(question.key),
                        (_, Method::Follow(..)) => self.stop_following(question.key),
                        (Outcome::Named(..), Method::Shared) => self.enqueue(*id, true),
                        _ => drop(self.send(Method::Plain, None, vec![*id])),
                    }
                    continue;
                }
            };
            self.finish_fetch(*id, result);
        }
    }

    fn with_held(&self, question: &Question, outcome: Outcome) -> Outcome {
        let Outcome::Named(digest, meta) = outcome else { return outcome };
        self.store
            .response(&question.query, &digest)
            .map_or(outcome, |response| Outcome::Found(Found { response, meta }))
    }

    fn take_found(&mut self, question: &Arc<Question>, new: Kept, server: Option<SocketAddr>, blocks: bool) -> Found {
        let QueryMeta { mode, known_leader, last_contact, .. } = new.found.meta;
        let is_stale = mode == ReadMode::Stale;
        let is_discovery = question.shape.is_discovery();
        let sent = new.sent;

        // A blocking read must learn of an index that a restore has lowered.
        let found = self.keep(question, new, is_discovery && is_stale && !(blocks && known_leader));

        match server {
            _ if !is_stale => self.reached_leader(),
            _ if !known_leader && is_discovery => self.doubt(),
            Some(server) if known_leader && !blocks => self.note_contact(question, server, sent, last_contact),
            _ => {}
        }
        found
    }

    fn finish_fetch(&mut self, id: Serial, result: Result<Found, Failure>) {
        let Some(Fetch { owner, question, .. }) = self.calls.fetches.remove(&id) else { return };
        let cause = result.as_ref().err().map(|failure| failure.cause);

        match owner {
            Owner::Reader(id) => self.woken.push_back((id, Event::Fetched(result))),
            Owner::Cache(key) => self.take_refresh(key, result),
            Owner::Follower(..) => self.renew_follower(&question, result.ok()),
            Owner::Outage => self.end_inquiry(question.key),
            Owner::Review => self.take_reread(cause),
        }
        cause.into_iter().for_each(|cause| self.forget_refused(&question, cause));
    }
}
