//! Runs queries: consistency modes, blocking and response metadata.
//!
//! Invariants:
//! - A blocking query is re-evaluated only when its data changes or it times out.
//! - While it waits it holds neither a response nor a state, so that many waiting queries do not keep old states in
//!   memory.

use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use rand::Rng;
use state::{Found, Index, Query, ReadSet, State, execute};
use tokio::time::Instant;

use crate::{Encoded, Error, Registration, Server};

/// The default time that a query blocks.
const WAIT_DEFAULT: Duration = Duration::from_secs(300);
/// The shortest time that a query blocks.
const WAIT_MIN: Duration = Duration::from_millis(1);
/// The longest that a blocking read waits.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// Up to this fraction is added to the wait, so that many clients do not return at once.
const JITTER_PART: u32 = 16;

/// How fresh a response must be (Consul documentation, "Consistency Modes").
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReadMode {
    /// Only a leader with a valid lease answers.
    #[default]
    Default,
    /// Only a leader that has just confirmed its leadership answers.
    Consistent,
    /// Any server answers; the response says how stale it may be.
    Stale,
}

/// The options that all reads share.
#[derive(Debug, Clone, Default)]
pub struct ReadOptions {
    /// Blocks until the response's index is above this; zero answers at once.
    pub min_index: Index,
    /// How long to block, jitter included.
    pub wait: Duration,
    pub mode: ReadMode,
    /// The read is rejected if the last contact with the leader is older than this.
    pub max_stale: Option<Duration>,
}

/// How long blocking queries wait (`default_query_time`, `max_query_time`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WaitLimits {
    /// Used if the request specifies no wait time.
    pub default: Duration,
    /// The upper limit.
    pub max: Duration,
}

impl Default for WaitLimits {
    fn default() -> Self {
        WaitLimits { default: WAIT_DEFAULT, max: WAIT_MAX }
    }
}

impl ReadOptions {
    /// Limits the wait by the default settings, and adds jitter.
    pub fn blocking(index: Index, wait: Option<Duration>, mode: ReadMode, dice: &mut impl Rng) -> Self {
        Self::blocking_within(WaitLimits::default(), index, wait, mode, dice)
    }

    /// Bounds a wait and adds the jitter.
    pub fn blocking_within(
        patience: WaitLimits,
        index: Index,
        wait: Option<Duration>,
        mode: ReadMode,
        dice: &mut impl Rng,
    ) -> Self {
        let wait = wait.filter(|wait| !wait.is_zero()).unwrap_or(patience.default).min(patience.max);
        if index.is_zero() {
            return ReadOptions { min_index: index, wait, mode, max_stale: None };
        }
        let jitter = wait / JITTER_PART;
        let jitter = jitter.mul_f64(dice.random::<f64>());
        ReadOptions { min_index: index, wait: wait + jitter, mode, max_stale: None }
    }

    /// How long the query may block.
    #[must_use]
    pub fn blocks(&self) -> Duration {
        if self.min_index.is_zero() { Duration::ZERO } else { self.wait }
    }

    /// The options for repeating the query after this much of the wait has passed.
    #[must_use]
    pub fn after(&self, passed: Duration) -> Self {
        // A zero wait would select the default.
        ReadOptions { wait: self.wait.saturating_sub(passed).max(WAIT_MIN), ..self.clone() }
    }
}

/// The metadata of a response.
#[derive(Debug, Clone, Copy, Default)]
pub struct QueryMeta {
    pub index: Index,
    pub known_leader: bool,
    pub last_contact: Duration,
    pub mode: ReadMode,
    /// Results were left out because the token may not read them.
    pub filtered: bool,
}

/// A query result with its metadata.
#[derive(Debug, Clone)]
pub struct QueryResult<A> {
    pub answer: A,
    pub meta: QueryMeta,
}

/// The result of a read that may use cached responses.
#[derive(Debug)]
pub enum CacheableResult<A> {
    /// A cached response to an identical request that is still current.
    Kept(Encoded),
    /// A new result, which may be cached: see [`crate::ResponseCache::put`].
    Fresh { answer: QueryResult<A>, seen: ReadSet, state: Arc<State> },
    /// The response of another server. It cannot be cached, since this server does not see when it changes.
    Remote(QueryResult<A>),
}

/// Why a blocking query is evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WakeReason {
    /// The first evaluation.
    First,
    Touched,
    /// A restore has replaced the state, so the old index cannot be compared with the new one.
    Replaced,
    TimeIsUp,
}

impl Server {
    /// Evaluates a query, waiting for a change if the options say so. `seen` receives the topics of the response; the
    /// returned state is the one that it was evaluated on.
    pub async fn read<Q: Query>(
        &self,
        query: &Q,
        options: &ReadOptions,
        may: &Arc<dyn Authorizer>,
        seen: &mut ReadSet,
    ) -> Result<(QueryResult<Q::Answer>, Arc<State>), Error> {
        match self.read_shared(query, options, may, None).await? {
            CacheableResult::Fresh { answer, seen: noted, state } => {
                *seen = noted;
                Ok((answer, state))
            }
            CacheableResult::Kept(_) | CacheableResult::Remote(_) => {
                unreachable!("a local read without a cache key always returns a fresh result")
            }
        }
    }

