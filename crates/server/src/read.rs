//! Runs queries: consistency modes, blocking and response metadata.
//!
//! Invariants:
//! - A blocking query is re-evaluated only when its data changes or it times out.
//! - While it waits it holds neither a response nor a state, so that many waiting queries do not keep old states in
//!   memory.

use std::ops::ControlFlow;
use std::sync::Arc;

use std::time::Duration;

use acl::{AllowAll, Authorizer, Need, Resource, Secret};
use futures_util::TryFutureExt;
use rand::{Rng, RngExt as _};
use state::kv::{Entry, KvGet};
use state::{Found, Index, Query, QueryMeta, ReadMode, ReadSet, State};
use tokio::time::Instant;

use crate::audience::Audience;
use crate::{AnyAnswer, AnyQuery, Basis, Encoded, Error, Registration, Server};

/// The default time that a query blocks.
const WAIT_DEFAULT: Duration = Duration::from_secs(300);
/// The shortest time that a query blocks.
const WAIT_MIN: Duration = Duration::from_millis(1);
/// The longest that a blocking read waits.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// Up to this fraction is added to the wait, so that many clients do not return at once.
const JITTER_PART: u32 = 16;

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

    /// Whether a result is older than `max_stale` allows.
    #[must_use]
    pub fn is_too_stale(&self, meta: &QueryMeta) -> bool {
        self.mode == ReadMode::Stale && self.max_stale.is_some_and(|max| meta.last_contact > max)
    }

    /// How long the query may block.
    #[must_use]
    pub fn blocks(&self) -> Duration {
        if self.min_index.is_zero() { Duration::ZERO } else { self.wait }
    }

    /// The options for the same query without a wait.
    #[must_use]
    pub fn at_once(&self) -> Self {
        ReadOptions { min_index: Index(0), ..self.clone() }
    }

    /// The options for repeating the query after this much of the wait has passed.
    #[must_use]
    pub fn after(&self, passed: Duration) -> Self {
        // A zero wait would select the default.
        ReadOptions { wait: self.wait.saturating_sub(passed).max(WAIT_MIN), ..self.clone() }
    }
}

/// A query result with its metadata.
#[derive(Debug, Clone)]
pub struct QueryResult<A> {
    pub answer: A,
    pub meta: QueryMeta,
}

/// The result of a read that may use cached responses.
#[derive(Debug)]
pub enum CacheableResult {
    /// A cached response to an identical request that is still current.
    Kept(Encoded),
    /// A new result, which may be cached: see [`crate::ResponseCache::put`].
    Fresh { answer: QueryResult<AnyAnswer>, basis: Basis },
    /// For example the response of another server, since this one does not see when that changes.
    Uncacheable(QueryResult<AnyAnswer>),
}

impl CacheableResult {
    #[must_use]
    pub fn index(&self) -> Index {
        match self {
            CacheableResult::Kept(encoded) => encoded.index,
            CacheableResult::Fresh { answer, .. } | CacheableResult::Uncacheable(answer) => answer.meta.index,
        }
    }

    /// The result of a read that had no cache key.
    #[must_use]
    pub fn uncached(self) -> QueryResult<AnyAnswer> {
        match self {
            CacheableResult::Fresh { answer, .. } | CacheableResult::Uncacheable(answer) => answer,
            CacheableResult::Kept(_) => unreachable!("a cached response requires a cache key"),
        }
    }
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

/// A query between its evaluations.
struct Reading<'a> {
    query: &'a dyn AnyQuery,
    options: &'a ReadOptions,
    may: Arc<dyn Authorizer>,
    key: Option<&'a str>,
    reason: WakeReason,
    /// The index of the last result that was too old to return.
    known: Index,
    /// What the query waits for. After a timeout it stays, and shows whether a change has come since.
    parked: Option<Registration>,
}

impl Reading<'_> {
    fn accepts(&self, index: Index) -> bool {
        index.max(Index(1)) > self.options.min_index
            || matches!(self.reason, WakeReason::Replaced | WakeReason::TimeIsUp)
    }

    /// Whether the wait has ended without a change to the query's data or to its token's records.
    fn is_unchanged(&self) -> bool {
        self.parked.as_ref().is_some_and(|parked| !parked.signal().is_touched())
    }
}

