//! When the tokens of the kept answers expire, and which rules they have.
//!
//! Until its expiry is known, a token gets an answer only after asking a server.

use std::num::NonZero;
use std::sync::Arc;

use lru::LruCache;

use crate::file::Urgency;
use crate::{Answers, Digest, Effect, Question, Serial};

/// More than the store has room for.
const TOKENS_MAX: NonZero<usize> = NonZero::new(1 << 14).expect("it is not zero");

/// What a server has said about a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenState {
    /// `expires` is in seconds since 1970. `rules` is a hash of all its rules, if they were read.
    Valid {
        expires: i64,
        rules: Option<u64>,
    },
    Gone,
    /// The call has failed.
    Unread,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Knowledge {
    /// The first call has failed.
    Missing,
    Asked {
        serial: Serial,
        is_first: bool,
    },
    Known {
        expires: i64,
        rules: Option<u64>,
    },
}

pub(crate) struct Tokens(LruCache<Digest, Knowledge>);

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
        if let Knowledge::Known { expires, .. } = self.0.peek(token)? { Some(*expires) } else { None }
    }

    /// The hash of the rules with which the token got its answers.
    pub(crate) fn rules(&self, token: &Digest) -> Option<u64> {
        if let Knowledge::Known { rules, .. } = self.0.peek(token)? { *rules } else { None }
    }

    pub(crate) fn set(&mut self, token: Digest, expires: i64, rules: Option<u64>) {
        self.0.put(token, Knowledge::Known { expires, rules });
    }

    pub(crate) fn set_rules(&mut self, token: &Digest, new: u64) {
        if let Some(Knowledge::Known { rules, .. }) = self.0.peek_mut(token) {
            *rules = Some(new);
        }
    }
}

impl Answers {
    pub(crate) fn learn_token(&mut self, question: &Arc<Question>) {
        let is_first = match self.tokens.0.get(&question.token) {
            None => true,
            Some(Knowledge::Missing) => false,
            Some(_) => return,
        };

        let serial = self.next_serial();
        self.tokens.0.put(question.token, Knowledge::Asked { serial, is_first });
        self.effects.push(Effect::ReadToken(serial, Arc::clone(question)));
    }

    pub(crate) fn take_token(&mut self, token: Digest, serial: Serial, state: TokenState) {
        match self.tokens.0.peek(&token).copied() {
            Some(Knowledge::Asked { serial: asked, is_first }) if asked == serial => {
                if let TokenState::Valid { expires, rules } = state {
                    // After a failed call, the rules may be newer than the first answer.
                    self.tokens.set(token, expires, rules.filter(|_| is_first));
                    self.mark_unsaved(Urgency::Soon);
                    self.plan_review();
                } else {
                    self.tokens.0.put(token, Knowledge::Missing);
                }
            }
            _ => self.take_reviewed_token(token, serial, state),
        }
    }

    pub(crate) fn forget_token(&mut self, token: Digest, urgency: Urgency) {
        if self.tokens.0.pop(&token).is_some() {
            self.remove_entries(|entry| entry.token == token);
            self.mark_unsaved(urgency);
            self.wake_watchers_of(token);
        }
    }
}
