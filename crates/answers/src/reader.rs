//! The steps of one read: to the cache, a busy name or the servers, and in an outage to memory.
//!
//! Invariants: a reader that has not ended waits for a call, a correction or a timer.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use state::catalog::ServiceQuery;
use state::health::HealthFilter;
use state::{Index, ReadMode};

use crate::calls::Owner;
use crate::outage::Basis;
use crate::timers::Timer;
use crate::{
    Answer, Answers, Caching, Cause, Effect, Failure, Found, Origin, Question, Read, ReadId, Refusal, Serial, Shape,
};

/// If the servers take longer to answer, they are probed. A first lookup in an outage waits as long for news.
pub(crate) const PATIENCE: Duration = Duration::from_millis(300);

pub(crate) type Step = Poll<Result<Answer, Refusal>>;

#[derive(Clone)]
pub(crate) enum Event {
    Again,
    Fetched(Result<Found, Failure>),
    Corrected,
    /// Its cached entry is gone.
    Uncached,
    /// An outage has begun, changed or ended.
    Reach,
    OtherCluster,
}

pub(crate) struct Reader {
    pub id: ReadId,
    pub read: Read,
    pub deadline: Duration,
    pub fetch: Option<Serial>,
    /// The servers' index that it waits to see exceeded. The client's index may be one of ours.
    awaited: Index,
    /// The servers' index when it began to wait. A lower one means that they were restored.
    first_index: Option<Index>,
    /// A stale answer was older than `max_stale`.
    needs_leader: bool,
    has_waited: bool,
    /// It has asked for the failing instances too, so the answer must go through a view.
    is_unfiltered: bool,
    /// It has turned to memory because a call has failed.
    pub has_failed: bool,
    /// Set while it waits for a correction.
    pub basis: Option<Box<Basis>>,
    /// Until when it waits for the first reports.
    pub patient_until: Option<Duration>,
}

impl Read {
    pub(crate) fn allows_stale(&self) -> bool {
        self.mode == ReadMode::Stale || self.caching.is_some()
    }

    pub(crate) fn takes_memory(&self) -> bool {
        self.question.shape.is_discovery() && (self.allows_stale() || self.falls_back)
    }
}

impl Answers {
    pub(crate) fn add_reader(&mut self, id: ReadId, read: Read) {
        self.note_secret(&read.question);

        let reader = Reader {
            id,
            deadline: self.now.time + if read.min_index.is_zero() { Duration::ZERO } else { read.wait },
            read,
            fetch: None,
            awaited: Index(0),
            first_index: None,
            needs_leader: false,
            has_waited: false,
            is_unfiltered: false,
            has_failed: false,
            basis: None,
            patient_until: None,
        };
        let mut reader = Box::new(reader);
        let step = self.begin(&mut reader);
        self.settle(reader, step);
    }

    pub(crate) fn remove_reader(&mut self, id: ReadId) {
        if let Some(mut reader) = self.readers.remove(&id) {
            self.stop_waiting(&mut reader);
        }
    }

    pub(crate) fn run_readers(&mut self) {
        while let Some((id, event)) = self.woken.pop_front() {
            let Some(mut reader) = self.readers.remove(&id) else { continue };
            let step = if self.concerns(&reader, &event) { self.resume(&mut reader, event) } else { Poll::Pending };
            self.settle(reader, step);
        }
    }

    fn settle(&mut self, reader: Box<Reader>, step: Step) {
        match step {
            Poll::Pending => drop(self.readers.insert(reader.id, reader)),
            Poll::Ready(result) => self.effects.push(Effect::End(reader.id, result)),
        }
    }

    fn concerns(&self, reader: &Reader, event: &Event) -> bool {
        match event {
            Event::Corrected => reader.basis.is_some(),
            // It does not leave a call for nothing.
            Event::Reach if reader.fetch.is_some() && !self.outage.is_watcher(reader.id) => {
                self.is_down() && self.recall(&reader.read).is_some()
            }
            _ => true,
        }
    }

