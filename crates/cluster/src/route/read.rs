//! Runs queries on the local server or on another one.
//!
//! Each parked query holds the future of [`Cluster::read_shared`], so all but its local path are boxed.

use std::sync::Arc;

use acl::{Authorizer, Secret};
use answers::Sharing;
use futures_util::future::{BoxFuture, Either};
use futures_util::{FutureExt, TryFutureExt};
use server::{AnyAnswer, CacheableResult, QueryResult, ReadMode, ReadOptions};
use state::kv::{Entry, KvGet};
use state::prepared_query::{Executed, PreparedQueryExecute};
use state::{Found, Index};
use tokio::time::Instant;

use super::call::{Attempt, REQUESTS, Request};
use crate::rpc::{AnyRpcQuery, RpcQuery, unpack};
use crate::{CacheControl, Cached, ClientAnswers, Cluster, Error, Held, Leeway, LocalServer, Offline};

/// A query with everything that is needed to run it.
#[derive(Clone, Copy)]
pub struct Read<'a> {
    pub query: &'a dyn AnyRpcQuery,
    pub options: &'a ReadOptions,
    pub may: &'a Arc<dyn Authorizer>,
    /// Names the query and what the caller makes of its answer. A server caches the result under this key.
    pub key: Option<&'a str>,
}

/// The result of a read.
#[derive(Debug)]
pub enum Answered {
    /// From the server in this process, or from a plain call.
    Result(CacheableResult),
    /// A response that this client agent holds.
    Held(Held),
}

impl Answered {
    /// The result of a read for which nothing was cached or kept under a key.
    pub fn decoded(self, query: &dyn AnyRpcQuery) -> Result<QueryResult<AnyAnswer>, Error> {
        match self {
            Answered::Result(result) => Ok(result.uncached()),
            Answered::Held(held) => held.result(query),
        }
    }
}

