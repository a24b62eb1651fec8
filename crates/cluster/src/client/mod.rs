//! Runs a client agent's [`Answers`]: passes its reads in (`read.rs`), and makes its calls (`calls.rs`) and probes.
//!
//! Invariants: one lock is held, for one input. Decoding, rendering and I/O run outside of it. An answer that needs no
//! call changes no thread.
//!
//! Not here: gossip and the disk (`agent`).

mod calls;
mod held;
mod probes;
mod read;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use answers::{Answer, Answers, Effect, Input, Note, Now, ReadId, Refusal, Serial};
use metrics::{counter, gauge};
use net::gathering::Gathering;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

pub use self::held::{Answered, Held, Rendering};
use self::read::token_digest;
pub use self::read::{Cached, Leeway};
use crate::route::call::Request;
use crate::tokens::lookup::TokenCache;
use crate::{Error, Route};

/// Which discovery reads are answered without servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offline {
    Never,
    StaleReads,
    DefaultReads,
}

pub struct ClientAnswers {
    /// It has no listener, because the results of its calls are inputs already.
    route: Route,
    tokens: TokenCache,
    pub(crate) offline: Offline,
    started: Instant,
    runtime: Handle,
    locked: Mutex<Locked>,
    /// Notified when the nodes to observe may have changed. Each of these four has one task that waits for it.
    pub observed: Notify,
    /// Asks to save a snapshot, and for [`Input::Saved`].
    pub unsaved: Notify,
    /// The same for the changes, and [`Input::ChangesSaved`].
    pub unsaved_changes: Notify,
    /// Notified when an outage ends.
    pub ended: Notify,
}

struct Locked {
    answers: Answers,
    effects: VecDeque<Effect>,
    next_read: ReadId,
    readers: HashMap<ReadId, oneshot::Sender<Result<Answer, Refusal>>>,
    calls: HashMap<Serial, AbortHandle>,
    gathering: Gathering,
    /// The task that gives the next tick, and when.
    alarm: Option<(Duration, AbortHandle)>,
}

impl ClientAnswers {
    pub(crate) fn new(route: Route, tokens: TokenCache, offline: Offline) -> Arc<Self> {
        let datacenter = route.datacenter().to_owned();
        let locked = Locked {
            answers: Answers::new(answers::Settings {
                datacenter,
                denies_while_down: tokens.denies_while_down(),
                review_interval: tokens.ttl().filter(|_| offline != Offline::Never),
                bytes_max: answers::Settings::BYTES_MAX,
            }),
            effects: VecDeque::new(),
            next_read: 0,
            readers: HashMap::new(),
            calls: HashMap::new(),
            gathering: Gathering::default(),
            alarm: None,
        };

        Arc::new(ClientAnswers {
            route,
            tokens,
            offline,
            started: Instant::now(),
            runtime: Handle::current(),
            locked: Mutex::new(locked),
            observed: Notify::new(),
            unsaved: Notify::new(),
            unsaved_changes: Notify::new(),
            ended: Notify::new(),
        })
    }

    #[must_use]
    pub fn now(&self) -> Now {
        Now { time: self.started.elapsed(), wall: server::wall_clock().unix_seconds(), dice: rand::random() }
    }

    /// All reads wait meanwhile.
    pub fn look<T>(&self, look: impl FnOnce(&Answers) -> T) -> T {
        look(&self.locked.lock().answers)
    }

    pub fn handle(self: &Arc<Self>, input: Input) {
        self.handle_locked(&mut self.locked.lock(), input);
    }

    /// Notes what a request has shown. A write that has failed may still have been executed.
    pub(crate) fn note_end(self: &Arc<Self>, request: Request<'_>, error: Option<&Error>) {
        if request.spec.may_change_discovery() {
            self.handle(Input::Wrote);
        }

        match error {
            None if request.spec.needs_leader(request.mode) => self.handle(Input::ReachedLeader),
            Some(error) if error.is_unknown_token() => {
                self.handle(Input::UnknownToken(token_digest(request.may.secret())))
            }
            _ => {}
        }
    }

