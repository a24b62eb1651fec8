//! The writes of one agent, with the production table of receipts and the production rules for repeats.
//!
//! Requests are lost, delayed and duplicated, and responses are lost. Callers hang up. The leader refuses some writes
//! before it proposes them. The table is loaded from snapshots, and in some runs it expires or is restored.
//!
//! Not here: the way to the leader (`routing.rs`).

use ::cluster::Error;
use ::cluster::route::receipt::{Next, Repeats};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use replica::codec;
use state::receipt::{OpenWrites, Skip, WriteId};
use state::tombstone::TombstoneRequest;
use state::{Command, Index, Level, Limits, Outcome, State};

const STEPS: usize = 400;

/// A rule that is broken on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    RepeatGetsNewNumber,
    RepeatGetsNewIndex,
    RepeatHasNoBarrier,
    RefusalPrecedesLookup,
    WriteIsNeverClosed,
    WriteIsClosedEarly,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Invariant {
    AtMostOnce,
    /// A success has the result of the execution. A refused write is never executed.
    AnswerIsTrue,
    /// A write that was given up is not executed after a later one.
    NoLateWrite,
    /// Unless the table forgets, each caller that waits learns the outcome.
    OutcomeIsKnown,
}

struct Write {
    id: WriteId,
    repeats: Repeats,
    /// Counts the requests, because each has its own stream.
    requests: u32,
    is_executed: bool,
    is_refused: bool,
    /// How many writes had begun when this one ended.
    ended_before: Option<usize>,
}

#[derive(Clone)]
struct Request {
    write: usize,
    id: WriteId,
    /// `None` if its response reaches no caller.
    stream: Option<u32>,
    is_proposed: bool,
}

struct World {
    rng: StdRng,
    bug: Option<Bug>,
    forgets: bool,
    state: State,
    open: OpenWrites,
    numbers: u64,
    writes: Vec<Write>,
    network: Vec<Request>,
    recalls: u32,
}

/// Returns how many repeats have found a receipt, or the invariant that was broken first.
pub fn run(seed: u64, bug: Option<Bug>) -> Result<u32, Invariant> {
    let mut world = World {
        rng: StdRng::seed_from_u64(seed),
        bug,
        forgets: seed.is_multiple_of(2),
        state: State::default(),
        open: OpenWrites::default(),
        numbers: 0,
        writes: Vec::new(),
        network: Vec::new(),
        recalls: 0,
    };
    (0..STEPS).try_for_each(|_| world.step()).map(|()| world.recalls)
}

impl World {
    fn step(&mut self) -> Result<(), Invariant> {
        let next = Index(self.state.applied().0 + 1);
        match self.rng.random_range(0..100) {
            0 if self.forgets => self.state.restored_at(next, Level::LATEST),
            1 if self.forgets => {
                let reap = TombstoneRequest { op: "reap".to_owned(), reap_index: next, ..TombstoneRequest::default() };
                self.state.apply(next, Command::Tombstone(reap));
            }
            2 => {
                let mut snapshot = Vec::new();
                codec::write_snapshot(&self.state, &mut snapshot).expect("memory takes it");
                self.state = codec::read_state(&snapshot[..], Limits::default()).expect("it is intact");
            }
            25.. if !self.network.is_empty() => return self.move_request(),
            _ => {
                let id = self.name();
                let repeats = Repeats::default();
                self.writes.push(Write {
                    id,
                    repeats,
                    requests: 0,
                    is_executed: false,
                    is_refused: false,
                    ended_before: None,
                });
                self.send(self.writes.len() - 1);
            }
        }
        Ok(())
    }

    fn name(&mut self) -> WriteId {
        self.numbers += 1;
        WriteId { number: self.numbers, since: self.state.applied().0, open: self.open.bounds(), ..WriteId::default() }
    }

    fn send(&mut self, write: usize) {
        let Write { id, requests, .. } = &mut self.writes[write];
        *requests += 1;
        self.network.push(Request { write, id: id.clone(), stream: Some(*requests), is_proposed: false });
    }

    fn end(&mut self, write: usize) {
        let begun = self.writes.len();
        self.writes[write].ended_before.get_or_insert(begun);
        if self.bug != Some(Bug::WriteIsNeverClosed) {
            self.open.close(self.writes[write].id.number);
        }
    }

