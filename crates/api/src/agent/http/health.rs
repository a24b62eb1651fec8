//! The health of this agent's own services, for local load balancers.

use acl::{Need, Resource};
use http::StatusCode;
use local::Health;
use serde::Serialize;

use super::shown::{AgentCheck, AgentService};
use crate::Api;
use crate::http::{Caller, Facts, Failure, Guard, REASON, Reply, Request, Route};

pub(super) fn routes() -> Vec<Route> {
    let guard = Guard::Handler("service:read on the service");
    vec![
        Route {
            pattern: "/v1/agent/health/service/id/",
            methods: &["GET"],
            guard,
            facts: Facts::AGENT,
            handler: |api, req, caller| Box::pin(by_id(api, req, caller)),
        },
        Route {
            pattern: "/v1/agent/health/service/name/",
            methods: &["GET"],
            guard,
            facts: Facts::AGENT,
            handler: |api, req, caller| Box::pin(by_name(api, req, caller)),
        },
    ]
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceHealthResponse<'a> {
    aggregated_status: &'a str,
    service: Option<AgentService<'a>>,
    checks: Option<Vec<AgentCheck<'a>>>,
}

impl<'a> ServiceHealthResponse<'a> {
    fn new(api: &'a Api, health: &'a Health) -> Self {
        ServiceHealthResponse {
            aggregated_status: health.status,
            service: Some(AgentService::new(&health.service, &api.settings.datacenter)),
            checks: Some(health.checks.iter().map(|check| AgentCheck::new(check)).collect()),
        }
    }
}

fn status_code(status: &str) -> StatusCode {
    match status {
        "passing" => StatusCode::OK,
        "warning" => StatusCode::TOO_MANY_REQUESTS,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

fn wants_text(req: &Request) -> bool {
    req.param("format") == Some("text") || req.header("accept").is_some_and(|accept| accept.starts_with("text/plain"))
}

fn answer(req: &Request, code: StatusCode, reason: &str, text: &str, json: &impl Serialize) -> Reply {
    let reply = if wants_text(req) { Reply::bytes("text/plain", text.to_owned().into()) } else { Reply::json(json) };
    reply.with_status(code).with_header(REASON, reason)
}

async fn by_id(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let id = req.rest("/v1/agent/health/service/id/").to_owned();
    if id.is_empty() {
        // Compat: a bug in Consul makes this a 500.
        return Err(Failure::internal("Missing serviceID"));
    }
    let Some(health) = api.agent.local().health(&id) else {
        let reason = format!("ServiceId {id} not found");
        let nothing = ServiceHealthResponse { aggregated_status: "critical", service: None, checks: None };
        return Ok(answer(req, StatusCode::NOT_FOUND, &reason, &reason, &nothing));
    };
    caller.may.require(Need::read(Resource::Service(&health.service.service)))?;
    Ok(answer(req, status_code(health.status), health.status, health.status, &ServiceHealthResponse::new(api, &health)))
}

async fn by_name(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let name = req.rest("/v1/agent/health/service/name/").to_owned();
    if name.is_empty() {
        return Err(Failure::internal("Missing service Name"));
    }
    caller.may.require(Need::read(Resource::Service(&name)))?;
    let local = api.agent.local();
    let instances = local.services().filter(|own| own.service.service == name);
    let all: Vec<Health> = instances.filter_map(|own| local.health(&own.service.id)).collect();
    if all.is_empty() {
        let reason = format!("ServiceName {name} Not Found");
        return Ok(answer(req, StatusCode::NOT_FOUND, &reason, &reason, &[(); 0]));
    }
    // Compat: the worst is the one with the highest status code.
    let worst = all.iter().max_by_key(|health| status_code(health.status)).map_or("critical", |health| health.status);
    let shown: Vec<_> = all.iter().map(|health| ServiceHealthResponse::new(api, health)).collect();
    Ok(answer(req, status_code(worst), worst, worst, &shown))
}
