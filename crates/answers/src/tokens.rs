//! When the tokens of the kept answers expire, and which rules they have.
//!
//! Until its expiry is known, a token gets an answer only after asking a server.

use std::hash::Hash;
use std::num::NonZero;
use std::sync::Arc;

use acl::DiscoveryRules;
use lru::LruCache;

use crate::file::Urgency;
use crate::{Answers, Digest, Effect, Question, Serial};

/// More than the store has room for.
const TOKENS_MAX: NonZero<usize> = NonZero::new(1 << 14).expect("it is not zero");
/// Tokens with the same rules share one summary, of at most 4 kB.
const SUMMARIES_MAX: NonZero<usize> = NonZero::new(1 << 10).expect("it is not zero");

/// What a server has said about a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenState {
    /// `expires` is in seconds since 1970. `rules` is `None` if they could not be read.
    Valid {
        expires: i64,
        rules: Option<Arc<DiscoveryRules>>,
    },
    Gone,
    /// The call has failed.
    Unread,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Knowledge {
    Missing,
    Asked(Serial),
    Known { expires: i64, rules: Option<u64> },
}

pub(crate) struct Tokens {
    all: LruCache<Digest, Knowledge>,
    /// By their hashes.
    summaries: LruCache<u64, Arc<DiscoveryRules>>,
}

impl Default for Tokens {
    fn default() -> Self {
        Tokens { all: limited(TOKENS_MAX), summaries: limited(SUMMARIES_MAX) }
    }
}

/// `LruCache::new` would allocate the whole table.
fn limited<K: Hash + Eq, V>(count: NonZero<usize>) -> LruCache<K, V> {
    let mut all = LruCache::unbounded();
    all.resize(count);
    all
}

impl Tokens {
    pub(crate) fn expiry(&self, token: &Digest) -> Option<i64> {
        if let Knowledge::Known { expires, .. } = self.all.peek(token)? { Some(*expires) } else { None }
    }

    /// The hash of the rules that allow the token's answers.
    pub(crate) fn rules(&self, token: &Digest) -> Option<u64> {
        if let Knowledge::Known { rules, .. } = self.all.peek(token)? { *rules } else { None }
    }

    pub(crate) fn summary(&self, hash: u64) -> Option<&Arc<DiscoveryRules>> {
        self.summaries.peek(&hash)
    }

    pub(crate) fn add_summary(&mut self, rules: Arc<DiscoveryRules>) {
        self.summaries.put(rules.hash, rules);
    }

    pub(crate) fn set(&mut self, token: Digest, expires: i64, rules: Option<u64>) {
        self.all.put(token, Knowledge::Known { expires, rules });
    }

    pub(crate) fn set_rules(&mut self, token: &Digest, new: Arc<DiscoveryRules>) {
        if let Some(Knowledge::Known { rules, .. }) = self.all.peek_mut(token) {
            *rules = Some(new.hash);
            self.add_summary(new);
        }
    }
}

impl Answers {
    pub(crate) fn learn_token(&mut self, question: &Arc<Question>) {
        if matches!(self.tokens.all.get(&question.token), None | Some(Knowledge::Missing)) {
            let serial = self.next_serial();
            self.tokens.all.put(question.token, Knowledge::Asked(serial));
            self.effects.push(Effect::ReadToken(serial, Arc::clone(question)));
        }
    }

    pub(crate) fn take_token(&mut self, token: Digest, serial: Serial, state: TokenState) {
        if self.tokens.all.peek(&token) != Some(&Knowledge::Asked(serial)) {
            return self.take_reviewed_token(token, serial, state);
        }

        if let TokenState::Valid { expires, rules } = state {
            self.tokens.set(token, expires, None);
            rules.into_iter().for_each(|rules| self.tokens.set_rules(&token, rules));
            self.mark_unsaved(Urgency::Soon);
            self.plan_review();
        } else {
            self.tokens.all.put(token, Knowledge::Missing);
        }
    }

    pub(crate) fn forget_token(&mut self, token: Digest, urgency: Urgency) {
        if self.tokens.all.pop(&token).is_some() {
            self.remove_entries(|entry| entry.token == token);
            self.mark_unsaved(urgency);
            self.wake_watchers_of(token);
        }
    }
}
