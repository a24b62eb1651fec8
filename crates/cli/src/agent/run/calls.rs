//! The requests of `services run` to the agent. Each has a time limit.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use state::catalog::NodeService;
use state::health::{PASSING, PROGRAM_RUNS, SERVICE_MAINTENANCE};
use tokio::time::timeout;

use crate::agent::definition::text_of;
use crate::client::{Answer, Client, Failure, Path, Request};

/// An agent without a leader holds a change for up to 10 s.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// A service that the agent has, with its checks and those of its node.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Listing {
    service: Value,
    checks: Option<Vec<Value>>,
}

impl Listing {
    pub(super) fn has(&self, check_id: &str) -> bool {
        self.checks().any(|check| check["CheckID"] == check_id)
    }

    /// Whether the program of a run is serving at the address and the port of this registration.
    pub(super) fn has_run_at(&self, body: &Value) -> bool {
        let [own, other] = [body, &self.service].map(|service| text_of(service, "Address"));
        let is_same_address = NodeService::may_be_same_address(own, other);
        let is_same_port = body["Port"].as_u64().is_some_and(|port| port != 0 && self.service["Port"] == port);
        let is_serving =
            |check: &Value| text_of(check, "CheckID").starts_with(PROGRAM_RUNS) && check["Status"] == PASSING;

        is_same_address && is_same_port && self.checks().any(is_serving)
    }

    /// The reason of the service's maintenance mode.
    pub(super) fn maintenance(&self) -> Option<String> {
        let check = self.checks().find(|check| text_of(check, "CheckID").starts_with(SERVICE_MAINTENANCE))?;
        Some(text_of(check, "Notes").to_owned())
    }

    /// The IDs of the service's checks, except those of runs and of maintenance mode.
    pub(super) fn ordinary_check_ids(&self) -> impl Iterator<Item = &str> {
        let of_service = self.checks().filter(|check| !text_of(check, "ServiceID").is_empty());
        let ids = of_service.map(|check| text_of(check, "CheckID"));
        ids.filter(|id| !id.starts_with(PROGRAM_RUNS) && !id.starts_with(SERVICE_MAINTENANCE))
    }

    fn node_name(&self) -> Option<&str> {
        self.checks().next().map(|check| text_of(check, "Node"))
    }

    fn checks(&self) -> impl Iterator<Item = &Value> {
        self.checks.iter().flatten()
    }
}

/// `None` if the agent has no such service.
pub(super) async fn listing(client: &Client, id: &str) -> Result<Option<Listing>, Failure> {
    match ask(client, Request::get(Path::to("/v1/agent/health/service/id/", id)).or_missing()).await {
        Ok(answer) if answer.missing => Ok(None),
        Ok(answer) => answer.json().map(Some),
        // With these codes, the route reports a warning or a failure. A limit or a proxy sends them with another body.
        Err(Failure::Status { code: code @ (429 | 503), body, is_excluded }) => {
            serde_json::from_str(&body).map(Some).map_err(|_| Failure::Status { code, body, is_excluded })
        }
        Err(failure) => Err(failure),
    }
}

/// The service's other checks stay.
pub(super) async fn update(client: &Client, body: &Value) -> Result<(), Failure> {
    ask(client, Request::put("/v1/agent/service/register").json(body)?).await.map(drop)
}

/// The service's other checks go.
pub(super) async fn replace(client: &Client, body: &Value) -> Result<(), Failure> {
    let request = Request::put("/v1/agent/service/register").with("replace-existing-checks", "true");
    ask(client, request.json(body)?).await.map(drop)
}

pub(super) async fn deregister(client: &Client, id: &str) -> Result<(), Failure> {
    ask(client, Request::put(Path::to("/v1/agent/service/deregister/", id)).or_missing()).await.map(drop)
}

pub(super) async fn enter_maintenance(client: &Client, id: &str, reason: &str) -> Result<(), Failure> {
    let request = Request::put(Path::to("/v1/agent/service/maintenance/", id));
    ask(client, request.with("enable", "true").with("reason", reason)).await.map(drop)
}

/// Returns whether the agent has the check.
pub(super) async fn heartbeat(client: &Client, check_id: &str, status: &str, output: &str) -> Result<bool, Failure> {
    let request = Request::put(Path::to("/v1/agent/check/update/", check_id)).or_missing();
    Ok(!ask(client, request.json(&json!({ "Status": status, "Output": output }))?).await?.missing)
}

pub(super) async fn has_leader(client: &Client) -> bool {
    let leader = ask(client, Request::get("/v1/status/leader")).await.and_then(|answer| answer.json::<String>());
    leader.is_ok_and(|address| !address.is_empty())
}

/// What the agent says about itself. Null without `agent:read`.
pub(super) async fn agent(client: &Client) -> Result<Value, Failure> {
    read_if_allowed(client, Request::get("/v1/agent/self")).await
}

/// `None` if the token may not read it.
///
/// The token of a service often has `node:read`, but not `agent:read`. It needs the node's name, which a check shows.
pub(super) async fn node_address(client: &Client, listing: Option<&Listing>) -> Result<Option<String>, Failure> {
    let address = |member: &Value| member["Addr"].as_str().map(str::to_owned);

    if let Some(name) = listing.and_then(Listing::node_name) {
        let request = Request::get("/v1/agent/members").with("filter", format!("Name == {}", go::quote(name)));
        let members = read_if_allowed(client, request).await?;

        // Older agents ignore the filter.
        if let Some(own) = members.as_array().into_iter().flatten().find(|member| member["Name"] == name) {
            return Ok(address(own));
        }
    }
    Ok(address(&agent(client).await?["Member"]))
}

async fn read_if_allowed(client: &Client, request: Request) -> Result<Value, Failure> {
    match ask(client, request).await {
        Err(Failure::Status { code: 400..429, .. }) => Ok(Value::Null),
        answer => serde_json::from_slice(&answer?.body).map_err(|error| Failure::Answer(error.to_string())),
    }
}

async fn ask(client: &Client, request: Request) -> Result<Answer, Failure> {
    let late = |_| Failure::Transport(format!("the agent has not answered within {CALL_TIMEOUT:?}"));
    timeout(CALL_TIMEOUT, client.ask(request)).await.map_err(late)?
}
