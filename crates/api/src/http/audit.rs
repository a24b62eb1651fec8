//! Records requests in the audit log.

use cluster::rpc::audit::{Audit, Operation, Protocol, QUERY_ID_BYTES_SHOWN};

use super::head::ascii;
use super::log::{HIDDEN, Logged, Origin};
use super::{Failure, Head, Reply, Request, Route, token};
use crate::Api;

/// The parameters that are recorded. Others, such as a filter or a note, may have secrets or values.
const PARAMS: [&str; 22] = [
    "address",
    "anywhere",
    "at",
    "cas",
    "datacenter",
    "dc",
    "destination",
    "dry-run",
    "enable",
    "id",
    "index",
    "keys",
    "node",
    "peer",
    "prune",
    "raw",
    "recurse",
    "source",
    "stale",
    "to",
    "ttl",
    "wan",
];
const TOKENS: &str = "/v1/acl/token/";
const QUERIES: &str = "/v1/query/";

pub(super) struct Audited<'a> {
    log: &'a Audit,
    operation: Operation,
}

impl<'a> Audited<'a> {
    pub(super) fn new(log: &'a Audit, head: &Head<'_>, req: &Request, has_acls: bool) -> Box<Self> {
        // Without ACLs, any text works as a token. A client must not be able to hide its path with that.
        let may_be_secret = has_acls || uuid::Uuid::try_parse(token(req)).is_ok();
        let logged = Logged { token: if may_be_secret { token(req) } else { "" }, ..Logged::new(req) };
        let plain = |text: &str| logged.without_token(text.to_owned());
        let header = |name| plain(head.values(name).find_map(ascii).unwrap_or_default());
        let operation = Operation {
            protocol: Protocol::Http,
            is_monitoring: req.facts.is_monitoring,
            operation: req.method.to_string(),
            endpoint: without_query_id(Logged { query: "", ..logged }.url()),
            remote_addr: Origin(req.remote).to_string(),
            user_agent: header("user-agent"),
            host: header("host"),
            query_params: PARAMS.into_iter().filter_map(|name| Some((name, plain(req.param(name)?)))).collect(),
        };
        Box::new(Audited { log, operation })
    }

    pub(super) async fn dispatch(
        mut self: Box<Self>,
        api: &Api,
        route: &Route,
        req: &mut Request,
    ) -> Result<Reply, Failure> {
        let token = api.secret(api.token_of(req));
        let caller = if let Some(owner) = super::owners_rights(api, req) {
            Ok(owner)
        } else if route.facts.is_heartbeat {
            api.agent.prompt_authorizer(&token).await
        } else {
            api.agent.authorizer(&token).await
        };

        // It is an easy mistake to give a token's secret in place of its accessor.
        if let Some(id) = req.path.strip_prefix(TOKENS).and_then(|rest| rest.split('/').next())
            && uuid::Uuid::try_parse(id).is_ok()
            && api.agent.authorizer(&acl::Secret::new(id)).await.is_ok_and(|may| may.accessor().is_some())
        {
            self.operation.endpoint = self.operation.endpoint.replace(id, HIDDEN);
        }
        let recording = self.log.begin(self.operation, caller).await?;
        let result = recording.during(super::dispatch(api, route, req)).await;
        recording.end(result.as_ref().map_or_else(|failure| failure.status, |reply| reply.status).as_str());
        result
    }
}

/// Hides most of a prepared query's ID. A client that has the ID can run the query with the query's stored token.
fn without_query_id(path: String) -> String {
    match path.strip_prefix(QUERIES).and_then(|rest| rest.split('/').next()) {
        Some(id) if uuid::Uuid::try_parse(id).is_ok() => {
            path.replacen(id, &[&id[..QUERY_ID_BYTES_SHOWN], HIDDEN].concat(), 1)
        }
        _ => path,
    }
}
