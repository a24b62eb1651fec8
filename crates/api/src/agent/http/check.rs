//! Checks of this agent: list, register, deregister, heartbeats.

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::{AllowAll, Authorizer, Need, Resource};
use local::Source;
use local::change::Change;
use local::check::Status;
use local::check::definition::CheckDefinition;
use serde::Deserialize;
use state::Folded;
use state::health::HealthCheck;

use super::apply;
use crate::Api;
use crate::http::{Caller, Decides, Facts, Failure, Filtering, Guard, Reply, Request, Route, decode};

pub(super) fn routes() -> Vec<Route> {
    let one = Guard::Handler("service:write on the check's service, or node:write");
    vec![
        Route {
            pattern: "/v1/agent/checks",
            methods: &["GET"],
            guard: Guard::Handler("service:read or node:read on each row"),
            facts: Facts::AGENT.for_owner(),
            handler: |api, req, caller| Box::pin(list(api, req, caller)),
        },
        Route {
            pattern: "/v1/agent/check/register",
            methods: &["PUT"],
            guard: one,
            facts: Facts::AGENT,
            handler: |api, req, caller| Box::pin(register(api, req, caller)),
        },
        Route {
            pattern: "/v1/agent/check/deregister/",
            methods: &["PUT"],
            guard: one,
            facts: Facts::AGENT.with_any_id(),
            handler: |api, req, caller| Box::pin(deregister(api, req, caller)),
        },
        Route {
            pattern: "/v1/agent/check/pass/",
            methods: &["PUT"],
            guard: one,
            facts: Facts::HEARTBEAT,
            handler: |api, req, caller| Box::pin(heartbeat(api, req, caller, "/v1/agent/check/pass/", Status::Passing)),
        },
        Route {
            pattern: "/v1/agent/check/warn/",
            methods: &["PUT"],
            guard: one,
            facts: Facts::HEARTBEAT,
            handler: |api, req, caller| Box::pin(heartbeat(api, req, caller, "/v1/agent/check/warn/", Status::Warning)),
        },
        Route {
            pattern: "/v1/agent/check/fail/",
            methods: &["PUT"],
            guard: one,
            facts: Facts::HEARTBEAT,
            handler: |api, req, caller| {
                Box::pin(heartbeat(api, req, caller, "/v1/agent/check/fail/", Status::Critical))
            },
        },
        Route {
            pattern: "/v1/agent/check/update/",
            methods: &["PUT"],
            guard: one,
            facts: Facts::HEARTBEAT,
            handler: |api, req, caller| Box::pin(update(api, req, caller)),
        },
    ]
}

/// The resource that decides who may see and change a check: its service, or the node.
fn subject<'a>(api: &'a Api, check: &'a HealthCheck) -> Resource<'a> {
    if check.service_name.is_empty() {
        Resource::Node(&api.settings.node_name)
    } else {
        Resource::Service(&check.service_name)
    }
}

async fn list(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let mut checks: Vec<Arc<HealthCheck>> = api.agent.local().checks().map(|own| Arc::clone(&own.check)).collect();
    let known = checks.len();
    checks.retain(|check| caller.may.allows(Need::read(subject(api, check))));
    let filter = Filtering::of_rows(req, state::health::check_shape(), !checks.is_empty())?;
    let shown: BTreeMap<&str, &HealthCheck> = checks
        .iter()
        .filter(|check| filter.keeps(&***check))
        .map(|check| (check.check_id.as_str(), &**check))
        .collect();
    Ok(crate::http::advise_reader(api, req, Reply::json(&shown).filtered(checks.len() < known, &*caller.may)))
}

async fn register(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let body = decode::whole(req).await?;
    let definition: CheckDefinition =
        decode::strict(&body).map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))?;
    // Compat: a token in the definition is only used in configuration files.
    apply(api, caller, Change::RegisterCheck { definition: Box::new(definition), token: caller.token.clone() }).await
}

async fn deregister(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let id = req.rest("/v1/agent/check/deregister/").to_owned();
    apply(api, caller, Change::DeregisterCheck { id }).await
}

async fn heartbeat(
    api: &Api,
    req: &mut Request,
    caller: &Caller,
    prefix: &'static str,
    status: Status,
) -> Result<Reply, Failure> {
    let id = req.rest(prefix).to_owned();
    let output = req.param("note").unwrap_or("").to_owned();
    report(api, caller, id, status, output).await
}

/// The caller's token was resolved without waiting for lost servers. If that is not enough, it waits like other requests.
async fn report(api: &Api, caller: &Caller, id: String, status: Status, output: String) -> Result<Reply, Failure> {
    let change = |id, output| Change::Heartbeat { id, status, output, uses_default_token: caller.token.is_empty() };

    match api.agent.change(change(id.clone(), output.clone()), &caller.may).await {
        Ok(()) => Ok(Reply::empty()),
        Err(error) if error.lacks_permission() && is_left_to_programs(api, caller, &id) => {
            let may: Arc<dyn Authorizer> = Arc::new(AllowAll);
            api.agent.change(change(id, output), &may).await?;
            Ok(Reply::empty())
        }
        Err(error) if error.lacks_permission() => {
            let caller = api.resolve(&caller.token, Decides::Here).await?;
            apply(api, &caller, change(id, output)).await
        }
        Err(error) => Err(error.into()),
    }
}

/// In a managed cluster, the host's programs may report a node check that the configuration defines without a token.
fn is_left_to_programs(api: &Api, caller: &Caller, id: &str) -> bool {
    let sees_node = caller.may.allows(Need::read(Resource::Node(&api.settings.node_name)));
    if !api.agent.is_managed() || !caller.token.is_empty() || !sees_node {
        return false;
    }

    let local = api.agent.local();
    let id = Folded::from(id);
    let mut checks = local.checks().filter(|own| Folded::from(own.check.check_id.as_str()) == id);
    checks.all(|own| own.source == Source::Config && own.token.is_empty() && own.check.service_id.is_empty())
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename = "agent.checkUpdate", rename_all = "PascalCase")]
struct Update {
    status: String,
    output: String,
}

async fn update(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let id = req.rest("/v1/agent/check/update/").to_owned();
    let body = decode::whole(req).await?;
    let update: Update =
        decode::strict(&body).map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))?;
    let status = Status::parse(&update.status)
        .ok_or_else(|| Failure::bad_request(format!("Invalid check status: '{}'", update.status)))?;

    let output = update.output;
    report(api, caller, id, status, output).await
}