    fn handle_locked(self: &Arc<Self>, locked: &mut Locked, input: Input) {
        match &input {
            Input::Replied { call, .. } => drop(locked.calls.remove(call)),
            Input::Cancelled(id) => drop(locked.readers.remove(id)),
            Input::Tick => locked.alarm.take().into_iter().for_each(|(_, task)| task.abort()),
            _ => {}
        }

        let now = self.now();
        locked.answers.handle(now, input, &mut locked.effects);
        while let Some(effect) = locked.effects.pop_front() {
            self.perform(locked, now, effect);
        }
        self.set_alarm(locked);
    }

    fn perform(self: &Arc<Self>, locked: &mut Locked, now: Now, effect: Effect) {
        match effect {
            Effect::End(id, result) => drop(locked.readers.remove(&id).map(|reader| reader.send(result))),
            // The requests that have arrived already get their turn first, and join this call.
            Effect::Gather(lane) if locked.gathering.should_yield() => drop(self.spawn(async move |_| {
                tokio::task::yield_now().await;
                Input::Gathered(lane)
            })),
            Effect::Gather(lane) => locked.answers.handle(now, Input::Gathered(lane), &mut locked.effects),
            Effect::Call(call) => {
                if call.parts.len() > 1 {
                    locked.gathering.note_gain();
                }
                locked.calls.insert(call.serial, self.spawn(|route| calls::make(route, call)));
            }
            Effect::Cancel(call) => locked.calls.remove(&call).into_iter().for_each(|task| task.abort()),
            Effect::ReadToken(serial, question) => {
                let tokens = self.tokens.clone();
                drop(self.spawn(move |route| probes::token(route, tokens, serial, question)))
            }
            Effect::Probe => drop(self.spawn(probes::leader)),
            Effect::DoubtServer => self.route.servers().into_iter().for_each(crate::Servers::doubt_first),
            Effect::Correct(job) => drop(self.spawn(async move |_| Input::Corrected(job.run()))),
            Effect::Observe => self.observed.notify_one(),
            Effect::Save => self.unsaved.notify_one(),
            Effect::SaveChanges => self.unsaved_changes.notify_one(),
            Effect::Note(note) => self.record(note),
        }
    }

    /// Runs a task whose result is the next input.
    fn spawn<F>(self: &Arc<Self>, work: impl FnOnce(Route) -> F + Send + 'static) -> AbortHandle
    where
        F: Future<Output = Input> + Send,
    {
        let this = Arc::clone(self);
        self.runtime.spawn(async move { this.handle(work(this.route.clone()).await) }).abort_handle()
    }

    /// Most inputs only postpone the deadline. Waking too early is cheaper than moving the timer each time.
    fn set_alarm(self: &Arc<Self>, locked: &mut Locked) {
        let is_earlier = |due: &Duration| locked.alarm.as_ref().is_none_or(|(set, _)| due < set);
        let Some(due) = locked.answers.deadline().filter(is_earlier) else { return };

        let at = self.started + due;
        let task = self.spawn(async move |_| {
            sleep_until(at).await;
            Input::Tick
        });
        locked.alarm.replace((due, task)).into_iter().for_each(|(_, task)| task.abort());
    }

    fn record(&self, note: Note) {
        match note {
            Note::OutageBegan => {
                tracing::warn!(target: "agent.offline", "no leader can be reached; discovery is answered from what this agent last saw");
            }
            Note::OutageEnded => {
                tracing::info!(target: "agent.offline", "a leader can be reached again");
                self.ended.notify_one();
            }
            Note::HeldQueries(count) => gauge!("curule.client.held_responses").set(count as f64),
            Note::CacheEntries(count) => gauge!("consul.cache.entries_count").set(count as f64),
            Note::CacheFetch { has_failed: false } => counter!("consul.cache.fetch_success").increment(1),
            Note::CacheFetch { has_failed: true } => counter!("consul.cache.fetch_error").increment(1),
            Note::CacheExpiry => counter!("consul.cache.evict_expired").increment(1),
        }
    }
}
