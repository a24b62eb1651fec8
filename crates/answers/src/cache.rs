//! `?cached`, and DNS with `dns_config.use_cache` (Consul documentation, "Agent Caching").
//!
//! Invariants: a cached answer goes only to its token, and only until the token loses a permission. A query that the
//! servers refuse leaves the cache at once. No reply of the servers makes the refreshing spin.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use state::health::HealthFilter;
use state::{Index, ReadMode};

use crate::calls::Owner;
use crate::kept::Kept;
use crate::reader::Event;
use crate::rights::Edit;
use crate::store::Class;
use crate::timers::Timer;
use crate::{Answers, Digest, Failure, Found, Note, Question, ReadId, Rights, Serial, Shape};

/// An entry expires this long after it was last read.
const TTL: Duration = Duration::from_secs(3 * 24 * 60 * 60);
/// The same for an answer that finds nothing. Its name may be gone for good.
const EMPTY_TTL: Duration = Duration::from_mins(20);
/// Each entry may keep a blocking query open, and a server accepts a limited number of them.
const ENTRIES_MAX: usize = 1024;
const WAIT: Duration = Duration::from_secs(600);
/// These two bound how long a server that is cut off from its leader can hide a change of access rules.
const ACCESS_WAIT: Duration = Duration::from_secs(60);
const ACCESS_STALE_MAX: Duration = Duration::from_secs(10);
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(8);
/// A call that returns the same index sooner than this has not blocked.
const TOO_SOON: Duration = Duration::from_secs(1);
/// After a token has gained something, its readers wait this long for the new answer. Then they get the old one.
const GAIN_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub struct Caching {
    /// Names the cached entry. Compat: each `?filter=` has its own.
    pub key: Digest,
    /// The token's current permissions. If they are unknown, the read skips the cache and asks a server.
    pub rights: Option<Rights>,
    pub refresh: Refresh,
}

#[derive(Debug, Clone)]
pub enum Refresh {
    /// A blocking query keeps it current.
    Followed,
    /// The same for access rules, which must never go back or freeze.
    Forward,
    OnRequest(CacheControl),
}

/// The `Cache-Control` directives of a request.
#[derive(Debug, Clone, Default)]
pub struct CacheControl {
    /// Ask the servers if the answer is older.
    pub max_age: Option<Duration>,
    /// Always ask the servers.
    pub must_revalidate: bool,
    /// If the servers are unreachable, accept a cached response up to this age.
    pub stale_if_error: Option<Duration>,
}

impl Caching {
    pub(crate) fn is_followed(&self) -> bool {
        !matches!(self.refresh, Refresh::OnRequest(_))
    }

    fn version(&self) -> Option<u64> {
        self.rights.as_ref().map(|rights| rights.version)
    }

    pub(crate) fn accepts(&self, age: Duration, has_failed: bool) -> bool {
        let Refresh::OnRequest(control) = &self.refresh else { return true };
        let is_fresh = !control.must_revalidate && control.max_age.is_none_or(|max_age| age <= max_age);
        is_fresh || has_failed && control.stale_if_error.is_some_and(|limit| age <= limit)
    }
}

struct Subscription {
    question: Arc<Question>,
    caching: Caching,
    readers: BTreeSet<ReadId>,
    read_at: Duration,
    /// Since when the answer may be out of date.
    aging_since: Option<Duration>,
    /// After the token gains a permission, readers wait for a new answer until this time. That answer clears the field.
    awaited_until: Option<Duration>,
    progress: Progress,
}

#[derive(Default)]
struct Progress {
    fetch: Option<Serial>,
    sent: Duration,
    /// The index that the next call waits for.
    index: Index,
    /// The calls in a row that have failed or have not blocked.
    setbacks: u32,
    /// The calls that the rate limit had not yet made up for at `sent`.
    debt: f64,
}

