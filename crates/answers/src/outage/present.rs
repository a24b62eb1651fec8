//! The steps of a read whose answer is from memory or is corrected.
//!
//! Invariants: an answer from memory is never empty, and never older than the one that the client has. Only `?cached`
//! repeats an empty answer, if a server has given it to the same query.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use state::{Index, ReadMode};

use super::reach::Reach;
use super::{Basis, Job, Shown, View};
use crate::calls::Owner;
use crate::file::Urgency;
use crate::reader::{Event, PATIENCE, Reader, Step};
use crate::{Answer, Answers, Digest, Effect, Origin, Question, Read, Refusal};

/// Servers without a leader may have newer answers. They are asked this often for a name that is read.
const INQUIRY_INTERVAL: Duration = Duration::from_secs(10);
const INQUIRIES_MAX: usize = 1024;

impl Answers {
    /// Whether an answer of the servers is corrected, or gets an index of ours.
    pub(crate) fn needs_view(&self, read: &Read) -> bool {
        let is_ahead = || self.store.peek(&read.question.key).is_some_and(|entry| entry.shown.is_some());
        read.question.shape.has_health() && (read.takes_memory() && self.corrects() || is_ahead())
    }

    /// `None` if the read goes to the servers.
    pub(crate) fn begin_in_outage(&mut self, reader: &mut Reader) -> Option<Step> {
        let reach = self.outage.reach;
        let Some(basis) = (self.is_down() || reach == Reach::Starting).then(|| self.recall(&reader.read))? else {
            let answer = (reach == Reach::Lost).then(|| self.cached_nothing(&reader.read))??;
            let waits = answer.found.meta.index == reader.read.min_index && self.now.time < reader.deadline;
            return Some(if waits { self.watch(reader, None, Some(reader.deadline)) } else { Poll::Ready(Ok(answer)) });
        };

        let until =
            if let Reach::Leaderless(since) = reach { self.inquire(&reader.read.question, since) } else { None };
        let waits = reach == Reach::Starting || until.is_some();
        Some(if waits { self.watch(reader, None, until) } else { self.present(reader, basis) })
    }

    /// Returns until when readers wait for the result. They do so only once in an outage.
    fn inquire(&mut self, question: &Arc<Question>, since: Duration) -> Option<Duration> {
        let now = self.now.time;
        let entry = self.store.open(question.key, question.token, self.serial + 1);
        let is_first = entry.asked_at < since;
        let is_due = is_first || now >= entry.asked_at + INQUIRY_INTERVAL;

        let inquiries = &mut self.outage.inquiries;
        if is_due && inquiries.len() < INQUIRIES_MAX && !inquiries.contains_key(&question.key) {
            entry.asked_at = now;
            inquiries.insert(question.key, if is_first { now + PATIENCE } else { now });
            self.fetch(Owner::Outage, question, ReadMode::Stale, None);
        }
        self.outage.inquiries.get(&question.key).copied().filter(|until| now < *until)
    }

    pub(crate) fn end_inquiry(&mut self, key: Digest) {
        self.outage.inquiries.remove(&key);
        self.wake_watchers(|reader| reader.read.question.key == key && reader.fetch.is_none());
    }

    pub(crate) fn present(&mut self, reader: &mut Reader, basis: Box<Basis>) -> Step {
        let question = Arc::clone(&reader.read.question);
        let real = basis.answer.found.meta.index;
        if let Some(refusal) = self.refusal(&question).filter(|_| basis.kept.is_some()) {
            return Poll::Ready(Err(refusal));
        }

        let entry = self.store.open(question.key, question.token, self.serial + 1);
        if !question.shape.has_health() {
            let is_older = real < reader.read.min_index;
            return if is_older { self.give_up(reader, None) } else { self.conclude(reader, basis.answer, real, None) };
        }

        // If the sightings change faster than they are applied, a read that does not block takes the view that there is.
        let latest = *reader.patient_until.get_or_insert(self.now.time + PATIENCE);
        let is_late = self.now.time >= latest + PATIENCE && reader.read.min_index.is_zero();
        let is_current = |view: &View| is_late || self.outage.sightings.is_unchanged(&view.nodes, view.version);
        let Some(view) = entry.view.as_deref().filter(|view| view.stamp == basis.stamp() && is_current(view)) else {
            return self.await_view(reader, basis);
        };

        // With parts of newer answers, it is not the servers' answer at their index.
        let is_mixed = basis.kept.as_ref().is_some_and(|kept| kept.found.meta.index != real);
        let last_resort = view.last_resort.as_ref().filter(|_| reader.read.falls_back && basis.kept.is_some());
        let is_corrected = view.is_corrected || is_mixed || last_resort.is_some();
        let shown = Shown::next(entry.shown, real, view.content, is_corrected);
        let mut answer = basis.answer.clone();
        answer.found.response = Arc::clone(last_resort.unwrap_or(&view.response));
        answer.found.meta.index = shown.map_or(real, |shown| shown.index);
        // A default read that names a leader must be the leader's answer.
        answer.found.meta.known_leader &= reader.read.allows_stale() || !view.is_corrected;

        if view.is_corrected && basis.kept.is_none() {
            self.outage.note_correction(view.revives, self.now.time);
        }

        let nodes = Arc::clone(&view.nodes);
        let is_useless = view.is_void && last_resort.is_none() || answer.found.meta.index < reader.read.min_index;
        let has_lost_last = view.is_void && view.serves;
        let empties_list = !view.serves && basis.corrects && answer.found.meta.index > reader.read.min_index;
        if let Some(until) = self.await_reports(&nodes, latest) {
            return self.watch(reader, Some(nodes), Some(until));
        }
        if is_useless && basis.kept.is_some() {
            return self.give_up(reader, Some(nodes));
        }

        // A server without a leader cannot learn that the last instance has failed.
        if has_lost_last && basis.kept.is_none() && self.is_down() && !basis.answer.found.meta.known_leader {
            reader.has_failed = true;
            return self.give_up(reader, Some(nodes));
        }

        // After a partition, the catalog first has all nodes as failed. A blocking query keeps its list until that is over.
        if empties_list && basis.kept.is_none() && self.now.time < self.outage.unsettled_until.min(reader.deadline) {
            return self.watch(reader, Some(nodes), Some(reader.deadline.min(self.now.time + PATIENCE)));
        }

        self.show(&question, shown, *basis);
        self.conclude(reader, answer, real, Some(nodes))
    }

