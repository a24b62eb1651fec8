//! Queries: reads of the state.

use acl::{Authorizer, Secret};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Error, Index, ReadSet, State};

/// A response with the index at which it last changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found<A> {
    /// `X-Consul-Index` of the response, as Consul computes it for this kind of query.
    pub index: Index,
    pub answer: A,
    /// Rows were left out because the token may not see them.
    pub filtered: bool,
}

impl<A> Found<A> {
    #[must_use]
    pub fn new(index: Index, answer: A) -> Self {
        Found { index, answer, filtered: false }
    }
}

/// A query. Its fields are those of Consul's RPC method, without the common read options, which the executor
/// handles.
///
/// Both parts of authorization are required methods, so that no query can lack them: `authorize` refuses the query as a
/// whole, `redact` drops the rows that the token may not see.
pub trait Query: Clone + Send + Sync + Serialize + DeserializeOwned + 'static {
    /// RPC method that carries this query between agents.
    const METHOD: &'static str;
    type Answer: Send + Sync + 'static;

    /// Checks the permissions for the whole query. Returns `Ok(())` if `redact` filters the rows instead.
    fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error>;

    /// The prefix whose keys this query lists. A server with `acl.enable_key_list_policy` requires `key:list` on it.
    fn listed_prefix(&self) -> Option<&[u8]> {
        None
    }

    /// Evaluates on one state. Everything that the response depends on is noted in `seen`.
    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error>;

    /// Like `run`, for a query whose answer does not show enough to be redacted afterwards. It leaves out what the token
    /// may not see, and says so.
    fn run_for(&self, state: &State, seen: &mut ReadSet, _may: &dyn Authorizer) -> Result<Found<Self::Answer>, Error> {
        self.run(state, seen)
    }

    /// The index of the response, if it also moves with changes that the response does not depend on. A cached response
    /// is served with it, so that all servers report the same index.
    fn drifting_index(&self, _state: &State) -> Index {
        Index(0)
    }

    /// The token to use instead of the client's, if the state has one for this query.
    fn captured_token(&self, _state: &State) -> Option<Secret> {
        None
    }

    /// Drops what the token may not see; returns whether anything was dropped.
    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool;
}

/// Evaluates a query: authorize, run, redact. All queries go through this function.
pub fn execute<Q: Query>(
    query: &Q,
    state: &State,
    seen: &mut ReadSet,
    may: &dyn Authorizer,
) -> Result<Found<Q::Answer>, Error> {
    query.authorize(state, may)?;
    let mut found = query.run_for(state, seen, may)?;
    found.index = found.index.max(state.restored);
    if !may.allows_everything() {
        found.filtered |= query.redact(&mut found.answer, may);
    }
    Ok(found)
}