pub(crate) struct Cache {
    all: LruCache<Digest, Subscription>,
    pub rate: Option<(Duration, u32)>,
}

impl Default for Cache {
    fn default() -> Self {
        Cache { all: LruCache::unbounded(), rate: None }
    }
}

impl Cache {
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn has(&self, key: &Digest) -> bool {
        self.all.contains(key)
    }

    /// `None` while the answer is kept current.
    pub(crate) fn age(&self, key: &Digest, now: Duration) -> Option<Duration> {
        Some(now.saturating_sub(self.all.peek(key)?.aging_since?))
    }

    /// Until when readers wait for an answer with their token's new permissions.
    pub(crate) fn awaited_until(&self, key: &Digest, now: Duration) -> Option<Duration> {
        self.all.peek(key)?.awaited_until.filter(|until| now < *until)
    }

    pub(crate) fn readers(&mut self, key: &Digest) -> Option<&mut BTreeSet<ReadId>> {
        Some(&mut self.all.peek_mut(key)?.readers)
    }
}

impl Answers {
    /// Returns the cached answer, whatever the token's permissions are now. Its entry lasts longer.
    pub(crate) fn read_entry(&mut self, key: &Digest) -> Option<Found> {
        let known = self.cache.all.get_mut(key)?;
        known.read_at = self.now.time;

        // The answer for an outage must stay as long as this one.
        self.store.get(&known.question.key);
        self.store.get(key)?.kept.as_ref().map(|kept| kept.found.clone())
    }

    /// Returns the cached answer. Adds its entry if that is missing, or if its token may have lost a permission.
    pub(crate) fn subscribe(&mut self, question: &Arc<Question>, caching: &Caching) -> Option<Found> {
        let key = caching.key;
        let is_current = self.cache.all.peek(&key).is_some_and(|known| known.caching.version() >= caching.version());
        if is_current || self.apply_edit(caching).is_some_and(|edit| edit != Edit::Loss) {
            return self.read_entry(&key);
        }

        self.remove_entry(key);
        if let Some(excess) = self.excess_subscription() {
            self.remove_entry(excess);
        }

        let subscription = Subscription {
            question: Arc::clone(question),
            caching: caching.clone(),
            readers: BTreeSet::new(),
            read_at: self.now.time,
            aging_since: None,
            awaited_until: None,
            progress: Progress::default(),
        };
        self.cache.all.put(key, subscription);
        self.store.open(key, question.token, self.serial);
        self.store.change(key, |entry| entry.class = Class::Lasting);
        self.note(Note::CacheEntries(self.cache.len()));

        self.expire_cached(key);
        self.refresh_cached(key);
        None
    }

    /// Gives a cached answer the newer rights of a reader. `None` without an answer.
    fn apply_edit(&mut self, Caching { key, rights, .. }: &Caching) -> Option<Edit> {
        let found = &self.store.peek(key)?.kept.as_ref()?.found;
        let known = self.cache.all.peek_mut(key)?;
        let old = std::mem::replace(&mut known.caching.rights, rights.clone())?;
        let edit = rights.as_ref()?.edit_since(&old, found, known.caching.is_followed());

        if edit == Edit::Gain {
            known.awaited_until = Some(self.now.time + GAIN_WAIT);
            known.progress.index = Index(0);
            known.progress.fetch.take().into_iter().for_each(|fetch| self.cancel(fetch));
            self.timers.clear(Timer::Refresh(*key));
            self.refresh_cached(*key);
        }
        Some(edit)
    }

    /// The entry that makes room in a full cache. Names that are gone go first, unless a reader waits for them.
    fn excess_subscription(&self) -> Option<Digest> {
        let (oldest, _) = self.cache.all.peek_lru().filter(|_| self.cache.len() >= ENTRIES_MAX)?;
        let gone = self.cache.all.iter().rfind(|(key, own)| own.readers.is_empty() && self.finds_nothing(key));

        Some(*gone.map_or(oldest, |(key, _)| key))
    }

