//! Cached tokens by secret. Tokens with the same policies share their compiled rules.
//!
//! Invariants: the table has a limit in bytes, and shared rules count once. They go with their last token.

use std::collections::HashMap;
use std::sync::Arc;

use acl::Grants;
use acl::rules::Digest;
use lru::LruCache;

const BYTES_MAX: usize = 64 << 20;
/// The memory of a token without its rules.
const TOKEN_BYTES: usize = 1 << 10;

pub struct TokenTable<T> {
    tokens: LruCache<Box<str>, (Digest, T)>,
    grants: HashMap<Digest, SharedGrants>,
    grants_bytes: usize,
    tokens_max: usize,
    bytes_max: usize,
}

struct SharedGrants {
    grants: Arc<Grants>,
    tokens: usize,
}

impl<T> TokenTable<T> {
    #[must_use]
    pub fn new(tokens_max: usize) -> Self {
        TokenTable {
            tokens: LruCache::unbounded(),
            grants: HashMap::new(),
            grants_bytes: 0,
            tokens_max,
            bytes_max: BYTES_MAX,
        }
    }

    /// Counts as a use.
    pub fn get(&mut self, secret: &str) -> Option<&mut T> {
        self.tokens.get_mut(secret).map(|(_, token)| token)
    }

    #[must_use]
    pub fn peek(&self, secret: &str) -> Option<&T> {
        self.tokens.peek(secret).map(|(_, token)| token)
    }

    /// The compiled rules with this [digest](Grants::digest_of), if a token has them.
    #[must_use]
    pub fn grants(&self, digest: &Digest) -> Option<Arc<Grants>> {
        self.grants.get(digest).map(|shared| Arc::clone(&shared.grants))
    }

    /// Drops the least recently used tokens until the rest fits. The new one always stays.
    pub fn put(&mut self, secret: &str, grants: &Arc<Grants>, token: T) {
        let shared = self.grants.entry(grants.digest()).or_insert_with(|| {
            self.grants_bytes += grants.bytes();
            SharedGrants { grants: Arc::clone(grants), tokens: 0 }
        });
        shared.tokens += 1;

        self.remove(secret);
        self.tokens.put(secret.into(), (grants.digest(), token));

        while self.tokens.len() > 1
            && (self.tokens.len() > self.tokens_max || self.bytes() > self.bytes_max)
            && let Some((_, (digest, _))) = self.tokens.pop_lru()
        {
            self.release(&digest);
        }
    }

    pub fn remove(&mut self, secret: &str) {
        if let Some((digest, _)) = self.tokens.pop(secret) {
            self.release(&digest);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tokens.is_empty()
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.grants_bytes + self.tokens.len() * TOKEN_BYTES
    }

    fn release(&mut self, digest: &Digest) {
        let shared = self.grants.get_mut(digest).expect("each token's rules are in the table");
        shared.tokens -= 1;

        if shared.tokens == 0 {
            self.grants_bytes -= shared.grants.bytes();
            self.grants.remove(digest);
        }
    }
}

#[cfg(test)]
mod tests {
    use acl::{DefaultPolicy, Named, Rules};

    use super::{Arc, Grants, TokenTable};

    /// It needs about 100 kB.
    fn large(number: usize) -> Arc<Grants> {
        let rules = Rules::parse(&format!("key \"{}{number}\" {{ policy = \"read\" }}", "x".repeat(100_000))).unwrap();
        Arc::new(Grants::compile(&[Named { name: "large".into(), rules: Arc::new(rules) }], DefaultPolicy::Deny))
    }

    #[test]
    fn shared_rules_count_once_and_go_with_their_last_token() {
        let mut table = TokenTable { bytes_max: 350_000, ..TokenTable::new(1000) };
        let shared = large(0);
        (0..100).for_each(|job| table.put(&format!("job {job}"), &shared, ()));
        assert_eq!(table.tokens.len(), 100);

        (1..=4).for_each(|number| table.put(&number.to_string(), &large(number), ()));
        assert_eq!(table.tokens.len(), 3);
        assert_eq!(Arc::strong_count(&shared), 1);
    }
}
