//! Reads the tokens of the lasting answers again, in rounds, so that an outage does not bring back lost permissions.
//!
//! If a token is gone, its answers go. If it may have lost a permission, a server is asked for each answer again.
//!
//! Invariants: one call runs at a time. An edit that takes nothing away costs no answer. An answer from before a
//! possible loss stays only until its turn.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use acl::DiscoveryRules;
use state::ReadMode;

use crate::calls::Owner;
use crate::file::Urgency;
use crate::timers::Timer;
use crate::tokens::TokenState;
use crate::{Answers, Cause, Digest, Effect, Question, Serial};

/// The pause after each token.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// All agents of a pool together read about 100 tokens in a second at most.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(10);
const INTERVAL_MIN: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Review {
    /// Unset while there is nothing to review.
    round_began: Option<Duration>,
    /// The tokens of the loaded answers. The file has no secrets, so each waits for a question that has its secret.
    loaded: BTreeMap<Digest, Option<Arc<Question>>>,
    /// A question of each token that this round has not read yet. The next one is last.
    tokens: Vec<Arc<Question>>,
    reading: Option<Serial>,
    /// A question of the token whose turn it is.
    current: Option<Arc<Question>>,
    /// The entries that were filled before their token lost something. The next one is last.
    outdated: Vec<Digest>,
    /// They count only when no entry is outdated any more. So a restart before that finds the loss again.
    new_rules: Option<(Digest, Arc<DiscoveryRules>)>,
}

impl Answers {
    /// Call it when an entry has got its question, or its token has become known.
    pub(crate) fn plan_review(&mut self) {
        if self.review.round_began.is_none() {
            self.review.round_began = Some(self.now.time);
            self.plan_next_token();
        }
    }

    pub(crate) fn await_secret(&mut self, token: Digest) {
        if self.settings.review_interval.is_some() {
            self.review.loaded.insert(token, None);
        }
    }

    pub(crate) fn note_secret(&mut self, question: &Arc<Question>) {
        if question.shape.is_discovery()
            && let Some(first @ None) = self.review.loaded.get_mut(&question.token)
        {
            *first = Some(Arc::clone(question));
            self.plan_review();
        }
    }

    fn plan_next_token(&mut self) {
        let Some((began, interval)) = self.review.round_began.zip(self.settings.review_interval) else { return };
        let pause = PAUSE_MIN.max(PAUSE_PER_MEMBER.mul_f64(self.outage.members() as f64));
        let next_round = if self.review.tokens.is_empty() { began + interval.max(INTERVAL_MIN) } else { began };

        self.timers.set(Timer::Review, next_round.max(self.now.time + pause));
    }

    pub(crate) fn review_next_token(&mut self) {
        if self.is_down() {
            return self.timers.set(Timer::Review, self.now.time + INTERVAL_MIN);
        }
        if self.review.tokens.is_empty() {
            self.begin_round();
        }

        let Some(question) = self.review.tokens.pop() else {
            self.review.round_began = None;
            return;
        };
        let serial = self.next_serial();
        self.review.reading = Some(serial);
        self.review.current = Some(Arc::clone(&question));
        self.effects.push(Effect::ReadToken(serial, question));
    }

    /// The token that was used last comes first. One that only another datacenter knows has no answers for an outage.
    fn begin_round(&mut self) {
        let unasked = self.saved_entries().filter(|(_, entry)| entry.question.is_none());
        let unasked: BTreeSet<Digest> = unasked.map(|(_, entry)| entry.token).collect();
        self.review.loaded.retain(|token, _| unasked.contains(token));

        let mut seen = BTreeSet::new();
        let first = |token| self.review.loaded.get(token)?.as_ref();
        let questions =
            self.saved_entries().filter_map(|(_, entry)| entry.question.as_ref().or_else(|| first(&entry.token)));

        let mut is_next = |token: Digest| seen.insert(token) && self.tokens.expiry(&token).is_some();
        self.review.tokens = questions.filter(|question| is_next(question.token)).cloned().collect();
        self.review.tokens.reverse();
        self.review.round_began = Some(self.now.time);
    }

    pub(crate) fn take_reviewed_token(&mut self, token: Digest, serial: Serial, state: TokenState) {
        if self.review.reading.take_if(|reading| *reading == serial).is_none() {
            return;
        }

        match state {
            TokenState::Unread | TokenState::Valid { rules: None, .. } => {}
            // Most of these belong to jobs that have ended. They must not use up the budget for urgent writes.
            TokenState::Gone => self.forget_token(token, Urgency::Soon),
            TokenState::Valid { rules: Some(rules), .. } => self.compare_rules(token, rules),
        }
        self.reread_next_answer();
    }

    fn compare_rules(&mut self, token: Digest, rules: Arc<DiscoveryRules>) {
        let hash = self.tokens.rules(&token);
        let old = hash.and_then(|hash| self.tokens.summary(hash));

        if hash != Some(rules.hash) && !rules.covers(old.map(Arc::as_ref)) {
            let own = self.saved_entries().filter(|(_, entry)| entry.token == token);
            self.review.outdated = own.map(|(key, _)| *key).collect();
        }
        self.review.new_rules = Some((token, rules));
    }

    /// An answer that was loaded, and not asked for since, has no question. Only a lookup of instances can be rebuilt.
    fn question_of(&self, key: &Digest) -> Option<Arc<Question>> {
        let entry = self.store.peek(key)?;
        let rebuilt = || {
            let other = self.review.current.as_ref()?;
            let question = (other.lookup)(other, (*entry.form.as_ref()?.query).clone())?;
            (question.key == *key).then(|| Arc::new(question))
        };

        entry.question.clone().or_else(rebuilt)
    }

    fn reread_next_answer(&mut self) {
        while let Some(&key) = self.review.outdated.last() {
            if let Some(question) = self.question_of(&key) {
                self.fetch(Owner::Review, &question, ReadMode::Stale, None);
                return;
            }
            self.drop_outdated(1);
        }

        if let Some((token, rules)) = self.review.new_rules.take() {
            if self.tokens.rules(&token) != Some(rules.hash) {
                self.mark_unsaved(Urgency::Soon);
            }
            self.tokens.set_rules(&token, rules);
        }
        self.review.current = None;
        self.plan_next_token();
    }

    pub(crate) fn take_reread(&mut self, failure: Option<Cause>) {
        match failure {
            None => drop(self.review.outdated.pop()),
            Some(Cause::Down(_)) => self.drop_outdated(self.review.outdated.len()),
            Some(_) => self.drop_outdated(1),
        }
        self.reread_next_answer();
    }

    fn drop_outdated(&mut self, count: usize) {
        for key in self.review.outdated.split_off(self.review.outdated.len() - count) {
            self.remove_entry(key);
        }
    }
}
