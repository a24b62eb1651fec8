//! The parsed rules of the policies that servers have sent, by the hash of their text.

use std::sync::Arc;

use acl::rules::{BadRules, Digest, Rules, Syntax};
use lru::LruCache;
use parking_lot::Mutex;

/// Counts the texts. Parsed rules are about as large.
const BYTES_MAX: usize = 8 << 20;
/// Shorter texts are cheap to parse, and most belong to one service or node.
const TEXT_BYTES_MIN: usize = 1 << 10;

pub(super) struct ParsedRules(Mutex<Kept>);

struct Kept {
    /// Each with the length of its text.
    rules: LruCache<Digest, (Arc<Rules>, usize)>,
    bytes: usize,
}

impl Default for ParsedRules {
    fn default() -> Self {
        ParsedRules(Mutex::new(Kept { rules: LruCache::unbounded(), bytes: 0 }))
    }
}

impl ParsedRules {
    pub(super) fn bytes(&self) -> usize {
        self.0.lock().bytes
    }

    /// It holds no lock while it parses.
    pub(super) fn parse(&self, text: &str) -> Result<Arc<Rules>, BadRules> {
        let digest = Rules::digest_of(text, Syntax::Current);
        if let Some((rules, _)) = self.0.lock().rules.get(&digest) {
            return Ok(Arc::clone(rules));
        }

        let rules = Arc::new(Rules::parse_stored(text, Syntax::Current)?);
        let mut kept = self.0.lock();
        if text.len() >= TEXT_BYTES_MIN && kept.rules.put(digest, (Arc::clone(&rules), text.len())).is_none() {
            kept.bytes += text.len();
        }

        while kept.bytes > BYTES_MAX
            && let Some((_, (_, bytes))) = kept.rules.pop_lru()
        {
            kept.bytes -= bytes;
        }
        Ok(rules)
    }
}
