//! When the tokens of the kept answers expire. Without that, an answer is given only after asking a server.

use std::num::NonZero;
use std::sync::Arc;

use lru::LruCache;

use crate::file::Urgency;
use crate::{Answers, Digest, Effect, Question, Serial};

/// More than the store has room for.
const TOKENS_MAX: NonZero<usize> = NonZero::new(1 << 14).expect("it is not zero");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expiry {
    Unknown,
    Asked(Serial),
    /// In seconds since 1970.
    At(i64),
}

pub(crate) struct Tokens(LruCache<Digest, Expiry>);

impl Default for Tokens {
    fn default() -> Self {
        // `LruCache::new` would allocate the whole table.
        let mut all = LruCache::unbounded();
        all.resize(TOKENS_MAX);
        Tokens(all)
    }
}

impl Tokens {
    pub(crate) fn expiry(&self, token: &Digest) -> Option<i64> {
        if let Expiry::At(end) = self.0.peek(token)? { Some(*end) } else { None }
    }

    pub(crate) fn set(&mut self, token: Digest, expires: Option<i64>) {
        self.0.put(token, expires.map_or(Expiry::Unknown, Expiry::At));
    }
}

impl Answers {
    pub(crate) fn learn_expiry(&mut self, question: &Arc<Question>) {
        if matches!(self.tokens.0.get(&question.token), None | Some(Expiry::Unknown)) {
            let serial = self.next_serial();
            self.tokens.0.put(question.token, Expiry::Asked(serial));
            self.effects.push(Effect::AskExpiry(serial, Arc::clone(question)));
        }
    }

    pub(crate) fn take_expiry(&mut self, token: Digest, serial: Serial, expires: Option<i64>) {
        if self.tokens.0.peek(&token) == Some(&Expiry::Asked(serial)) {
            self.tokens.set(token, expires);
            self.mark_unsaved(if expires.is_some() { Urgency::Soon } else { Urgency::Routine });
        }
    }

    pub(crate) fn forget_token(&mut self, token: Digest) {
        if self.tokens.0.pop(&token).is_some() {
            self.remove_entries(|entry| entry.token == token);
            self.wake_watchers_of(token);
        }
    }
}
