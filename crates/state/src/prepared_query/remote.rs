//! Executes a prepared query for another datacenter. The request includes the query, since it is not stored locally.

use acl::{Authorizer, Secret};
use serde::{Deserialize, Serialize};

use super::{Executed, PreparedQuery, keep_readable, select};
use crate::{Error, Found, Query, ReadSet, State};

/// The query fields of `structs.PreparedQueryExecuteRemoteRequest`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PreparedQueryExecuteRemote {
    pub query: PreparedQuery,
    /// The maximum number of instances; zero means unlimited.
    pub limit: i64,
    /// Selects mesh-capable instances, overriding the query's setting.
    pub connect: bool,
}

impl Query for PreparedQueryExecuteRemote {
    const METHOD: &'static str = "PreparedQuery.ExecuteRemote";
    type Answer = Executed;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        // As with stored queries, the results are filtered instead.
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        let Found { index, answer: nodes, .. } = select(&self.query, self.connect, state, seen)?;
        // No sorting: all nodes are equally far from another datacenter.
        Ok(Found::new(index, Executed { query: self.query.clone(), nodes, ..Executed::default() }))
    }

    fn captured_token(&self, _state: &State) -> Option<Secret> {
        (!self.query.token.is_empty()).then(|| Secret::new(&self.query.token))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        keep_readable(answer, may)
    }
}
