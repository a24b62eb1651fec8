//! Keeps one service registered at the agent.
//!
//! The service gets a TTL check whose ID is unique to this run. If the run is killed, that check fails, and the agent
//! removes the service. The check also shows whether the registration is still this run's.
//!
//! Invariants: a run that another one has replaced neither changes nor removes the service.

use std::time::Duration;

use serde_json::{Value, json};
use state::health::PROGRAM_RUNS;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::agent::services::{id_of, text_of};
use crate::client::{Answer, Client, Failure, Path, Request};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const TTL: &str = "10s";
/// The shortest time that agents accept.
const REMOVAL: &str = "1m";
/// An agent without a leader holds a change for up to 10 s.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Serving,
    Draining,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// This run has not registered the service yet, so it may replace any other registration.
    New,
    Registered,
    /// The service was missing at the last look. Another run may be between its two steps.
    Missing,
    Replaced,
}

pub(super) struct Presence {
    id: String,
    check_id: String,
    body: Value,
    standing: Standing,
    is_failing: bool,
}

impl Presence {
    pub(super) fn new(mut body: Value) -> Self {
        let id = id_of(&body).to_owned();
        let check_id = format!("{PROGRAM_RUNS}{id}:{:08x}", rand::random::<u32>());
        let check = json!({
            "CheckID": check_id,
            "Name": "The program runs",
            "TTL": TTL,
            "DeregisterCriticalServiceAfter": REMOVAL,
        });

        let mut checks = body["Checks"].as_array().cloned().unwrap_or_default();
        checks.push(check);
        body["Checks"] = checks.into();
        Presence { id, check_id, body, standing: Standing::New, is_failing: false }
    }

    /// Registers the service as critical. Fails only if the agent refuses it for good.
    pub(super) async fn begin(&mut self, client: &Client, complain: &dyn Fn(String)) -> Result<(), String> {
        let Err(mut failure) = self.register(client).await else { return Ok(()) };

        // Compat: 500 may mean a refused definition. Without a leader, both codes may mean that the token cannot be
        // looked up. The second try rules out that the leader has only just come.
        let has_leader = matches!(failure, Failure::Status { code: 403 | 500, .. }) && has_leader(client).await;
        if has_leader {
            let Err(again) = self.register(client).await else { return Ok(()) };
            failure = again;
        }

        let is_final = match &failure {
            Failure::Status { code: 403 | 500, .. } => has_leader,
            Failure::Status { code, .. } => (400..429).contains(code),
            Failure::Transport(_) | Failure::Answer(_) => false,
        };
        if is_final {
            return Err(format!("Error registering service {}: {failure}", go::quote(text_of(&self.body, "Name"))));
        }
        self.note(Err(failure), complain);
        Ok(())
    }

    /// Sends heartbeats, and never returns. It drops `phase` after its first attempt to report the draining.
    pub(super) async fn keep(&mut self, client: &Client, mut phase: watch::Receiver<Phase>, complain: &dyn Fn(String)) {
        while *phase.borrow_and_update() == Phase::Serving {
            let result = self.renew(client, complain).await;
            self.note(result, complain);

            let is_settled = !self.is_failing && self.standing != Standing::Missing;
            let _ = timeout(if is_settled { HEARTBEAT_INTERVAL } else { RETRY_INTERVAL }, phase.changed()).await;
        }

        let mut phase = Some(phase);
        loop {
            let result = self.beat(client, Phase::Draining).await;
            self.note(result.map(drop), complain);
            phase.take();
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Deregisters the service, if it is still this run's.
    pub(super) async fn end(&self, client: &Client, complain: &dyn Fn(String)) {
        let result = match self.beat(client, Phase::Draining).await {
            Ok(true) => self.deregister(client).await,
            other => other.map(drop),
        };

        if let Err(failure) = result
            && self.standing != Standing::New
        {
            let id = go::quote(&self.id);
            complain(format!("Error deregistering service {id}: {failure}. The agent will remove it by itself"));
        }
    }

    async fn renew(&mut self, client: &Client, complain: &dyn Fn(String)) -> Result<(), Failure> {
        if self.beat(client, Phase::Serving).await? {
            self.standing = Standing::Registered;
            return Ok(());
        }

        let exists = self.standing != Standing::New && self.exists(client).await?;
        match (self.standing, exists) {
            (Standing::Replaced, true) => {}
            (_, true) => {
                complain(format!(
                    "Another registration has replaced service {}; leaving it alone",
                    go::quote(&self.id)
                ));
                self.standing = Standing::Replaced;
            }
            (Standing::Registered | Standing::Replaced, false) => self.standing = Standing::Missing,
            (Standing::New | Standing::Missing, false) => {
                self.register(client).await?;
                self.beat(client, Phase::Serving).await?;
            }
        }
        Ok(())
    }

    async fn register(&mut self, client: &Client) -> Result<(), Failure> {
        let request = || Request::put("/v1/agent/service/register").with("replace-existing-checks", "true");
        let replaces = self.exists(client).await?;
        ask(client, request().json(&self.body)?).await?;

        // Checks with the same ID have kept their status, although the program is not ready. Removing the service first
        // would lose it if the agent refused the new definition.
        if replaces {
            self.deregister(client).await?;
            ask(client, request().json(&self.body)?).await?;
        }
        self.standing = Standing::Registered;
        Ok(())
    }

    async fn deregister(&self, client: &Client) -> Result<(), Failure> {
        ask(client, Request::put(Path::to("/v1/agent/service/deregister/", &self.id)).or_missing()).await.map(drop)
    }

    async fn exists(&self, client: &Client) -> Result<bool, Failure> {
        Ok(!ask(client, Request::get(Path::to("/v1/agent/service/", &self.id)).or_missing()).await?.missing)
    }

    /// Returns whether the agent has this run's check.
    async fn beat(&self, client: &Client, phase: Phase) -> Result<bool, Failure> {
        let update = match phase {
            Phase::Serving => json!({ "Status": "passing" }),
            Phase::Draining => json!({ "Status": "critical", "Output": "The program is being stopped" }),
        };
        let request = Request::put(Path::to("/v1/agent/check/update/", &self.check_id)).or_missing();
        Ok(!ask(client, request.json(&update)?).await?.missing)
    }

    /// Reports the start and the end of a series of failures.
    fn note(&mut self, result: Result<(), Failure>, complain: &dyn Fn(String)) {
        let id = go::quote(&self.id);
        match (std::mem::replace(&mut self.is_failing, result.is_err()), result) {
            (false, Err(failure)) => complain(format!("Cannot update service {id}, will retry: {failure}")),
            (true, Ok(())) => complain(format!("Service {id} is up to date again")),
            _ => {}
        }
    }
}

async fn has_leader(client: &Client) -> bool {
    let leader = ask(client, Request::get("/v1/status/leader")).await.and_then(|answer| answer.json::<String>());
    leader.is_ok_and(|address| !address.is_empty())
}

async fn ask(client: &Client, request: Request) -> Result<Answer, Failure> {
    let late = |_| Failure::Transport(format!("the agent has not answered within {CALL_TIMEOUT:?}"));
    timeout(CALL_TIMEOUT, client.ask(request)).await.map_err(late)?
}
