//! Lookups for DNS answers: in the state of a server, or in answers fetched from other servers. A client agent has no
//! state, and a server has none of other datacenters. They make a first attempt at a reply to find out which queries are
//! needed, send them, and try again.
//!
//! Invariants: each request asks a server again. Older answers come only from the agent's cache, if
//! `dns_config.use_cache` is set, and from its memory while no server can answer.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;

use acl::Authorizer;
use cluster::rpc::RpcQuery;
use cluster::{CacheControl, Cluster, Leeway, Read};
use server::{QueryResult, ReadOptions};
use state::catalog::WanAddress;
use state::health::HealthServiceNodes;
use state::prepared_query::{Executed, PreparedQueryExecute};
use state::{Error, Found};

use super::Context;

/// Identifies a query by datacenter, method and encoded request. The local datacenter is "".
pub(crate) type Key = (String, &'static str, Vec<u8>);
pub(crate) type Known = Arc<dyn Any + Send + Sync>;
type Fetching = Pin<Box<dyn Future<Output = (Key, Known)> + Send>>;
type Fetch = Box<dyn FnOnce(Cluster, Freshness, Arc<dyn Authorizer>) -> Fetching + Send>;

/// How old answers may be.
#[derive(Debug, Clone)]
pub(crate) struct Freshness {
    pub options: ReadOptions,
    /// How to use the agent's cache; `None` if it is off.
    pub cache: Option<CacheControl>,
    /// The local datacenter, if addresses in other datacenters are translated to WAN addresses.
    pub translates_from: Option<String>,
}

/// The fetched answers, and the queries that are still needed.
#[derive(Default)]
pub struct Fetched {
    known: HashMap<Key, Known>,
    wanted: RefCell<Vec<Wanted>>,
    /// Set once an answer was used that no leader has vouched for.
    is_stale: Cell<bool>,
    /// Set once a query has failed because the servers do not know the token.
    is_token_unknown: Cell<bool>,
    /// No server answers, so each query that is not known fails.
    is_cut_off: bool,
}

/// A query that must be fetched.
pub(crate) enum Wanted {
    /// The instances of a service in this datacenter. A client agent shares them between requests.
    Instances(Key, Box<HealthServiceNodes>),
    Other(Fetch),
}

impl Wanted {
    pub(crate) fn fetch(self, cluster: Cluster, freshness: Freshness, may: Arc<dyn Authorizer>) -> Fetching {
        match self {
            Wanted::Instances(key, query) => fetch(cluster, freshness, may, *query, key),
            Wanted::Other(fetch) => fetch(cluster, freshness, may),
        }
    }
}

impl Fetched {
    pub(crate) fn with(known: HashMap<Key, Known>, is_cut_off: bool) -> Self {
        Fetched { known, is_cut_off, ..Fetched::default() }
    }

    pub(super) fn is_stale(&self) -> bool {
        self.is_stale.get()
    }

    pub(crate) fn is_token_unknown(&self) -> bool {
        self.is_token_unknown.get()
    }

    /// Splits this into the fetched answers and the missing queries.
    pub(crate) fn split(self) -> (HashMap<Key, Known>, Vec<Wanted>) {
        (self.known, self.wanted.into_inner())
    }

    fn ask<Q>(&self, datacenter: Option<&str>, query: &Q) -> Result<Found<Q::Answer>, LookupError>
    where
        Q: RpcQuery,
        Q::Answer: Clone,
    {
        self.find(datacenter, query, fetch)
    }

    /// The same for a prepared query, which may fail over to other datacenters.
    fn execute(&self, datacenter: Option<&str>, query: &PreparedQueryExecute) -> Result<Found<Executed>, LookupError> {
        self.find(datacenter, query, |cluster, freshness, may, query, key| {
            Box::pin(async move {
                let Freshness { options, cache, translates_from } = freshness;
                let control = cache.as_ref().filter(|_| cluster.server().is_none());
                let mut read = cluster
                    .execute(&query, &options, &may, Leeway::with_cache(control))
                    .await
                    .map(|cached| cached.answer);
                if let (Ok(found), Some(own)) = (&mut read, translates_from)
                    && (!key.0.is_empty() || ![String::new(), own].contains(&found.answer.datacenter))
                {
                    query.translate(&mut found.answer, WanAddress::Chosen);
                }
                (key, known(read.map(shared)))
            })
        })
    }

    /// Returns the fetched result of a query, or queues `fetch` if there is none yet.
    fn find<Q>(
        &self,
        datacenter: Option<&str>,
        query: &Q,
        fetch: fn(Cluster, Freshness, Arc<dyn Authorizer>, Q, Key) -> Fetching,
    ) -> Result<Found<Q::Answer>, LookupError>
    where
        Q: RpcQuery,
        Q::Answer: Clone,
    {
        let packed = wire::msgpack::to_vec(query).map_err(|error| Error::failed(error.to_string()))?;
        let key = (datacenter.unwrap_or_default().to_owned(), Q::METHOD, packed);
        if let Some(known) = self.known.get(&key) {
            let known = known.downcast_ref::<Result<QueryResult<Arc<Q::Answer>>, Error>>();
            if matches!(known, Some(Err(Error::Denied(denied))) if denied.is_unknown_token()) {
                self.is_token_unknown.set(true);
            }

            let found = known.ok_or_else(|| Error::failed("another answer"))?.as_ref().map_err(Error::clone)?;
            self.is_stale.set(self.is_stale() || !found.meta.known_leader);
            return Ok(Found::new(found.meta.index, Q::Answer::clone(&found.answer)));
        }
        if self.is_cut_off {
            return Err(Error::failed("no server answers").into());
        }

        let instances = (query as &dyn Any).downcast_ref::<HealthServiceNodes>().filter(|_| datacenter.is_none());
        let wanted = if let Some(query) = instances {
            Wanted::Instances(key, Box::new(query.clone()))
        } else {
            let query = query.clone();
            Wanted::Other(Box::new(move |cluster, freshness, may| {
                let (cluster, may) = match key.0.as_str() {
                    "" => (cluster, may),
                    datacenter => cluster.forward_to(datacenter, &may.secret().cloned().unwrap_or_default()),
                };
                fetch(cluster, freshness, may, query, key)
            }))
        };
        self.wanted.borrow_mut().push(wanted);
        Err(LookupError::Others)
    }
}

fn fetch<Q: RpcQuery>(
    cluster: Cluster,
    freshness: Freshness,
    may: Arc<dyn Authorizer>,
    query: Q,
    key: Key,
) -> Fetching {
    Box::pin(async move {
        let Freshness { options, cache, translates_from } = freshness;
        let leeway = Leeway::with_cache(cache.as_ref().filter(|_| Q::SPEC.caching.is_cached_for_dns));
        let read =
            cluster.read_for_client(&Read { query: &query, options: &options, may: &may, key: None }, leeway).await;
        let mut read = read.and_then(|cached| cached.answer.decoded(&query)).map(QueryResult::of::<Q>);
        if let (Ok(found), Some(_), false) = (&mut read, translates_from, key.0.is_empty()) {
            query.translate(&mut found.answer, WanAddress::Chosen);
        }
        (key, known(read.map(shared)))
    })
}

pub(crate) fn shared<A>(result: QueryResult<A>) -> QueryResult<Arc<A>> {
    QueryResult { answer: Arc::new(result.answer), meta: result.meta }
}

pub(crate) fn known<A: Send + Sync + 'static>(read: Result<QueryResult<Arc<A>>, cluster::Error>) -> Known {
    let found: Result<QueryResult<Arc<A>>, Error> = match read {
        Ok(answer) => {
            crate::serve::count_if_stale(answer.meta.last_contact);
            Ok(answer)
        }
        Err(cluster::Error::Refused(error)) => Err(error),
        // Compat: an unknown datacenter results in NXDOMAIN.
        Err(error @ cluster::Error::NoPath) => Err(Error::not_found(error.to_string())),
        Err(error) => Err(Error::failed(error.to_string())),
    };
    Arc::new(found)
}