    fn resume(&mut self, reader: &mut Reader, event: Event) -> Step {
        self.stop_waiting(reader);

        match (event, reader.basis.take()) {
            (Event::Fetched(result), _) => return self.take_result(reader, result),
            (Event::Corrected, Some(basis)) => return self.present(reader, basis),
            (Event::Uncached, _) => reader.read.caching.iter_mut().for_each(|caching| caching.rights = None),
            // The client's index means nothing there.
            (Event::OtherCluster, _) => reader.deadline = self.now.time,
            _ => {}
        }
        self.begin(reader)
    }

    fn stop_waiting(&mut self, reader: &mut Reader) {
        reader.fetch.take().into_iter().for_each(|fetch| self.cancel(fetch));
        self.timers.clear(Timer::Reader(reader.id));
        self.timers.clear(Timer::SlowRead(reader.id));
        self.outage.forget(reader);

        if let Some(readers) = reader.read.caching.as_ref().and_then(|caching| self.cache.readers(&caching.key)) {
            readers.remove(&reader.id);
        }
    }

    fn begin(&mut self, reader: &mut Reader) -> Step {
        reader.awaited = Index(0);
        if let Some(step) = self.begin_in_outage(reader) {
            return step;
        }

        // The index that the client knows may be one of ours, so the servers cannot wait for it.
        let is_own = self.needs_view(&reader.read) || reader.first_index.is_some();
        self.ask(reader, if is_own { Index(0) } else { reader.read.min_index })
    }

    /// Gets an answer of the servers whose index is above this one.
    pub(crate) fn ask(&mut self, reader: &mut Reader, index: Index) -> Step {
        reader.awaited = if self.now.time < reader.deadline { index } else { Index(0) };
        let is_stale = reader.read.allows_stale() && !reader.needs_leader;
        let blocks = !reader.awaited.is_zero();

        reader.is_unfiltered = false;
        if let Some(caching) = reader.read.caching.clone().filter(|_| is_stale)
            && let Some(step) = self.ask_cache(reader, &caching, false)
        {
            return step;
        }

        let unfiltered = self.unfiltered(&reader.read);
        reader.is_unfiltered = unfiltered.is_some();
        let question = unfiltered.unwrap_or_else(|| Arc::clone(&reader.read.question));

        let may_be_busy = is_stale && !blocks && reader.read.caching.is_none();
        if may_be_busy && let Some(found) = self.busy_answer(&question, reader.read.max_stale) {
            return self.deliver(reader, Answer { found, origin: Origin::Busy });
        }

        let mode = match reader.read.mode {
            _ if is_stale => ReadMode::Stale,
            ReadMode::Stale | ReadMode::Default => ReadMode::Default,
            ReadMode::Consistent => ReadMode::Consistent,
        };
        let blocking = Some((reader.awaited, reader.deadline));
        reader.fetch = Some(self.fetch(Owner::Reader(reader.id), &question, mode, blocking));

        if !blocks && reader.read.takes_memory() {
            self.timers.set(Timer::SlowRead(reader.id), self.now.time + PATIENCE);
        }
        Poll::Pending
    }

    /// After a partition, the servers may take running nodes for failed, and filter their instances out. So the agent
    /// asks for all instances, corrects them, and then filters them itself.
    fn unfiltered(&self, read: &Read) -> Option<Arc<Question>> {
        let Shape::Instances(query) = &read.question.shape else { return None };
        let is_needed = self.corrects() && read.takes_memory() && query.health_filter_type != HealthFilter::All;

        let all = is_needed.then(|| ServiceQuery { health_filter_type: HealthFilter::All, ..(**query).clone() })?;
        (read.question.lookup)(&read.question, all).map(Arc::new)
    }

