//! Runs queries on the local server or on another one.
//!
//! Each parked query holds the future of [`Route::read_at_server`], so all but its local path are boxed.

use std::sync::Arc;

use acl::{Authorizer, Secret};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use server::{AnyAnswer, CacheableResult, QueryResult, ReadMode, ReadOptions};
use state::kv::{Entry, KvGet};
use state::{Found, Index};
use tokio::time::Instant;

use super::call::{Attempt, REQUESTS, Request};
use crate::rpc::{AnyRpcQuery, RpcQuery, unpack};
use crate::{Error, LocalServer, Route};

/// A query with everything that is needed to run it.
#[derive(Clone, Copy)]
pub struct Read<'a> {
    pub query: &'a dyn AnyRpcQuery,
    pub options: &'a ReadOptions,
    pub may: &'a Arc<dyn Authorizer>,
    /// Names the query and what the caller makes of its answer. A server caches the result under this key.
    pub key: Option<&'a str>,
}

impl Route {
    /// Evaluates a query. Unlike [`crate::Cluster::read`], it never uses a client agent's answers.
    pub(crate) fn query<'a, Q: RpcQuery>(
        &'a self,
        query: &'a Q,
        options: &'a ReadOptions,
        may: &'a Arc<dyn Authorizer>,
    ) -> impl Future<Output = Result<QueryResult<Q::Answer>, Error>> + Send {
        self.query_any(query, options, may).map_ok(QueryResult::of::<Q>)
    }

    fn query_any<'a>(
        &'a self,
        query: &'a dyn AnyRpcQuery,
        options: &'a ReadOptions,
        may: &'a Arc<dyn Authorizer>,
    ) -> BoxFuture<'a, Result<QueryResult<AnyAnswer>, Error>> {
        async move { Ok(self.read_at_server(&Read { query, options, may, key: None }).await?.uncached()) }.boxed()
    }

    /// Evaluates a query or returns the cached response. Retries on the leader if the result is too stale.
    pub(crate) async fn read_at_server(&self, read: &Read<'_>) -> Result<CacheableResult, Error> {
        let spec = read.query.spec();
        self.admit(spec)?;
        let began = (!read.options.min_index.is_zero()).then(Instant::now);
        // The first attempt on this server needs no router and no allocation. If it fails, the router takes over.
        let answers_here = |server: &&LocalServer| {
            (!spec.needs_leader(read.options.mode) || server.is_leader()) && server.owner_of(spec).is_none()
        };
        let mode = match self.answering_server().filter(answers_here).filter(|_| !read.may.is_undecided()) {
            Some(server) => match server.read_shared(read.query, read.options, read.may, read.key).await {
                Ok(result) if self.is_too_stale(&result, read.options) => ReadMode::Default,
                Err(Error::NoLeader) => read.options.mode,
                done => return done,
            },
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
    ) -> BoxFuture<'a, Result<CacheableResult, Error>> {
        let remaining = move || {
            let is_obsolete = self.server().is_some_and(|server| server.has_left_history_since(began));
            let min_index = if is_obsolete { Index(0) } else { read.options.min_index };
            ReadOptions { mode, min_index, ..read.options.after(began.elapsed()) }
        };
        let attempt = move |attempt| async move {
            let options = remaining();
            match attempt {
                // Boxed, so that a query that waits on another server does not keep room for it.
                Attempt::Here(server, may) => Box::pin(server.read_shared(read.query, &options, &may, read.key)).await,
                Attempt::There(remote) => {
                    let result = unpack(read.query, &remote.read(read.query, &options).await?, mode)?;
                    let has_own_copy =
                        |server: &&LocalServer| server.owner_of(read.query.spec()).is_none() && !server.relays();
                    if let Some(server) = self.server().filter(|_| mode == ReadMode::Stale).filter(has_own_copy) {
                        server.note_passed_on(result.meta.index);
                    }
                    Ok(CacheableResult::Uncacheable(result))
                }
            }
        };
        Box::pin(async move {
            let request = Request { mode, blocks: remaining().blocks(), ..Request::new(read.query.spec(), read.may) };
            let result = self.call_admitted(request, attempt).await?;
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
}
