//! Keeps the newest answer to each question, and forgets it when it is refused.
//!
//! Invariants: a late reply replaces no newer one. Only a server that has heard from a leader since can lower an index.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use state::QueryMeta;

use crate::file::Urgency;
use crate::outage::{Form, Sightings};
use crate::reader::Event;
use crate::store::{Class, Entry};
use crate::{Answers, Cause, Digest, Found, Note, ORIGIN, Question, Response, Serial};

/// A known service keeps empty answers only while it has fewer forms, so that lookups of random tags displace nothing.
const EMPTY_FORMS_MAX: usize = 16;

#[derive(Debug, Clone)]
pub(crate) struct Kept {
    pub found: Found,
    /// The last call that has brought it, and the times between which the server has read it.
    pub call: Serial,
    pub sent: Duration,
    pub received: Duration,
    /// When it was last known to be the leader's answer.
    pub current_at: Duration,
}

impl Kept {
    /// The answers may be for different forms of one service.
    pub(crate) fn supersedes(&self, other: &Kept) -> bool {
        let size = |kept: &Kept| kept.found.response.body.bytes.len();
        match self.found.meta.index.cmp(&other.found.meta.index) {
            _ if self.knows_all_of(other) => true,
            _ if other.knows_all_of(self) => false,
            Ordering::Equal if self.sent > other.received => true,
            Ordering::Equal if other.sent > self.received => false,
            // Only the permissions can differ, and nothing tells which are the newer ones.
            Ordering::Equal => size(self) <= size(other),
            order => order.is_gt(),
        }
    }

    fn knows_all_of(&self, other: &Kept) -> bool {
        // Each restart rounds the age of a saved answer up. So it may have arrived just before this process began.
        let is_saved = self.received < ORIGIN;
        let other_arrival = if is_saved { other.received } else { other.received.max(ORIGIN) };

        let is_later = self.sent.saturating_sub(self.found.meta.last_contact) > other_arrival;
        self.found.meta.known_leader && is_later && self.current_at >= other.current_at
    }
}

impl Answers {
    /// Whether it has any answer for an outage.
    #[must_use]
    pub fn has_answers(&self) -> bool {
        self.store.of_class(Class::Lasting).len() > self.cache.len()
    }

    /// Takes a server's answer, and returns that for the reader. With `prefers_newer`, that may be the kept one.
    pub(crate) fn keep(&mut self, question: &Arc<Question>, mut new: Kept, prefers_newer: bool) -> Found {
        let held = self.store.response(&question.query, &new.found.response.body.digest);
        let is_held = held.is_some();
        new.found.response = held.unwrap_or(new.found.response);

        let Some(entry) = self.store.get(&question.key).filter(|entry| entry.born <= new.call) else {
            return new.found;
        };
        let has_lost_rights =
            entry.kept.as_ref().is_some_and(|old| new.found.meta.filtered && !old.found.meta.filtered);
        let found = match &mut entry.kept {
            Some(old) if !(new.supersedes(old) || has_lost_rights && new.found.meta.index >= old.found.meta.index) => {
                let Found { response, meta } = old.found.clone();
                let is_newer = meta.index > new.found.meta.index && response.query == question.query;
                if prefers_newer && is_newer && !has_lost_rights && !response.is_empty {
                    return Found { response, meta: QueryMeta { index: meta.index, ..new.found.meta } };
                }
                return new.found;
            }
            Some(old) if Arc::ptr_eq(&old.found.response, &new.found.response) && !has_lost_rights => {
                *old = Kept { call: old.call.max(new.call), current_at: old.current_at.max(new.current_at), ..new };
                old.found.clone()
            }
            _ => self.replace(question, new, is_held),
        };

        if question.shape.is_discovery() {
            self.note_kept(question, has_lost_rights);
        }
        found
    }

    fn replace(&mut self, question: &Question, mut new: Kept, is_held: bool) -> Found {
        // DNS and `?passing` get the same bytes while no instance has a warning.
        let response = &new.found.response;
        if let Some(form) = Form::of(question).filter(|_| !is_held) {
            let mut bodies =
                self.store.family(form.family).take(EMPTY_FORMS_MAX).map(|(_, kept)| &kept.found.response.body);
            if let Some(body) = bodies.find(|body| body.digest == response.body.digest) {
                new.found.response = Response::new(question.query, Arc::clone(body), response.is_empty);
            }
        }

        let found = new.found.clone();
        self.store.change(question.key, |entry| {
            if entry.kept.is_none() {
                entry.first_at = new.received;
            }
            entry.changed_at = self.now.time;
            entry.kept = Some(new);
            entry.view = None;
        });
        self.note(Note::HeldQueries(self.store.queries()));

        if question.shape.is_discovery() && self.is_down() {
            self.wake_watchers_of(question.token);
        }
        found
    }

