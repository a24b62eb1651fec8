//! Runs queries on the local server or on another one.
//!
//! Each parked query holds the future of [`Cluster::read_shared`], so all but its local path are boxed.

use std::sync::Arc;

use acl::{Authorizer, Secret};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use server::{AnyAnswer, CacheableResult, QueryResult, ReadMode, ReadOptions};
use state::Found;
use state::kv::{Entry, KvGet};
use state::prepared_query::{Executed, PreparedQueryExecute};
use tokio::time::Instant;

use crate::cache::{CacheControl, CacheRead, Cached};
use crate::handle::{REQUESTS, is_retryable_read_error, is_unreachable, remote_address, resolve_if_unknown};
use crate::limits::Exceeded;
use crate::rpc::{AnyRpcQuery, Fields, RpcQuery, unpack};
use crate::{Cluster, Error, LocalServer, Target};

/// A query with everything that is needed to run it.
#[derive(Clone, Copy)]
pub struct Read<'a> {
    pub query: &'a dyn AnyRpcQuery,
    pub options: &'a ReadOptions,
    pub may: &'a Arc<dyn Authorizer>,
    /// The key in the server's response cache.
    pub key: Option<&'a str>,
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
        async move { Ok(self.read_shared(&Read { query, options, may, key: None }).await?.uncached()) }.boxed()
    }

    /// Evaluates a query or returns the cached response. Retries on the leader if the result is too stale.
    pub async fn read_shared(&self, read: &Read<'_>) -> Result<CacheableResult, Error> {
        if let Some(forwarded) = self.read_in_primary(read) {
            return forwarded.await.map(CacheableResult::Uncacheable);
        }
        self.admit(read.query.method())?;
        let began = (!read.options.min_index.is_zero()).then(Instant::now);
        let answers_here = |server: &&LocalServer| read.options.mode == ReadMode::Stale || server.is_leader();
        let mode = match self.server().filter(answers_here).filter(|_| !read.may.is_undecided()) {
            Some(server) => {
                REQUESTS.increment(1);
                match server.read_shared(read.query, read.options, read.may, read.key).await {
                    Ok(result) if self.is_too_stale(&result, read.options) => ReadMode::Default,
                    Err(error) if is_retryable_read_error(&error) => read.options.mode,
                    done => return done,
                }
            }
            None => read.options.mode,
        };
        self.read_with_retries(read, mode, began.unwrap_or_else(Instant::now)).await
    }

    /// See [`Server::read_now`].
    pub fn read_now<T>(
        &self,
        query: &KvGet,
        token: Option<&Secret>,
        render: impl FnOnce(Found<Option<Arc<Entry>>>) -> Option<T>,
    ) -> Option<T> {
        let server =
            self.server().filter(|server| server.reads_plainly() && self.far().limiter.limits().rate.is_none())?;
        server.read_now(query, token, render).inspect(|_| REQUESTS.increment(1))
    }

    /// Forwards the query if only the primary datacenter can answer it.
    fn read_in_primary<'a>(&self, read: &'a Read<'_>) -> Option<BoxFuture<'a, Result<QueryResult<AnyAnswer>, Error>>> {
        let (owner, may) = self.owner(Some(read.query.method()), &**read.may)?;
        Some(async move { owner.read_any(read.query, read.options, &may).await }.boxed())
    }

    fn read_with_retries<'a>(
        &'a self,
        read: &'a Read<'a>,
        mode: ReadMode,
        began: Instant,
    ) -> BoxFuture<'a, Result<CacheableResult, Error>> {
        let remaining = move || ReadOptions { mode, ..read.options.after(began.elapsed()) };
        let attempt = move |target| async move {
            let options = remaining();
            match target {
                Target::Here(server) => {
                    let known = resolve_if_unknown(&server, &**read.may)?;
                    server.read_shared(read.query, &options, known.as_ref().unwrap_or(read.may), read.key).await
                }
                Target::There(address) => {
                    let body = self.far().read_packed(address, read.query, &options, &**read.may).await?;
                    unpack(read.query, &body, mode).map(CacheableResult::Uncacheable)
                }
            }
        };
        Box::pin(async move {
            let result = self
                .ask_blocking(mode != ReadMode::Stale, remaining().blocks(), is_retryable_read_error, attempt)
                .await?;
            if self.is_too_stale(&result, &remaining()) {
                return self.read_with_retries(read, ReadMode::Default, began).await;
            }
            Ok(result)
        })
    }

    fn is_too_stale(&self, result: &CacheableResult, options: &ReadOptions) -> bool {
        let last_contact = || match result {
            CacheableResult::Fresh { answer, .. } | CacheableResult::Uncacheable(answer) => answer.meta.last_contact,
            CacheableResult::Kept(_) => self.server().map(|server| server.last_contact()).unwrap_or_default(),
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
    ) -> Result<Cached<Q::Answer>, Error> {
        let Cached { answer, age } = self.read_any_cached(Read { query, options, may, key: None }, "", control).await?;
        Ok(Cached { answer: answer.of::<Q>(), age })
    }

    /// Like `read_cached`. `filter` is the `?filter=` expression that the rows will go through.
    pub fn read_any_cached<'a>(
        &'a self,
        Read { query, options, may, .. }: Read<'a>,
        filter: &'a str,
        control: &'a CacheControl,
    ) -> BoxFuture<'a, Result<Cached<AnyAnswer>, Error>> {
        Box::pin(async move {
            let Cluster::Remote { lookups, cache: Some(cache), .. } = self else {
                let options = ReadOptions { mode: ReadMode::Stale, ..options.clone() };
                return Ok(Cached { answer: self.read_any(query, &options, may).await?, age: None });
            };
            let rights = Box::pin(lookups.rights(self, may.secret())).await?;
            let cached = cache.read(self, &CacheRead { query, options, may, rights, filter, control }).await?;
            match options.max_stale {
                Some(max) if options.mode == ReadMode::Stale && cached.answer.meta.last_contact > max => {
                    Ok(Cached { answer: self.read_any(query, options, may).await?, age: None })
                }
                _ => Ok(cached),
            }
        })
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

    /// Sends a query to a server and returns the response without decoding it.
    pub(crate) async fn read_packed(
        &self,
        query: &dyn AnyRpcQuery,
        options: &ReadOptions,
        may: &Arc<dyn Authorizer>,
    ) -> Result<Bytes, Error> {
        self.admit(query.method())?;
        let (far, asked_at) = (self.far(), Instant::now());
        self.ask_blocking(options.mode != ReadMode::Stale, options.blocks(), is_retryable_read_error, |target| {
            let options = options.after(asked_at.elapsed());
            async move { far.read_packed(remote_address(target)?, query, &options, &**may).await }
        })
        .await
    }

    /// Sends a query, trying each server once without waiting. For callers that can continue without a result.
    pub(crate) async fn read_promptly(
        &self,
        method: &'static str,
        args: &Fields,
        may: &dyn Authorizer,
    ) -> Result<Fields, Error> {
        let Cluster::Remote { far, servers, .. } = self else { return Err(Error::NoPath) };
        self.admit(method)?;
        let mut failed = Error::NoLeader;
        for _ in 0..servers.len() {
            let Some(server) = servers.pick() else { break };
            match far.ask(server, method, args, may).await {
                Err(error) if is_unreachable(&error) || error == Error::RateLimited(Exceeded::Server) => {
                    servers.failed(server);
                    failed = error;
                }
                answer => return answer,
            }
        }
        Err(failed)
    }
}
