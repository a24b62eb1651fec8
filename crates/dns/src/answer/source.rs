//! Lookups for DNS answers: in the state of a server, or in answers fetched from other servers. A client agent has no
//! state, and a server has none of other datacenters. They make a first attempt at a reply to find out which queries are
//! needed, send them, and try again.
//!
//! Invariants: fetched answers are used for one request only. Older answers come only from the agent's cache, if
//! `dns_config.use_cache` is set.

use std::any::Any;
use std::cell::RefCell;
use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;

use acl::Authorizer;
use cluster::rpc::RpcQuery;
use cluster::{CacheControl, Cluster};
use server::{QueryResult, ReadOptions};
use state::catalog::WanAddress;
use state::prepared_query::{Executed, PreparedQueryExecute};
use state::{Error, Found};

use super::Context;

/// Identifies a query by datacenter, method and encoded request. The local datacenter is "".
type Key = (String, &'static str, Vec<u8>);
type Known = Arc<dyn Any + Send + Sync>;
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

/// The queries that use the agent's cache. Compat: reverse lookups always ask the servers.
const CACHED: &[&str] = &["Health.ServiceNodes", "Catalog.NodeServices", "PreparedQuery.Execute"];

/// The fetched answers, and the queries that are still needed.
#[derive(Default)]
pub struct Fetched {
    known: HashMap<Key, Known>,
    wanted: RefCell<Vec<Fetch>>,
}

impl Fetched {
    pub(crate) fn with(known: HashMap<Key, Known>) -> Self {
        Fetched { known, wanted: RefCell::default() }
    }

    /// Splits this into the fetched answers and the missing queries.
    pub(crate) fn split(self) -> (HashMap<Key, Known>, Vec<Fetch>) {
        (self.known, self.wanted.into_inner())
    }

    fn ask<Q>(&self, datacenter: Option<&str>, query: &Q) -> Result<Found<Q::Answer>, Error>
    where
        Q: RpcQuery,
        Q::Answer: Clone,
    {
        self.find(datacenter, query, |cluster, freshness, may, query, key| {
            Box::pin(async move {
                let Freshness { options, cache, translates_from } = freshness;
                let mut read = match cache.filter(|_| CACHED.contains(&Q::METHOD)) {
                    Some(control) => {
                        cluster.read_cached(&query, &options, &may, &control).await.map(|cached| cached.answer)
                    }
                    None => cluster.read(&query, &options, &may).await,
                };
                if let (Ok(found), Some(_), false) = (&mut read, translates_from, key.0.is_empty()) {
                    query.translate(&mut found.answer, WanAddress::Chosen);
                }
                (key, known::<Q>(read))
            })
        })
    }

    /// The same for a prepared query, which may fail over to other datacenters.
    fn execute(&self, datacenter: Option<&str>, query: &PreparedQueryExecute) -> Result<Found<Executed>, Error> {
        self.find(datacenter, query, |cluster, freshness, may, query, key| {
            Box::pin(async move {
                let Freshness { options, cache, translates_from } = freshness;
                let mut read = match cache.filter(|_| cluster.server().is_none()) {
                    Some(control) => {
                        cluster.read_cached(&query, &options, &may, &control).await.map(|cached| cached.answer)
                    }
                    None => cluster.execute(&query, &options, &may).await,
                };
                if let (Ok(found), Some(own)) = (&mut read, translates_from)
                    && (!key.0.is_empty() || ![String::new(), own].contains(&found.answer.datacenter))
                {
                    query.translate(&mut found.answer, WanAddress::Chosen);
                }
                (key, known::<PreparedQueryExecute>(read))
            })
        })
    }

    /// Returns the fetched result of a query, or queues `fetch` if there is none yet.
    fn find<Q>(
        &self,
        datacenter: Option<&str>,
        query: &Q,
        fetch: fn(Cluster, Freshness, Arc<dyn Authorizer>, Q, Key) -> Fetching,
    ) -> Result<Found<Q::Answer>, Error>
    where
        Q: RpcQuery,
        Q::Answer: Clone,
    {
        let packed = wire::msgpack::to_vec(query).map_err(|error| Error::failed(error.to_string()))?;
        let key = (datacenter.unwrap_or_default().to_owned(), Q::METHOD, packed);
        if let Some(known) = self.known.get(&key) {
            return match known.downcast_ref::<Result<Found<Q::Answer>, Error>>() {
                Some(found) => found.clone(),
                None => Err(Error::failed("another answer")),
            };
        }
        let query = query.clone();
        self.wanted.borrow_mut().push(Box::new(move |cluster, freshness, may| {
            let (cluster, may) = match key.0.as_str() {
                "" => (cluster, may),
                datacenter => cluster.forward_to(datacenter, &may.secret().cloned().unwrap_or_default()),
            };
            fetch(cluster, freshness, may, query, key)
        }));
        Err(Error::failed("to be fetched"))
    }
}

fn known<Q: RpcQuery>(read: Result<QueryResult<Q::Answer>, cluster::Error>) -> Known {
    let found: Result<Found<Q::Answer>, Error> = match read {
        Ok(answer) => {
            crate::serve::count_if_stale(answer.meta.last_contact);
            Ok(Found::new(answer.meta.index, answer.answer))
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
    pub(super) fn ask<Q>(&self, query: &Q) -> Result<Found<Q::Answer>, Error>
    where
        Q: RpcQuery,
        Q::Answer: Clone,
    {
        match self.fetched {
            Some(fetched) => fetched.ask(None, query),
            None if !self.is_loaded => Err(Error::failed("the state is not loaded yet")),
            None => state::execute(query, self.state, &mut state::ReadSet::default(), self.may),
        }
    }

    /// The same in any datacenter; `None` is this one.
    pub(super) fn ask_in<Q>(&self, datacenter: Option<&str>, query: &Q) -> Result<Found<Q::Answer>, LookupError>
    where
        Q: RpcQuery,
        Q::Answer: Clone,
    {
        match (self.fetched, datacenter) {
            (Some(fetched), _) => Ok(fetched.ask(datacenter, query)?),
            (None, Some(_)) => Err(LookupError::Others),
            (None, None) => Ok(self.ask(query)?),
        }
    }

    /// Executes a prepared query. Requests a remote query if it has failover and no local instance is healthy.
    pub(super) fn execute(
        &self,
        datacenter: Option<&str>,
        query: &PreparedQueryExecute,
    ) -> Result<Found<Executed>, LookupError> {
        if let Some(fetched) = self.fetched {
            return Ok(fetched.execute(datacenter, query)?);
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