impl Server {
    /// Evaluates a query, waiting for a change if the options say so.
    pub fn read<'a, Q: Query>(
        &'a self,
        query: &'a Q,
        options: &'a ReadOptions,
        may: &Arc<dyn Authorizer>,
    ) -> impl Future<Output = Result<QueryResult<Q::Answer>, Error>> + Send {
        self.read_shared(query, options, may, None).map_ok(|result| result.uncached().of::<Q>())
    }

    /// Like `read`, but returns the cached response for `key` if there is one. The key must cover everything that the
    /// response depends on, except the token.
    ///
    /// Each parked query holds this future. An `async fn` would store its arguments twice.
    pub fn read_shared<'a>(
        &'a self,
        query: &'a dyn AnyQuery,
        options: &'a ReadOptions,
        may: &Arc<dyn Authorizer>,
        key: Option<&'a str>,
    ) -> impl Future<Output = Result<CacheableResult, Error>> + Send + use<'a> {
        let mut reading = Reading {
            query,
            options,
            may: Arc::clone(may),
            key,
            reason: WakeReason::First,
            known: Index(0),
            parked: None,
        };
        async move {
            self.shared.meters.requests.queries.increment(1);
            let mut deadline = None;
            loop {
                let is_proven = self.prove(reading.options.mode).await?;
                let registration = match self.evaluate(&mut reading)? {
                    ControlFlow::Continue(registration) => registration,
                    // The lease has expired meanwhile: confirm leadership and try again.
                    ControlFlow::Break(_) if !is_proven && !self.holds_lease() => continue,
                    ControlFlow::Break(result) => {
                        self.shared.meters.services.count(reading.query, &result);
                        return Ok(result);
                    }
                };
                let until = *deadline.get_or_insert_with(|| Instant::now() + reading.options.wait);
                let parked = reading.parked.insert(registration);
                reading.reason = match tokio::time::timeout_at(until, parked.touched()).await {
                    Err(_) => WakeReason::TimeIsUp,
                    Ok(()) if parked.signal().is_replaced() => WakeReason::Replaced,
                    Ok(()) => WakeReason::Touched,
                };
                reading.parked.take_if(|_| reading.reason != WakeReason::TimeIsUp);
                self.refresh_permissions(&mut reading)?;
            }
        }
    }

    /// Reads a key if that succeeds at once, on the leader. If this or `render` returns `None`, the read is not counted,
    /// and the caller must use [`Server::read`].
    ///
    /// `token` is needed if ACLs are on. Without it, this avoids the reference counts that all requests contend for.
    pub fn read_now<T>(
        &self,
        query: &KvGet,
        token: Option<&Secret>,
        render: impl FnOnce(Found<Option<Arc<Entry>>>) -> Option<T>,
    ) -> Option<T> {
        let meter = &self.shared.meters.requests;
        if !self.holds_lease() {
            return None;
        }
        let may = if self.acls_enabled() { Some(self.authorizer(token?.expose()).ok()?) } else { None };
        let found = state::execute(
            query,
            &self.shared.state.load(),
            &mut ReadSet::default(),
            may.as_deref().unwrap_or(&AllowAll),
        );
        found.ok().filter(|_| self.holds_lease()).and_then(render).inspect(|_| meter.queries.increment(1))
    }

    /// The token may have changed or expired while the query was waiting. An unchanged result keeps its permissions:
    /// `acl.down_policy` must not give the caller other data under the same index.
    fn refresh_permissions(&self, reading: &mut Reading<'_>) -> Result<(), Error> {
        let Some(secret) = reading.may.secret() else { return Ok(()) };
        let current = self.authorizer(secret.expose())?;

        if !reading.is_unchanged() {
            reading.may = current;
        }
        Ok(())
    }

    /// Requires `key:list` on each prefix, if this server has `acl.enable_key_list_policy`.
    pub fn authorize_listing<'a>(
        &self,
        prefixes: impl IntoIterator<Item = &'a [u8]>,
        may: &dyn Authorizer,
    ) -> Result<(), Error> {
        if self.shared.config.key_list_policy {
            for prefix in prefixes {
                may.require(Need::list(Resource::KeyPrefix(prefix))).map_err(state::Error::from)?;
            }
        }
        Ok(())
    }

    /// Returns the result if it is new enough, and otherwise what to wait for.
    fn evaluate(&self, reading: &mut Reading<'_>) -> Result<ControlFlow<CacheableResult, Registration>, Error> {
        self.authorize_listing(reading.query.lists(), &*reading.may)?;
        if let Some(key) = reading.key.filter(|_| reading.options.mode != ReadMode::Consistent) {
            let (answers, may) = (self.answers(), &*reading.may);
            // The index is read before the cache, so the cached response is valid at that index.
            let drifted = reading.query.drifted_index(&self.shared.state.load());
            // A client that has this response keeps its index.
            let min_index = reading.options.min_index;
            let reported =
                |cached: Index| cached.max(if cached > min_index { drifted } else { drifted.min(min_index) });
            if let Some(encoded) = answers.get(key, may).filter(|encoded| reading.accepts(encoded.index)) {
                return Ok(ControlFlow::Break(CacheableResult::Kept(Encoded {
                    index: reported(encoded.index),
                    ..encoded
                })));
            }
            // If the client has the cached response already, wait for a change without running the query.
            if let Some(cached) = answers.dependencies(key, may).filter(|cached| !reading.accepts(cached.index)) {
                reading.known = reported(cached.index);
                return self.park(reading, cached.seen, cached.valid_at).map(ControlFlow::Continue);
            }
        }
        let (state, mut seen) = (self.state(), ReadSet::default());
        // The changes of this state may not have set their signals yet.
        if let Some(parked) = reading.parked.take_if(|_| self.answers().is_suspended()) {
            return Ok(ControlFlow::Continue(parked));
        }
        let is_unchanged = reading.is_unchanged();
        let captured = reading.query.own_token(&state);
        let captured =
            captured.map(|token| self.shared.tokens.watched(&state, token.expose(), &mut seen)).transpose()?;
        let mut execute = |may: &dyn Authorizer| reading.query.execute(&state, &mut seen, may);
        // A change may come just after the timeout. Its data must not be cached with the old index.
        let (found, audience) = match captured {
            None if reading.key.is_some() && reading.reason != WakeReason::TimeIsUp => {
                Audience::of(&*reading.may, execute)
            }
            _ => (execute(captured.as_deref().unwrap_or(&*reading.may)), None),
        };
        let mut found = found?;
        if is_unchanged {
            // The response's data has not changed, so neither has its index. If there is no data, the index may come
            // from an unrelated change.
            found.index = found.index.min(reading.known);
        }
        if !reading.accepts(found.index) {
            reading.known = found.index;
            return self.park(reading, seen, state.applied()).map(ControlFlow::Continue);
        }
        let answer = self.answer(found, reading.options.mode, &*reading.may);
        Ok(ControlFlow::Break(match audience {
            Some(audience) => {
                CacheableResult::Fresh { answer, basis: Basis { seen, applied: state.applied(), audience } }
            }
            None => CacheableResult::Uncacheable(answer),
        }))
    }

    /// Watches the data of a query and its token. Changes since `evaluated` are remembered, and wake it at once.
    fn park(&self, reading: &Reading<'_>, mut seen: ReadSet, evaluated: Index) -> Result<Registration, Error> {
        if reading.reason == WakeReason::Touched {
            metrics::counter!("curule.watch.spurious").increment(1);
        }
        if let Some(secret) = reading.may.secret() {
            self.shared.tokens.watched(&self.state(), secret.expose(), &mut seen)?;
        }
        Ok(self.registry().register(&seen, evaluated))
    }

    /// Watches the topics read from `state`. [`Registration::touched`] returns on the first later change.
    #[must_use]
    pub fn watch(&self, seen: &ReadSet, state: &State) -> Registration {
        self.registry().register(seen, state.applied())
    }

    /// Fails if this server must not answer in this mode. Returns whether a state read from now on is fresh enough; if
    /// not, the lease must still be valid after reading the state.
    pub async fn prove(&self, mode: ReadMode) -> Result<bool, Error> {
        match mode {
            ReadMode::Stale if !self.has_caught_up() => Err(Error::NoLeader),
            ReadMode::Stale if self.may_lack_passed_on() => {
                Box::pin(self.await_passed_on()).await;
                Ok(true)
            }
            ReadMode::Stale => Ok(true),
            ReadMode::Default if self.holds_lease() => Ok(false),
            ReadMode::Default | ReadMode::Consistent => {
                let started = Instant::now();
                // Boxed, so that parked queries do not keep room for it.
                Box::pin(self.confirm()).await?;
                self.shared.meters.requests.consistent_read.record(net::meter::millis(started.elapsed()));
                Ok(true)
            }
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

    /// The metadata of a cached response.
    #[must_use]
    pub fn meta_of(&self, encoded: &Encoded, mode: ReadMode) -> QueryMeta {
        QueryMeta { filtered: encoded.filtered, ..self.meta(encoded.index, mode) }
    }

    fn answer<A>(&self, found: Found<A>, mode: ReadMode, may: &dyn Authorizer) -> QueryResult<A> {
        // Compat: without a token, the response does not reveal that results were left out.
        let filtered = found.filtered && may.secret().is_some_and(|secret| !secret.is_empty());
        let meta = QueryMeta { filtered, ..self.meta(found.index, mode) };
        QueryResult { answer: found.answer, meta }
    }
}
