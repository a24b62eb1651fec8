//! `/v1/operator/raft/discard-history`: the operator decides between two histories. A Curule extension.
//!
//! Invariants: only the asked server acts, and it needs no leader. A forwarded order could reach the side that shall stay.

use std::net::SocketAddr;

use acl::{Need, Resource};
use server::{Server, TroubleKind};

use crate::Api;
use crate::http::{Caller, Facts, Failure, Guard, Reply, Request, Route};

const NOT_FORWARDED: &str = "This request is never forwarded: send it to the server that shall give up its history";

pub(super) fn route() -> Route {
    Route {
        pattern: "/v1/operator/raft/discard-history",
        methods: &["PUT"],
        guard: Guard::Handler(
            "operator:write; or the recovery token, if the server has no leader, is behind, or is alone with its history",
        ),
        facts: Facts::PLAIN.writing_only_with(&[("PUT", "follow")]),
        handler: |api, req, caller| Box::pin(discard_history(api, req, caller)),
    }
}

async fn discard_history(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let server = api.cluster.server().filter(|_| caller.elsewhere.is_none());
    let server = server.ok_or_else(|| Failure::bad_request(NOT_FORWARDED))?;

    if !(is_stranded(server) && caller.may.secret().is_some_and(|token| api.agent.is_recovery_token(token))) {
        caller.may.require(Need::write(Resource::Operator))?;
    }

    let follow = req.param("follow").and_then(|text| text.parse::<SocketAddr>().ok());
    let follow = follow
        .ok_or_else(|| Failure::bad_request("Must specify ?follow with IP:port of a server whose history stays"))?;

    server.discard_history(&follow.to_string()).await.map_err(cluster::Error::from)?;
    Ok(Reply::json(&true))
}

/// Such a server may lack every token that the operator has.
fn is_stranded(server: &Server) -> bool {
    let has_rival = server.troubles().iter().any(|trouble| trouble.kind == TroubleKind::HistoriesDiffer);

    !server.has_caught_up() || server.leader().is_none() || has_rival && !server.has_peers()
}