    /// Like `read`, but returns the cached response for `key` if there is one. The key must cover everything that the
    /// response depends on, including the token's permissions.
    pub async fn read_shared<Q: Query>(
        &self,
        query: &Q,
        options: &ReadOptions,
        may: &Arc<dyn Authorizer>,
        key: Option<&str>,
    ) -> Result<CacheableResult<Q::Answer>, Error> {
        self.shared.meters.requests.queries.increment(1);
        let timer = self.time_call(Some(Q::METHOD), Some(options));
        // Only blocking queries need the time.
        let deadline = (!options.min_index.is_zero()).then(|| Instant::now() + options.wait);
        let mut awake = WakeReason::First;
        // The index of the last result that was too old to return.
        let mut known = Index::default();
        let (mut may, number) = (Arc::clone(may), may.number());
        let answer = loop {
            if awake != WakeReason::First
                && let Some(secret) = may.secret()
            {
                // The token's permissions may have changed.
                may = self.authorizer(secret.expose())?;
            }
            // A response cached for the old permissions must not be used with new ones.
            let key = key.filter(|_| awake == WakeReason::First || may.allows_everything() || may.number() == number);
            let is_proven = self.prove(options.mode).await?;
            let is_new = |index: Index| {
                options.min_index.is_zero()
                    || index.0.max(1) > options.min_index.0
                    || matches!(awake, WakeReason::Replaced | WakeReason::TimeIsUp)
            };
            if let Some(encoded) =
                key.filter(|_| options.mode != ReadMode::Consistent).and_then(|key| self.answers().get(key))
                && is_new(encoded.index)
            {
                if !is_proven && !self.holds_lease() {
                    continue;
                }
                break CacheableResult::Kept(encoded);
            }
            let registration = {
                let (state, mut seen) = (self.state(), ReadSet::default());
                let mut found = match query.captured_token(&state) {
                    None => execute(query, &state, &mut seen, &*may)?,
                    Some(captured) => {
                        let may = self.shared.tokens.watched(&state, captured.expose(), &mut seen)?;
                        execute(query, &state, &mut seen, &*may)?
                    }
                };
                if awake == WakeReason::TimeIsUp {
                    // The response's data has not changed, so neither has its index. If there is no data, the index may
                    // come from an unrelated change.
                    found.index = found.index.min(known);
                }
                if is_new(found.index) {
                    if !is_proven && !self.holds_lease() {
                        // The lease has expired meanwhile: confirm leadership and try again.
                        continue;
                    }
                    break CacheableResult::Fresh { answer: self.answer(found, options.mode, &*may), seen, state };
                }
                known = found.index;
                if awake == WakeReason::Touched {
                    metrics::counter!("curule.watch.spurious").increment(1);
                }
                if let Some(secret) = may.secret() {
                    self.shared.tokens.watched(&state, secret.expose(), &mut seen)?;
                }
                // Changes since this state was published are remembered, and wake the query at once.
                self.watch(&seen, &state)
            };
            let deadline = deadline.expect("only blocking queries wait");
            awake = match tokio::time::timeout_at(deadline, registration.touched()).await {
                Err(_) => WakeReason::TimeIsUp,
                Ok(()) if registration.signal().is_replaced() => WakeReason::Replaced,
                Ok(()) => WakeReason::Touched,
            };
        };
        timer.succeeded();
        self.shared.meters.services.count(query, &answer);
        Ok(answer)
    }

    /// Watches the topics read from `state`. [`Registration::touched`] returns on the first later change.
    #[must_use]
    pub fn watch(&self, seen: &ReadSet, state: &State) -> Registration {
        self.registry().register(seen, state.applied())
    }

    /// Fails if this server must not answer in this mode. Returns whether a state read from now on is fresh enough; if
    /// not, the lease must still be valid after reading the state.
    pub(crate) async fn prove(&self, mode: ReadMode) -> Result<bool, Error> {
        match mode {
            ReadMode::Stale if !self.has_caught_up() => Err(Error::NoLeader),
            ReadMode::Stale => Ok(true),
            ReadMode::Default if self.holds_lease() => Ok(false),
            ReadMode::Default | ReadMode::Consistent => {
                let started = Instant::now();
                self.confirm().await?;
                self.shared.meters.requests.consistent_read.record(net::meter::millis(started.elapsed()));
                Ok(true)
            }
        }
    }

    /// Whether a cached response may be used in this mode.
    #[must_use]
    pub fn may_use_cache(&self, mode: ReadMode) -> bool {
        match mode {
            ReadMode::Stale => self.has_caught_up(),
            ReadMode::Default => self.holds_lease(),
            ReadMode::Consistent => false,
        }
    }

    /// The metadata of a response with this index.
    #[must_use]
    pub fn meta(&self, index: Index, mode: ReadMode) -> QueryMeta {
        QueryMeta {
            index: Index(index.0.max(1)),
            known_leader: self.is_leader() || self.leader().is_some(),
            last_contact: self.last_contact(),
            mode,
            filtered: false,
        }
    }

    fn answer<A>(&self, found: Found<A>, mode: ReadMode, may: &dyn Authorizer) -> QueryResult<A> {
        // Compat: without a token, the response does not reveal that results were left out.
        let filtered = found.filtered && may.secret().is_some_and(|secret| !secret.is_empty());
        let meta = QueryMeta { filtered, ..self.meta(found.index, mode) };
        QueryResult { answer: found.answer, meta }
    }
}