impl Cluster {
    /// Evaluates a query.
    pub fn read<'a, Q: RpcQuery>(
        &'a self,
        query: &'a Q,
        options: &'a ReadOptions,
        may: &'a Arc<dyn Authorizer>,
    ) -> impl Future<Output = Result<QueryResult<Q::Answer>, Error>> + Send {
        self.read_any(query, options, may).map_ok(QueryResult::of::<Q>)
    }

    pub(crate) fn read_any<'a>(
        &'a self,
        query: &'a dyn AnyRpcQuery,
        options: &'a ReadOptions,
        may: &'a Arc<dyn Authorizer>,
    ) -> BoxFuture<'a, Result<QueryResult<AnyAnswer>, Error>> {
        async move { self.read_shared(&Read { query, options, may, key: None }).await?.decoded(query) }.boxed()
    }

    /// Evaluates a query or returns the cached response. Retries on the leader if the result is too stale.
    pub async fn read_shared(&self, read: &Read<'_>) -> Result<Answered, Error> {
        if let Some(answers) = self.client_answers().filter(|_| ClientAnswers::sharing(self, read) != Sharing::None) {
            return Ok(answers.read(self, read, None, Leeway::default()).await?.answer);
        }

        let spec = read.query.spec();
        self.admit(spec)?;
        let began = (!read.options.min_index.is_zero()).then(Instant::now);
        // The first attempt on this server needs no router and no allocation. If it fails, the router takes over.
        let answers_here = |server: &&LocalServer| {
            (!spec.needs_leader(read.options.mode) || server.is_leader()) && server.owner_of(spec).is_none()
        };
        let mode = match self.answering_server().filter(answers_here).filter(|_| !read.may.is_undecided()) {
            Some(server) => {
                match server.read_shared(read.query, read.options, read.may, read.key).await.map(Answered::Result) {
                    Ok(result) if self.is_too_stale(&result, read.options) => ReadMode::Default,
                    Err(Error::NoLeader) => read.options.mode,
                    done => return done,
                }
            }
            None => read.options.mode,
        };
        self.read_with_retries(read, mode, began.unwrap_or_else(Instant::now)).await
    }

    /// See [`server::Server::read_now`]. Declines if a rate limit applies, so it cannot skip one.
    pub fn read_now<T>(
        &self,
        query: &KvGet,
        token: Option<&Secret>,
        render: impl FnOnce(Found<Option<Arc<Entry>>>) -> Option<T>,
    ) -> Option<T> {
        let server = self
            .answering_server()
            .filter(|server| server.reads_plainly() && self.client.limiter.limits().rate.is_none())?;
        server.read_now(query, token, render).inspect(|_| REQUESTS.increment(1))
    }

    fn read_with_retries<'a>(
        &'a self,
        read: &'a Read<'a>,
        mode: ReadMode,
        began: Instant,
    ) -> BoxFuture<'a, Result<Answered, Error>> {
        let remaining = move || {
            let is_obsolete = self.server().is_some_and(|server| server.has_left_history_since(began));
            let min_index = if is_obsolete { Index(0) } else { read.options.min_index };
            ReadOptions { mode, min_index, ..read.options.after(began.elapsed()) }
        };
        let attempt = move |attempt| async move {
            let options = remaining();
            match attempt {
                // Boxed, so that a query that waits on another server does not keep room for it.
                Attempt::Here(server, may) => {
                    Box::pin(server.read_shared(read.query, &options, &may, read.key)).await.map(Answered::Result)
                }
                Attempt::There(remote) => {
                    let result = unpack(read.query, &remote.read(read.query, &options).await?, mode)?;
                    let has_own_copy =
                        |server: &&LocalServer| server.owner_of(read.query.spec()).is_none() && !server.relays();
                    if let Some(server) = self.server().filter(|_| mode == ReadMode::Stale).filter(has_own_copy) {
                        server.note_passed_on(result.meta.index);
                    }
                    Ok(Answered::Result(CacheableResult::Uncacheable(result)))
                }
            }
        };
        Box::pin(async move {
            let request = Request { spec: read.query.spec(), may: read.may, mode, blocks: remaining().blocks() };
            let result = self.call_admitted(request, attempt).await?;
            if self.is_too_stale(&result, &remaining()) {
                return self.read_with_retries(read, ReadMode::Default, began).await;
            }
            Ok(result)
        })
    }

    fn is_too_stale(&self, answered: &Answered, options: &ReadOptions) -> bool {
        let last_contact = || match answered {
            Answered::Held(held) => held.meta.last_contact,
            Answered::Result(CacheableResult::Fresh { answer, .. } | CacheableResult::Uncacheable(answer)) => {
                answer.meta.last_contact
            }
            Answered::Result(CacheableResult::Kept(_)) => {
                self.server().map(|server| server.last_contact()).unwrap_or_default()
            }
        };
        options.mode == ReadMode::Stale && options.max_stale.is_some_and(|max| last_contact() > max)
    }

    /// Evaluates a query whose answer may come from this agent's cache.
    ///
    /// A server answers from its own state, which is newer than any cache, and needs no leader for it.
    pub async fn read_cached<Q: RpcQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
        may: &Arc<dyn Authorizer>,
        control: &CacheControl,
    ) -> Result<Cached<QueryResult<Q::Answer>>, Error> {
        let read = Read { query, options, may, key: None };
        let Cached { answer, age } = self.read_for_client(&read, Leeway::with_cache(Some(control))).await?;
        Ok(Cached { answer: answer.decoded(query)?.of::<Q>(), age })
    }

    /// Evaluates the query of a client. Unlike the agent's own reads, it may be answered without servers.
    pub fn read_for_client<'a>(
        &'a self,
        read: &'a Read<'a>,
        leeway: Leeway<'a>,
    ) -> impl Future<Output = Result<Cached<Answered>, Error>> + Send {
        let uncached = |answer| Cached { answer, age: None };
        if let Some(answers) = self.client_answers() {
            let discovery = read.query.discovery().filter(|_| answers.offline != Offline::Never);
            if discovery.is_some() || leeway.cache.is_some() {
                return Either::Left(answers.read(self, read, discovery, leeway));
            }
        } else if leeway.cache.is_some() {
            let options = ReadOptions { mode: ReadMode::Stale, ..read.options.clone() };
            let stale = async move { self.read_shared(&Read { options: &options, ..*read }).await.map(uncached) };
            return Either::Left(stale.boxed());
        }
        Either::Right(self.read_shared(read).map_ok(uncached))
    }

    /// Executes a prepared query, with failover if it is configured and no local instance is healthy.
    pub async fn execute(
        &self,
        query: &PreparedQueryExecute,
        options: &ReadOptions,
        may: &Arc<dyn Authorizer>,
    ) -> Result<QueryResult<Executed>, Error> {
        let found = self.read(query, options, may).await?;
        match self.server() {
            Some(server) => Ok(server.fail_over(found, query, options, may).await),
            None => Ok(found),
        }
    }

    /// Like `execute`, for a client of this agent: see [`Cluster::read_for_client`].
    pub async fn execute_for_client(
        &self,
        query: &PreparedQueryExecute,
        options: &ReadOptions,
        may: &Arc<dyn Authorizer>,
        leeway: Leeway<'_>,
    ) -> Result<Cached<QueryResult<Executed>>, Error> {
        if self.server().is_some() {
            // A server's own state is newer than any cache, and needs no leader.
            let options =
                ReadOptions { mode: leeway.cache.map_or(options.mode, |_| ReadMode::Stale), ..options.clone() };
            return Ok(Cached { answer: self.execute(query, &options, may).await?, age: None });
        }
        let read = Read { query, options, may, key: None };
        let Cached { answer, age } = self.read_for_client(&read, leeway).await?;
        Ok(Cached { answer: answer.decoded(query)?.of::<PreparedQueryExecute>(), age })
    }
}
