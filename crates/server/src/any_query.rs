//! Queries and their answers with the types erased.
//!
//! Blocking, forwarding and caching are the same for all of the sixty query types. They work on these trait objects, so
//! that the binary has them once.

use std::any::Any;

use acl::{Authorizer, Secret};
use state::{Found, Index, Query, ReadSet, State};

use crate::QueryResult;

/// Any [`Query`].
pub trait AnyQuery: Any + Send + Sync {
    /// See [`Query::captured_token`].
    fn own_token(&self, state: &State) -> Option<Secret>;

    /// See [`Query::listed_prefix`].
    fn lists(&self) -> Option<&[u8]>;

    /// See [`Query::drifting_index`].
    fn drifted_index(&self, state: &State) -> Index;

    /// See [`state::execute`].
    fn execute(
        &self,
        state: &State,
        seen: &mut ReadSet,
        may: &dyn Authorizer,
    ) -> Result<Found<AnyAnswer>, state::Error>;
}

impl<Q: Query> AnyQuery for Q {
    fn own_token(&self, state: &State) -> Option<Secret> {
        self.captured_token(state)
    }

    fn lists(&self) -> Option<&[u8]> {
        self.listed_prefix()
    }

    fn drifted_index(&self, state: &State) -> Index {
        self.drifting_index(state)
    }

    fn execute(
        &self,
        state: &State,
        seen: &mut ReadSet,
        may: &dyn Authorizer,
    ) -> Result<Found<AnyAnswer>, state::Error> {
        let Found { index, answer, filtered } = state::execute(self, state, seen, may)?;
        Ok(Found { index, answer: AnyAnswer::new(answer), filtered })
    }
}

/// The answer to an [`AnyQuery`].
#[derive(Debug)]
pub struct AnyAnswer(pub(crate) Box<dyn Any + Send + Sync>);

impl AnyAnswer {
    #[must_use]
    pub fn new(answer: impl Any + Send + Sync) -> Self {
        AnyAnswer(Box::new(answer))
    }

    /// `Q` must be the type of the query that was asked.
    #[must_use]
    pub fn of<Q: Query>(self) -> Q::Answer {
        *self.0.downcast().expect("an answer has the type that its query declares")
    }
}

impl QueryResult<AnyAnswer> {
    /// See [`AnyAnswer::of`].
    #[must_use]
    pub fn of<Q: Query>(self) -> QueryResult<Q::Answer> {
        QueryResult { answer: self.answer.of::<Q>(), meta: self.meta }
    }
}