    /// `None` if the reader needs a call of its own.
    fn ask_cache(&mut self, reader: &mut Reader, caching: &Caching, has_failed: bool) -> Option<Step> {
        // After an outage, the cache may need some seconds to find the servers again.
        let is_outdated = if caching.is_followed() { self.corrects() } else { self.is_down() };
        if caching.rights.is_none() || reader.read.takes_memory() && is_outdated {
            return None;
        }

        let found = self.subscribe(&reader.read.question, caching);
        let age = self.cache.age(&caching.key, self.now.time);
        match found {
            Some(_) if let Some(until) = self.cache.awaited_until(&caching.key, self.now.time) => {
                self.timers.set(Timer::Reader(reader.id), until);
            }
            Some(found) if caching.is_followed() && found.meta.index <= reader.awaited => {
                self.timers.set(Timer::Reader(reader.id), reader.deadline);
            }
            Some(found) if caching.accepts(age.unwrap_or_default(), has_failed) => {
                let age = age.or((!reader.has_waited).then_some(Duration::ZERO));
                return Some(self.deliver(reader, Answer { found, origin: age.map_or(Origin::Server, Origin::Cache) }));
            }
            None if caching.is_followed() => self.timers.set(Timer::SlowRead(reader.id), self.now.time + PATIENCE),
            _ => return None,
        }

        reader.has_waited = true;
        self.cache.readers(&caching.key)?.insert(reader.id);
        Some(Poll::Pending)
    }

    fn take_result(&mut self, reader: &mut Reader, result: Result<Found, Failure>) -> Step {
        match &result {
            Ok(_) if reader.is_unfiltered => {}
            Err(failure) if reader.is_unfiltered => self.forget_refused(&reader.read.question, failure.cause),
            _ => reader.read.caching.iter().for_each(|caching| self.cache_on_request(caching, &result)),
        }
        let failure = match result {
            Ok(found) => return self.deliver(reader, Answer { found, origin: Origin::Server }),
            Err(failure) => failure,
        };

        if let Cause::Down(heard) = failure.cause
            && let Some(basis) = self.recall(&reader.read)
        {
            self.hear(heard);
            reader.awaited = Index(0);
            reader.has_failed = true;
            return self.present(reader, basis);
        }

        let on_request = reader.read.caching.clone().filter(|own| !own.is_followed() && self.cache.has(&own.key));
        let cached = on_request.filter(|_| !reader.needs_leader).and_then(|own| self.ask_cache(reader, &own, true));
        cached.unwrap_or(Poll::Ready(Err(Refusal::Failed(failure))))
    }

    /// Goes on with an answer of the servers.
    fn deliver(&mut self, reader: &mut Reader, answer: Answer) -> Step {
        let meta = answer.found.meta;
        let limit = reader.read.max_stale.filter(|_| reader.read.mode == ReadMode::Stale && !reader.needs_leader);

        if limit.is_some_and(|limit| meta.last_contact > limit) {
            reader.needs_leader = true;
            self.ask(reader, reader.awaited)
        } else if reader.is_unfiltered || self.needs_view(&reader.read) {
            let corrects = reader.read.takes_memory() && self.corrects();
            self.present(reader, Basis::of(answer, corrects))
        } else {
            self.conclude(reader, answer, meta.index, None)
        }
    }

    /// Ends the read, or waits for a change. `real` is the servers' index. The sightings of `nodes` may change the answer.
    pub(crate) fn conclude(
        &mut self,
        reader: &mut Reader,
        answer: Answer,
        real: Index,
        nodes: Option<Arc<[String]>>,
    ) -> Step {
        let has_ended_at_server = !reader.awaited.is_zero() && real <= reader.awaited;
        let is_restored = real < *reader.first_index.get_or_insert(real);
        let is_new = answer.found.meta.index > reader.read.min_index;
        if is_new || is_restored || has_ended_at_server || self.now.time >= reader.deadline {
            return Poll::Ready(Ok(answer));
        }

        reader.has_failed = false;
        reader.patient_until = None;
        if matches!(answer.origin, Origin::Memory(_)) {
            return self.watch(reader, nodes, Some(reader.deadline));
        }
        match self.ask(reader, real) {
            Poll::Pending => self.watch(reader, nodes, None),
            ended @ Poll::Ready(_) => ended,
        }
    }
}