    fn refusal(&self, question: &Question) -> Option<Refusal> {
        if self.tokens.expiry(&question.token).is_none_or(|expires| expires <= self.now.wall) {
            return Some(Refusal::TokenExpired);
        }
        self.settings.denies_while_down.then_some(Refusal::DownPolicy)
    }

    /// The memory cannot answer. A server without a leader still may.
    fn give_up(&mut self, reader: &mut Reader, nodes: Option<Arc<[String]>>) -> Step {
        if !reader.has_failed && self.outage.reach != Reach::Lost {
            return self.ask(reader, Index(0));
        }
        if self.now.time >= reader.deadline || !self.is_down() {
            return Poll::Ready(self.cached_nothing(&reader.read).ok_or(Refusal::CannotKnow));
        }

        // After an error, consul-template pauses for up to a minute, and would miss the return of an instance.
        reader.has_failed = false;
        reader.patient_until = None;
        self.watch(reader, nodes, Some(reader.deadline))
    }

    /// The empty answer that a server has given to this `?cached` read, unless the agent has shown an instance since.
    /// It reveals nothing, so it needs no permissions.
    fn cached_nothing(&mut self, read: &Read) -> Option<Answer> {
        let caching = read.caching.as_ref()?;
        let has_shown = self.store.peek(&read.question.key).is_some_and(|entry| entry.shown.is_some());
        let found = self.read_entry(&caching.key)?;

        let age = self.cache.age(&caching.key, self.now.time).unwrap_or_default();
        let is_usable = caching.accepts(age, true) && found.meta.index >= read.min_index && !has_shown;
        (found.response.is_empty && is_usable).then_some(Answer { found, origin: Origin::Cache(age) })
    }

    fn await_view(&mut self, reader: &mut Reader, basis: Box<Basis>) -> Step {
        let readers = self.outage.jobs.entry(reader.read.question.key).or_insert_with(|| {
            self.effects.push(Effect::Correct(Box::new(Job {
                question: Arc::clone(&reader.read.question),
                basis: (*basis).clone(),
                sightings: Arc::clone(&self.outage.sightings),
                datacenter: self.settings.datacenter.clone(),
            })));
            BTreeSet::new()
        });

        readers.insert(reader.id);
        reader.basis = Some(basis);
        Poll::Pending
    }

    pub(crate) fn take_view(&mut self, view: Box<View>) {
        let readers = self.outage.jobs.remove(&view.key).unwrap_or_default();
        self.woken.extend(readers.into_iter().map(|id| (id, Event::Corrected)));

        self.store.open(view.key, view.token, self.serial + 1);
        self.store.change(view.key, |entry| entry.view = Some(view));
    }

    /// Observes these nodes from now on. Returns until when a read waits for their first news.
    fn await_reports(&mut self, nodes: &[String], latest: Duration) -> Option<Duration> {
        if self.is_down() && !self.outage.sightings.has_all(nodes) {
            Arc::make_mut(&mut self.outage.sightings).want(nodes, latest);
            self.effects.push(Effect::Observe);
        }
        self.outage.sightings.awaited_until(nodes).map(|until| until.min(latest)).filter(|until| self.now.time < *until)
    }

    fn show(&mut self, question: &Arc<Question>, shown: Option<Shown>, basis: Basis) {
        let Some(entry) = self.store.get(&question.key) else { return };
        let has_changed = std::mem::replace(&mut entry.shown, shown) != shown;

        // A form that a wider one has answered must keep its index too.
        if entry.kept.is_none() && basis.kept.is_some() && shown.is_some() {
            self.store.change(question.key, |entry| entry.kept = basis.kept);
            self.make_lasting(question);
        }
        if has_changed {
            self.mark_unsaved(if shown.is_some_and(Shown::must_be_saved) { Urgency::Urgent } else { Urgency::Soon });
        }
    }
}