impl Context<'_> {
    /// Runs a query about this datacenter on the state, or returns its fetched answer.
    pub(super) fn ask<Q>(&self, query: &Q) -> Result<Found<Q::Answer>, LookupError>
    where
        Q: RpcQuery,
        Q::Answer: Clone,
    {
        match self.fetched {
            Some(fetched) => fetched.ask(None, query),
            None if !self.is_loaded => Err(Error::failed("the state is not loaded yet").into()),
            None => Ok(state::execute(query, self.state, &mut state::ReadSet::default(), self.may)?),
        }
    }

    /// The same in any datacenter; `None` is this one.
    pub(super) fn ask_in<Q>(&self, datacenter: Option<&str>, query: &Q) -> Result<Found<Q::Answer>, LookupError>
    where
        Q: RpcQuery,
        Q::Answer: Clone,
    {
        match (self.fetched, datacenter) {
            (Some(fetched), _) => fetched.ask(datacenter, query),
            (None, Some(_)) => Err(LookupError::Others),
            (None, None) => self.ask(query),
        }
    }

    /// Executes a prepared query. Requests a remote query if it has failover and no local instance is healthy.
    pub(super) fn execute(
        &self,
        datacenter: Option<&str>,
        query: &PreparedQueryExecute,
    ) -> Result<Found<Executed>, LookupError> {
        if let Some(fetched) = self.fetched {
            return fetched.execute(datacenter, query);
        }
        // Only the usual route resolves the token that is stored with a query.
        if state::Query::captured_token(query, self.state).is_some() {
            return Err(LookupError::Others);
        }
        let found = self.ask_in(datacenter, query)?;
        let is_complete = !found.answer.nodes.is_empty() || found.answer.query.service.failover.is_empty();
        if is_complete { Ok(found) } else { Err(LookupError::Others) }
    }
}

/// Why a lookup has no answer yet.
pub(super) enum LookupError {
    /// A remote query is needed.
    Others,
    Failed(Error),
}

impl From<Error> for LookupError {
    fn from(error: Error) -> Self {
        LookupError::Failed(error)
    }
}