    fn finds_nothing(&self, key: &Digest) -> bool {
        let kept = self.store.peek(key).and_then(|entry| entry.kept.as_ref());
        kept.is_some_and(|kept| kept.found.response.is_empty)
    }

    /// Its readers get this event. The entry must be removed too.
    pub(crate) fn unsubscribe(&mut self, key: Digest, event: &Event) {
        let Some(subscription) = self.cache.all.pop(&key) else { return };
        subscription.progress.fetch.into_iter().for_each(|fetch| self.cancel(fetch));
        self.timers.clear(Timer::Refresh(key));
        self.timers.clear(Timer::Unread(key));

        self.woken.extend(subscription.readers.into_iter().map(|id| (id, event.clone())));
        self.note(Note::CacheEntries(self.cache.len()));
    }

    pub(crate) fn expire_cached(&mut self, key: Digest) {
        let ttl = if self.finds_nothing(&key) { EMPTY_TTL } else { TTL };

        match self.cache.all.peek(&key).map(|subscription| subscription.read_at + ttl) {
            // The answer may become empty meanwhile.
            Some(end) if self.now.time < end => self.timers.set(Timer::Unread(key), end.min(self.now.time + EMPTY_TTL)),
            _ => {
                self.remove_entry(key);
                self.note(Note::CacheExpiry);
            }
        }
    }

    pub(crate) fn refresh_cached(&mut self, key: Digest) {
        let now = self.now.time;
        let Some(Subscription { question, caching, awaited_until, progress, .. }) = self.cache.all.peek_mut(&key)
        else {
            return;
        };
        let (mode, wait) = match caching.refresh {
            Refresh::OnRequest(_) if awaited_until.is_none() => return,
            Refresh::OnRequest(_) => (ReadMode::Stale, Duration::ZERO),
            Refresh::Followed => (ReadMode::Stale, WAIT),
            Refresh::Forward if progress.index.is_zero() => (ReadMode::Default, ACCESS_WAIT),
            Refresh::Forward => (ReadMode::Stale, ACCESS_WAIT),
        };

        if let Some((interval, burst)) = self.cache.rate {
            let paid = now.saturating_sub(progress.sent).div_duration_f64(interval);
            let debt = (progress.debt.min(burst.into()) - paid).max(0.0) + 1.0;
            if debt > burst.into() {
                // In steps, since a reload may raise the rate.
                let pause = interval.mul_f64(debt - f64::from(burst)).clamp(Duration::from_millis(1), PAUSE_MAX);
                return self.timers.set(Timer::Refresh(key), now + pause);
            }
            progress.debt = debt;
        }
        progress.sent = now;

        let blocking = Some((progress.index, now + wait));
        let question = Arc::clone(question);
        let fetch = self.fetch(Owner::Cache(key), &question, mode, blocking);
        self.cache.all.peek_mut(&key).into_iter().for_each(|own| own.progress.fetch = Some(fetch));
    }

    /// Replaces the waiting calls whose answers leave out failing instances.
    pub(crate) fn restart_filtered_refreshes(&mut self) {
        let is_filtered = |own: &Subscription| match &own.question.shape {
            Shape::Instances(query) => query.health_filter_type != HealthFilter::All,
            _ => false,
        };
        let filtered = self.cache.all.iter().filter(|(_, own)| is_filtered(own));
        let fetches: Vec<_> = filtered.filter_map(|(key, own)| Some((*key, own.progress.fetch?))).collect();

        for (key, fetch) in fetches {
            self.cancel(fetch);
            self.timers.set(Timer::Refresh(key), self.now.time);
        }
    }