    fn move_request(&mut self) -> Result<(), Invariant> {
        let position = self.rng.random_range(0..self.network.len());
        let request = self.network.swap_remove(position);
        let is_reliable = request.id.attempt > 5;

        match self.rng.random_range(0..20) {
            0 => {
                self.end(request.write);
                self.network.push(request);
                Ok(())
            }
            fault @ 1..=5 if !is_reliable => {
                let copies = fault % 3;
                self.network.extend(std::iter::repeat_n(Request { stream: None, ..request.clone() }, copies));
                self.respond(&request, Err(Error::abandoned()))
            }
            _ if request.is_proposed => self.apply(&request),
            _ => match self.look_up(&request) {
                Some(result) => self.respond(&request, result),
                None => {
                    self.network.push(Request { is_proposed: true, ..request });
                    Ok(())
                }
            },
        }
    }

    /// The leader's steps before it proposes a write. `None` if it does.
    fn look_up(&mut self, Request { id, .. }: &Request) -> Option<Result<Outcome, Error>> {
        let refusal = self.rng.random_bool(0.15).then(|| Err(state::Error::invalid("lock-delay").into()));
        match self.state.admit_write(id) {
            Err(Skip::Applied) if self.bug != Some(Bug::RefusalPrecedesLookup) || refusal.is_none() => {
                self.recalls += 1;
                self.state.recall_write(id).map(|first| Ok(first.outcome))
            }
            Err(Skip::Outdated) => Some(Err(Error::OutdatedIdentity)),
            Ok(()) if id.attempt > 0 && self.bug != Some(Bug::RepeatHasNoBarrier) => {
                self.record(id, None);
                refusal
            }
            _ => refusal,
        }
    }

    fn record(&mut self, id: &WriteId, outcome: Option<&Outcome>) {
        self.state.advance(Index(self.state.applied().0 + 1));
        self.state.record_write(id.clone(), outcome);
    }

    fn apply(&mut self, request: &Request) -> Result<(), Invariant> {
        match self.state.admit_write(&request.id) {
            Err(Skip::Applied) => return self.respond(request, Err(Error::abandoned())),
            Err(Skip::Outdated) => return self.respond(request, Err(Error::OutdatedIdentity)),
            Ok(()) => {}
        }

        let write = &self.writes[request.write];
        let later = write.ended_before.map_or(&[][..], |first| &self.writes[first..]);
        Invariant::AtMostOnce.require(!write.is_executed)?;
        Invariant::AnswerIsTrue.require(!write.is_refused)?;
        Invariant::NoLateWrite.require(!later.iter().any(|later| later.is_executed))?;

        let outcome = Outcome::Created(request.write.to_string());
        self.writes[request.write].is_executed = true;
        self.record(&request.id, Some(&outcome));
        self.respond(request, Ok(outcome))
    }

    fn respond(&mut self, request: &Request, result: Result<Outcome, Error>) -> Result<(), Invariant> {
        let write = &mut self.writes[request.write];
        if request.stream != Some(write.requests) || write.ended_before.is_some() {
            return Ok(());
        }

        match result.map_err(|error| write.repeats.after(error, true, 0.5)) {
            Ok(outcome) => Invariant::AnswerIsTrue.require(outcome == Outcome::Created(request.write.to_string()))?,
            Err(Next::Fail(Error::Refused(_))) => {
                write.is_refused = true;
                Invariant::AnswerIsTrue.require(!write.is_executed)?;
            }
            Err(next @ (Next::Repeat(_) | Next::Rename { .. })) => {
                self.repeat(request.write, matches!(next, Next::Rename { .. }));
                return Ok(());
            }
            Err(_) => Invariant::OutcomeIsKnown.require(self.forgets)?,
        }
        self.end(request.write);
        Ok(())
    }

    fn repeat(&mut self, write: usize, is_renamed: bool) {
        let mut id = WriteId { attempt: self.writes[write].repeats.attempt(), ..self.writes[write].id.clone() };
        if is_renamed || self.bug == Some(Bug::WriteIsClosedEarly) {
            self.open.close(id.number);
        }
        if is_renamed || self.bug == Some(Bug::RepeatGetsNewNumber) {
            id = self.name();
        }
        if self.bug == Some(Bug::RepeatGetsNewIndex) {
            id.since = self.state.applied().0;
        }

        self.writes[write].id = id;
        self.send(write);
    }
}

impl Invariant {
    fn require(self, holds: bool) -> Result<(), Invariant> {
        if holds { Ok(()) } else { Err(self) }
    }
}
