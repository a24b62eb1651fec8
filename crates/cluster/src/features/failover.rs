//! Prepared query failover: if there are no healthy local instances, tries the datacenters that the query specifies.
//!
//! Invariants: failover is limited to one hop. A remote server searches only its own datacenter. Datacenters that
//! are known to be down are skipped at once.

use std::sync::Arc;

use acl::Authorizer;
use server::{QueryResult, ReadOptions};
use state::prepared_query::{Executed, PreparedQueryExecute, PreparedQueryExecuteRemote};

use crate::{Error, LocalServer};

/// If the local result is empty, fills it from the failover targets.
pub(crate) async fn fail_over(
    server: &LocalServer,
    found: QueryResult<Executed>,
    asked: &PreparedQueryExecute,
    options: &ReadOptions,
    may: &Arc<dyn Authorizer>,
) -> QueryResult<Executed> {
    let QueryResult { answer: here, meta } = found;
    let is_done = !here.nodes.is_empty() || here.failovers > 0 || here.query.service.failover.is_empty();
    if is_done {
        return QueryResult { answer: here, meta };
    }
    let mut last = here.clone();
    let targets = here.query.service.failover.targets_among(&server.datacenters().nearest());
    for (target, failovers) in targets.into_iter().zip(1..) {
        let mut query = here.query.clone();
        query.service.peer.clone_from(&target.peer);
        let remote = PreparedQueryExecuteRemote { query, limit: asked.limit, connect: asked.connect };
        last.failovers = failovers;
        match execute_at(server, &target.datacenter, &remote, options, may).await {
            Ok(there) => {
                let is_found = !there.nodes.is_empty();
                let datacenter = if there.datacenter.is_empty() { target.datacenter } else { there.datacenter.clone() };
                let Executed { nodes, is_sorted, .. } = there;
                last = Executed { query: remote.query, nodes, is_sorted, datacenter, failovers };
                if is_found {
                    break;
                }
            }
            Err(error) => tracing::warn!(
                target: "agent.server.prepared_query", service = remote.query.service.service,
                datacenter = target.datacenter, peer = target.peer, %error,
                "failed to query a failover datacenter"
            ),
        }
    }
    QueryResult { answer: last, meta }
}

/// Executes a query in the given datacenter, or locally if the name is empty.
async fn execute_at(
    server: &LocalServer,
    datacenter: &str,
    query: &PreparedQueryExecuteRemote,
    options: &ReadOptions,
    may: &Arc<dyn Authorizer>,
) -> Result<Executed, Error> {
    if datacenter.is_empty() {
        return Ok(server.read(query, options, may).await?.answer);
    }
    Ok(server.in_datacenter(datacenter).prompt().query(query, options, &server.forwarded(may.secret())).await?.answer)
}