    fn note_kept(&mut self, question: &Arc<Question>, has_lost_rights: bool) {
        if self.make_lasting(question) {
            self.learn_token(question);
            self.mark_unsaved(if has_lost_rights { Urgency::Urgent } else { Urgency::Routine });
            self.plan_changes(&question.key);
        }
    }

    /// Returns whether the entry is kept for outages. An empty answer is, if it overrules others of its service.
    pub(crate) fn make_lasting(&mut self, question: &Arc<Question>) -> bool {
        let Some(Entry { class, kept: Some(kept), .. }) = self.store.peek(&question.key) else { return false };
        if *class == Class::Lasting {
            self.keep_question(question);
            return true;
        }

        let form = Form::of(question);
        let others = form.as_ref().map_or(0, |form| self.store.family(form.family).take(EMPTY_FORMS_MAX).count());
        if kept.found.response.is_empty && !(1..EMPTY_FORMS_MAX).contains(&others) {
            return false;
        }

        self.store.change(question.key, |entry| {
            entry.class = Class::Lasting;
            entry.form = form.map(Box::new);
        });
        self.keep_question(question);
        self.mark_unsaved(Urgency::Soon);
        true
    }

    fn keep_question(&mut self, question: &Arc<Question>) {
        let is_missing = || self.store.peek(&question.key).is_some_and(|entry| entry.question.is_none());
        if self.settings.review_interval.is_some() && is_missing() {
            self.store.change(question.key, |entry| entry.question = Some(Arc::clone(question)));
            self.plan_review();
        }
    }

    pub(crate) fn forget_refused(&mut self, question: &Question, cause: Cause) {
        if cause == Cause::UnknownToken {
            self.forget_token(question.token, Urgency::Urgent);
        }
        if cause.is_refusal() && self.remove_entry(question.key) == Some(Class::Lasting) {
            self.mark_unsaved(Urgency::Urgent);
        }
    }

    pub(crate) fn follow_cluster(&mut self, id: String) {
        match self.cluster.replace(id) {
            known if known == self.cluster => {}
            None => self.mark_unsaved(Urgency::Soon),
            Some(_) => self.forget_cluster(),
        }
    }

    pub(crate) fn forget_cluster(&mut self) {
        self.remove_entries(|_| true);
        self.mark_unsaved(Urgency::Urgent);
        self.observe(Sightings::clear);
        self.woken.extend(self.readers.keys().map(|id| (*id, Event::OtherCluster)));
    }

    pub(crate) fn remove_entries(&mut self, is_void: impl Fn(&Entry) -> bool) {
        let all = self.store.of_class(Class::Lasting).chain(self.store.of_class(Class::Bulk));
        for key in Vec::from_iter(all.filter(|(_, entry)| is_void(entry)).map(|(key, _)| *key)) {
            self.remove_entry(key);
        }
    }

    pub(crate) fn remove_entry(&mut self, key: Digest) -> Option<Class> {
        self.stop_following(key);
        self.unsubscribe(key, &Event::Uncached);
        self.store.remove(key).map(|entry| entry.class)
    }
}

#[cfg(test)]
mod tests {
    use state::Index;

    use super::{Duration, Found, Kept, ORIGIN, QueryMeta, Response};
    use crate::chunks::Chunked;

    /// An answer that was read in this second, from a server that was this many seconds behind.
    fn kept(index: u64, read_at: u64, lag: u64) -> Kept {
        let read_at = ORIGIN + Duration::from_secs(read_at);
        let last_contact = Duration::from_secs(lag);
        let meta = QueryMeta { index: Index(index), known_leader: true, last_contact, ..QueryMeta::default() };
        let found = Found { response: Response::new([0; _], Chunked::whole(Vec::new().into()), false), meta };

        Kept { found, call: 0, sent: read_at, received: read_at, current_at: read_at.saturating_sub(last_contact) }
    }

    #[test]
    fn a_lower_index_replaces_a_saved_answer_only_if_it_is_more_recent() {
        let current_at = ORIGIN.saturating_sub(Duration::from_secs(3));
        let saved = Kept { sent: Duration::ZERO, received: Duration::ZERO, current_at, ..kept(10, 0, 0) };

        assert_eq!([20, 11, 9].map(|lag| kept(5, 10, lag).supersedes(&saved)), [false, false, true]);
    }
}