    pub(crate) fn take_refresh(&mut self, key: Digest, result: Result<Found, Failure>) {
        let is_contradicted = result.as_ref().is_ok_and(|found| self.contradicts_saved(&key, found));
        let Some(Subscription { caching, progress, .. }) = self.cache.all.peek_mut(&key) else { return };
        let waited_for = std::mem::take(&mut progress.index);
        progress.setbacks = progress.setbacks.saturating_add(1);

        if let Ok(Found { meta, .. }) = &result {
            let is_behind = meta.index < waited_for;
            if meta.index != waited_for || self.now.time >= progress.sent + TOO_SOON {
                progress.setbacks = 0;
            }

            let is_doubtful = meta.mode == ReadMode::Stale && (is_behind || meta.last_contact > ACCESS_STALE_MAX);
            if is_doubtful && matches!(caching.refresh, Refresh::Forward) {
                return self.refresh_cached(key);
            }
            // After a restore, the next call must not block. A call that does not block also settles a contradiction.
            let asks_at_once = is_behind || is_contradicted && !waited_for.is_zero();
            progress.index = if asks_at_once { Index(0) } else { meta.index };
        }

        let pause =
            progress.setbacks.checked_sub(1).map(|doublings| PAUSE_MAX.min(PAUSE_MIN * (1 << doublings.min(8))));
        self.store_cached(key, result);
        match pause {
            Some(pause) if self.cache.has(&key) => {
                self.timers.set(Timer::Refresh(key), self.now.time + pause.mul_f64(1.0 - self.now.dice / 2.0));
            }
            _ => self.refresh_cached(key),
        }
    }

    /// Whether the answer for an outage has the same index as this one, but other content. An edit of the token causes
    /// that. The agent cannot tell when the server read the answer to a blocking call, so it has kept the smaller one.
    fn contradicts_saved(&self, key: &Digest, found: &Found) -> bool {
        let question = self.cache.all.peek(key).map(|own| &own.question).filter(|own| own.shape.is_discovery());
        let saved = question.and_then(|question| self.store.peek(&question.key)?.kept.as_ref());

        saved.is_some_and(|Kept { found: saved, .. }| {
            saved.meta.index == found.meta.index && saved.response.body.digest != found.response.body.digest
        })
    }

    /// Takes what a reader has fetched for an entry that is not followed.
    pub(crate) fn cache_on_request(&mut self, caching: &Caching, result: &Result<Found, Failure>) {
        let is_own =
            self.cache.all.peek(&caching.key).is_some_and(|known| known.caching.version() == caching.version());
        if is_own && !caching.is_followed() {
            self.store_cached(caching.key, result.clone());
        }
    }

    fn store_cached(&mut self, key: Digest, result: Result<Found, Failure>) {
        self.note(Note::CacheFetch { has_failed: result.is_err() });
        let now = self.now.time;
        let Some(subscription) = self.cache.all.peek_mut(&key) else { return };
        let before = self.store.peek(&key).and_then(|entry| entry.kept.as_ref()).map(|kept| kept.found.meta.index);

        match result {
            Ok(found) => {
                // After a restore, the readers must drop their old indexes.
                let event =
                    if Some(found.meta.index) < before { Event::Fetched(Ok(found.clone())) } else { Event::Again };
                self.woken.extend(subscription.readers.iter().map(|id| (*id, event.clone())));
                subscription.aging_since = (!subscription.caching.is_followed()).then_some(now);
                subscription.awaited_until = None;

                let kept = Kept { found, call: self.serial, sent: now, received: now, current_at: now };
                self.store.change(key, |entry| entry.kept = Some(kept));
            }
            Err(failure) if before.is_none() || failure.cause.is_refusal() => {
                self.unsubscribe(key, &Event::Fetched(Err(failure)));
                self.remove_entry(key);
            }
            Err(_) => {
                subscription.aging_since.get_or_insert(now);
                if let Some(until) = subscription.awaited_until.as_mut().filter(|until| now < **until) {
                    *until = now;
                    self.woken.extend(subscription.readers.iter().map(|id| (*id, Event::Again)));
                }
                self.doubt();
            }
        }
    }
}
