//! `/v1/event`.

use std::sync::Arc;
use std::time::Duration;

use acl::{Denied, Need, Resource};
use http::header::HeaderName;
use state::event::UserEvent;
use state::kv::Octets;
use state::{Found, Index};
use wire::duration::GoDuration;

use crate::Api;
use crate::http::{Caller, Facts, Failure, Guard, Reply, Request, Route};

/// Larger payloads are rejected without being read; the event's own limit is far lower.
const BODY_MAX: usize = 32 * 1024;
/// The default and maximum wait time of a blocking list request.
const WAIT_MAX: Duration = Duration::from_secs(600);
const INDEX: HeaderName = HeaderName::from_static("x-consul-index");

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    vec![
        Route {
            pattern: "/v1/event/fire/",
            methods: &["PUT"],
            guard: Guard::Handler("event:write on the name"),
            facts: Facts::PLAIN.ignoring_tenancy().with_patterns(),
            handler: |api, req, caller| Box::pin(fire(api, req, caller)),
        },
        Route {
            pattern: "/v1/event/list",
            methods: &["GET"],
            guard: Guard::Handler("event:read on each name"),
            facts: Facts::AGENT.ignoring_tenancy(),
            handler: |api, req, caller| Box::pin(list(api, req, caller)),
        },
    ]
}

async fn fire(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let name = req.rest("/v1/event/fire/").to_owned();
    if name.is_empty() {
        return Err(Failure::bad_request("Missing name"));
    }
    // Compat: the error does not name the missing permission.
    if !caller.may.allows(Need::write(Resource::Event(&name))) {
        return Err(Denied::because("").into());
    }
    let param = |name: &str| req.param(name).unwrap_or("").to_owned();
    let mut event = UserEvent {
        id: uuid::Uuid::new_v4().to_string(),
        name,
        node_filter: param("node"),
        service_filter: param("service"),
        tag_filter: param("tag"),
        version: 1,
        ..UserEvent::default()
    };
    let payload =
        req.body(BODY_MAX, |size| Failure::body_too_large(size, BODY_MAX, "the limit of user events")).await?;
    event.payload = Octets(payload);
    match &caller.elsewhere {
        Some(there) => agent::Agent::fire_remote_event(there, &event, &caller.may).await?,
        None => api.agent.fire_event(event.clone()).await.map_err(Failure::internal)?,
    }
    Ok(Reply::json(&event))
}

/// Compat: blocks while the index equals the given one, since event indexes are not monotonic; no jitter, no leader
/// headers.
async fn list(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let wait = match req.wait() {
        None => WAIT_MAX,
        Some(text) => GoDuration::parse(text).map_err(|_| Failure::bad_request("Invalid wait time"))?.to_std(),
    };
    let index = match req.filled("index") {
        None => 0,
        Some(text) => go::parse_decimal(text).map_err(|_| Failure::bad_request("Invalid index"))?,
    };
    let name = req.param("name").unwrap_or("").to_owned();
    let deadline = tokio::time::Instant::now() + wait.min(WAIT_MAX);
    let (mut may, mut is_over) = (Arc::clone(&caller.may), false);
    loop {
        let changed = api.agent.event_fired();
        let Found { index: current, answer: events, filtered } = api.agent.events(&name, &*may);
        if index == 0 || current != Index(index) || is_over {
            return Ok(Reply::json(&events).with_header(INDEX, &current.to_string()).filtered(filtered, &*may));
        }
        is_over = tokio::time::timeout_at(deadline, changed).await.is_err();
        // The token's permissions may have changed while blocking.
        if let Some(secret) = caller.may.secret() {
            may = api.agent.authorizer(secret).await?;
        }
    }
}
