//! The parsed rules of the policies that servers have sent, and their summaries, by the hash of their texts.

use std::sync::Arc;

use acl::DiscoveryRules;
use acl::rules::{BadRules, Digest, Rules, Syntax, digest_of_parts};
use lru::LruCache;
use parking_lot::Mutex;
use state::acl::TokenAnswer;

/// Counts the texts. Parsed rules are about as large.
const RULES_BYTES_MAX: usize = 7 << 20;
const SUMMARY_BYTES_MAX: usize = 1 << 20;
/// Shorter texts are cheap to parse, and most belong to one service or node.
const TEXT_BYTES_MIN: usize = 1 << 10;
/// The memory of a summary's place in the cache.
const SLOT_BYTES: usize = 128;

pub(super) struct ParsedRules {
    rules: Mutex<Kept<Rules>>,
    summaries: Mutex<Kept<DiscoveryRules>>,
}

struct Kept<T> {
    /// Each with its size.
    all: LruCache<Digest, (Arc<T>, usize)>,
    bytes: usize,
    bytes_max: usize,
}

impl<T> Kept<T> {
    fn new(bytes_max: usize) -> Mutex<Self> {
        Mutex::new(Kept { all: LruCache::unbounded(), bytes: 0, bytes_max })
    }

    fn get(&mut self, digest: &Digest) -> Option<Arc<T>> {
        self.all.get(digest).map(|(value, _)| Arc::clone(value))
    }

    fn put(&mut self, digest: Digest, value: &Arc<T>, bytes: usize) {
        if self.all.put(digest, (Arc::clone(value), bytes)).is_none() {
            self.bytes += bytes;
        }

        while self.bytes > self.bytes_max
            && let Some((_, (_, bytes))) = self.all.pop_lru()
        {
            self.bytes -= bytes;
        }
    }
}

impl Default for ParsedRules {
    fn default() -> Self {
        ParsedRules { rules: Kept::new(RULES_BYTES_MAX), summaries: Kept::new(SUMMARY_BYTES_MAX) }
    }
}

impl ParsedRules {
    pub(super) fn bytes(&self) -> usize {
        self.rules.lock().bytes + self.summaries.lock().bytes
    }

    /// It holds no lock while it parses.
    pub(super) fn parse(&self, text: &str) -> Result<Arc<Rules>, BadRules> {
        let digest = Rules::digest_of(text, Syntax::Current);
        if let Some(rules) = self.rules.lock().get(&digest) {
            return Ok(rules);
        }

        let rules = Arc::new(Rules::parse_stored(text, Syntax::Current)?);
        if text.len() >= TEXT_BYTES_MIN {
            self.rules.lock().put(digest, &rules, text.len());
        }
        Ok(rules)
    }

    /// It covers the policies of all datacenters. `None` if one of them cannot be parsed.
    pub(super) fn summary(&self, TokenAnswer { token, expanded }: &TokenAnswer) -> Option<Arc<DiscoveryRules>> {
        let legacy = &token.as_ref()?.rules;
        let policies = || expanded.iter().flat_map(|expanded| &expanded.policies);

        let texts = policies().map(|policy| digest_of_parts([&policy.rules].into_iter().chain(&policy.datacenters)));
        let digest = digest_of_parts(texts.chain([Rules::digest_of(legacy, Syntax::Legacy)]));
        if let Some(summary) = self.summaries.lock().get(&digest) {
            return Some(summary);
        }

        let mut all = vec![(Arc::new(Rules::parse_stored(legacy, Syntax::Legacy).ok()?), &[][..])];
        for policy in policies() {
            all.push((self.parse(&policy.rules).ok()?, &policy.datacenters));
        }

        let summary = Arc::new(DiscoveryRules::of(all.iter().map(|(rules, datacenters)| (&**rules, *datacenters))));
        self.summaries.lock().put(digest, &summary, summary.bytes() + SLOT_BYTES);
        Some(summary)
    }
}

#[cfg(test)]
mod tests {
    use state::acl::{Expanded, Policy};

    use super::{Arc, ParsedRules, SUMMARY_BYTES_MAX, TokenAnswer};

    #[test]
    fn tokens_with_the_same_policies_share_a_summary_of_limited_memory() {
        let parsed = ParsedRules::default();
        let summary = |service: usize, datacenters: &[&str]| {
            let rules = format!(r#"service "s{service}" {{ policy = "read" }}"#);
            let datacenters = datacenters.iter().map(ToString::to_string).collect();
            let policies = vec![Arc::new(Policy { rules, datacenters, ..Policy::default() })];
            let expanded = Some(Expanded { policies, ..Expanded::default() });
            parsed.summary(&TokenAnswer { token: Some(Arc::default()), expanded }).unwrap()
        };

        assert!(Arc::ptr_eq(&summary(0, &[]), &summary(0, &[])));
        assert_ne!(summary(0, &[]), summary(0, &["dc2"]));

        (1..7000).for_each(|service| drop(summary(service, &[])));
        assert!((SUMMARY_BYTES_MAX - 1000..=SUMMARY_BYTES_MAX).contains(&parsed.bytes()));
    }
}
