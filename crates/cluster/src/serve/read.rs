//! This agent's queries. A client agent may answer them from what it holds, and some need a feature of the server.

use std::sync::Arc;

use acl::{AllowAll, Authorizer};
use answers::Sharing;
use futures_util::future::{BoxFuture, Either};
use futures_util::{FutureExt, TryFutureExt};
use server::{AnyAnswer, QueryResult, ReadMode, ReadOptions};
use state::Index;
use state::ca::{CaRoots, Roots};
use state::prepared_query::{Executed, PreparedQueryExecute};

use crate::features::failover::fail_over;
use crate::features::peering::PeeringQuery;
use crate::route::call::{Attempt, Request};
use crate::rpc::{AnyRpcQuery, RpcQuery, unpack};
use crate::{Answered, Cached, ClientAnswers, Cluster, Error, Leeway, Offline, Read};

impl Cluster {
    /// Evaluates a query that the agent itself needs.
    pub fn read<'a, Q: RpcQuery>(
        &'a self,
        query: &'a Q,
        options: &'a ReadOptions,
        may: &'a Arc<dyn Authorizer>,
    ) -> impl Future<Output = Result<QueryResult<Q::Answer>, Error>> + Send {
        self.read_any(query, options, may).map_ok(QueryResult::of::<Q>)
    }

    fn read_any<'a>(
        &'a self,
        query: &'a dyn AnyRpcQuery,
        options: &'a ReadOptions,
        may: &'a Arc<dyn Authorizer>,
    ) -> BoxFuture<'a, Result<QueryResult<AnyAnswer>, Error>> {
        async move { self.read_shared(&Read { query, options, may, key: None }).await?.decoded(query) }.boxed()
    }

    /// Asks a server. At a client agent, equal reads may share one call.
    async fn read_shared(&self, read: &Read<'_>) -> Result<Answered, Error> {
        match self.client_answers().filter(|_| ClientAnswers::sharing(self, read) != Sharing::None) {
            Some(answers) => Ok(answers.read(self, read, None, Leeway::default()).await?.answer),
            None => self.route.read_at_server(read).await.map(Answered::Result),
        }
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
            if let Some(cache) = self.cache() {
                return Either::Left(cache.read(self, read, None, leeway));
            }

            let options = ReadOptions { mode: ReadMode::Stale, ..read.options.clone() };
            let stale = async move { self.read_shared(&Read { options: &options, ..*read }).await.map(uncached) };
            return Either::Left(stale.boxed());
        }
        Either::Right(self.read_shared(read).map_ok(uncached))
    }

    /// Executes a client's prepared query, with failover if it is configured and no local instance is healthy.
    pub async fn execute(
        &self,
        query: &PreparedQueryExecute,
        options: &ReadOptions,
        may: &Arc<dyn Authorizer>,
        leeway: Leeway<'_>,
    ) -> Result<Cached<QueryResult<Executed>>, Error> {
        if let Some(server) = self.server() {
            // A server's own state is newer than any cache, and needs no leader.
            let options =
                ReadOptions { mode: leeway.cache.map_or(options.mode, |_| ReadMode::Stale), ..options.clone() };
            let found = self.read(query, &options, may).await?;
            return Ok(Cached { answer: fail_over(server, found, query, &options, may).await, age: None });
        }

        let read = Read { query, options, may, key: None };
        let Cached { answer, age } = self.read_for_client(&read, leeway).await?;
        Ok(Cached { answer: answer.decoded(query)?.of::<PreparedQueryExecute>(), age })
    }

    /// Call this before reading [`CaRoots`]. On a server, it does what the RPC method does for other agents.
    pub async fn await_ca(&self) -> Result<(), Error> {
        match self.answering_server() {
            Some(_) => self.own_features().ca.await_root().await,
            None => Ok(()),
        }
    }

    /// The roots of any server, once their index is above `known`.
    pub async fn roots(&self, known: Index) -> Result<QueryResult<Roots>, Error> {
        self.await_ca().await?;
        let options = ReadOptions::blocking(known, None, ReadMode::Stale, &mut rand::rng());
        self.read(&CaRoots {}, &options, &(Arc::new(AllowAll) as Arc<dyn Authorizer>)).await
    }

    /// Reads peerings with the status of their streams. A blocking query ends only when a stored field changes.
    pub async fn peerings<Q: PeeringQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
        may: &Arc<dyn Authorizer>,
    ) -> Result<QueryResult<Q::Answer>, Error> {
        let attempt = |attempt| async move {
            match attempt {
                Attempt::Here(_, may) => self.own_features().peerings.read_peerings(query, options, &may).await,
                Attempt::There(remote) => {
                    Ok(unpack(query, &remote.read(query, options).await?, options.mode)?.of::<Q>())
                }
            }
        };
        self.call(Request { mode: options.mode, blocks: options.blocks(), ..Request::new(&Q::SPEC, may) }, attempt)
            .await
    }
}
