//! `/v1/agent/audit`: the newest events of this agent's audit log. A Curule extension.

use std::sync::LazyLock;

use acl::{Need, Resource};
use http::HeaderName;
use net::blocking::Lane;

use crate::Api;
use crate::http::{Caller, Facts, Failure, Guard, Reply, Request, Route};

/// Only a partial result has it.
const SEARCHED_BACK_TO: HeaderName = HeaderName::from_static("x-curule-searched-back-to");
/// Only a search of the whole log has it.
const LOG_BEGINS: HeaderName = HeaderName::from_static("x-curule-log-begins");
const EVENTS_DEFAULT: usize = 100;
const EVENTS_MAX: usize = 10_000;

pub(super) fn routes() -> Vec<Route> {
    vec![Route {
        pattern: "/v1/agent/audit",
        methods: &["GET"],
        guard: Guard::Handler("agent:read and acl:read"),
        facts: Facts::AGENT,
        handler: |api, req, caller| Box::pin(recent(api, req, caller)),
    }]
}

async fn recent(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    caller.may.require(Need::read(Resource::Agent(&api.agent.settings().node_name)))?;
    // Events tell what each token has done.
    caller.may.require(Need::read(Resource::Acl))?;
    let path =
        api.settings.audit_path.clone().ok_or_else(|| Failure::not_found("the audit log is off on this agent"))?;
    let limit = crate::kv::http::limit(req)?.unwrap_or(EVENTS_DEFAULT).min(EVENTS_MAX);
    let search = req.param("search").unwrap_or_default().to_owned();
    static LANE: LazyLock<Lane> = LazyLock::new(|| Lane::new(2));
    #[expect(clippy::disallowed_methods, reason = "runs in a lane")]
    let events = LANE.run(move || ::agent::node::audit::recent(&path, &search, limit)).await;
    let found =
        events.map_err(|error| Failure::internal(format!("failed to read the audit log: {}", go::reason(&error))))?;

    let reply = Reply::json(&found.events);
    Ok(match (found.stopped_at, found.oldest) {
        (Some(time), _) => reply.with_header(SEARCHED_BACK_TO, &time),
        (None, Some(time)) => reply.with_header(LOG_BEGINS, &time),
        (None, None) => reply,
    })
}
