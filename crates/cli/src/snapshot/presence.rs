//! The service and the two health checks with which `snapshot agent` shows how it is doing.

use std::convert::Infallible;
use std::time::Duration;

use backup::Schedule;
use serde_json::json;
use wire::duration::GoDuration;

use crate::client::{Client, Failure, Path, Request};

const ALIVE_TTL: Duration = Duration::from_secs(30);
/// A backup may take this much longer than the interval before its check fails.
const BACKUP_TIME: Duration = Duration::from_secs(600);
/// An agent that has waited this long for the lock knows that another one has it.
const STANDBY_AFTER: Duration = Duration::from_secs(20);

pub(super) struct Presence {
    id: String,
    schedule: Schedule,
}

impl Presence {
    pub(super) fn new(schedule: &Schedule) -> Self {
        Presence { id: format!("{}:{}", schedule.service, uuid::Uuid::new_v4()), schedule: schedule.clone() }
    }

    fn check(&self, name: &str) -> String {
        format!("{}:{name}", self.id)
    }

    pub(super) async fn register(&self, client: &Client) -> Result<(), Failure> {
        let mut check = json!({
            "CheckID": self.check("alive"), "Name": "Consul Snapshot Agent Alive", "Status": "passing",
            "TTL": GoDuration::from(ALIVE_TTL).to_string(),
        });
        if self.schedule.deregister_after.0 > 0 {
            check["DeregisterCriticalServiceAfter"] = self.schedule.deregister_after.to_string().into();
        }
        let service = json!({ "ID": self.id, "Name": self.schedule.service, "Check": check });
        client.ask(Request::put("/v1/agent/service/register").json(&service)?).await.map(drop)
    }

    /// Errors are ignored: the check then fails, and the agent removes the service later.
    pub(super) async fn deregister(&self, client: &Client) {
        let _ = client.ask(Request::put(Path::to("/v1/agent/service/deregister/", &self.id))).await;
    }

    /// Returns the first failure.
    pub(super) async fn keep_alive(&self, client: &Client) -> Failure {
        loop {
            if let Err(failure) =
                client.ask(Request::put(Path::to("/v1/agent/check/pass/", &self.check("alive")))).await
            {
                return failure;
            }
            tokio::time::sleep(ALIVE_TTL / 3).await;
        }
    }

    /// Removes the check of a former leader. If this agent is the only one, its failing check stays.
    pub(super) async fn stand_by(&self, client: &Client) -> Infallible {
        tokio::time::sleep(STANDBY_AFTER).await;
        let _ = client.ask(Request::put(Path::to("/v1/agent/check/deregister/", &self.check("saving")))).await;
        std::future::pending().await
    }

    /// Shows the result of a backup. The check also fails if the next result is overdue.
    pub(super) async fn report(&self, client: &Client, result: &Result<String, String>) -> Result<(), Failure> {
        let (status, output) = result.as_ref().map_or_else(|error| ("critical", error), |summary| ("passing", summary));
        let (id, ttl) =
            (self.check("saving"), GoDuration::from(self.schedule.interval.to_std().saturating_add(BACKUP_TIME)));
        let check = json!({
            "ID": id, "ServiceID": self.id, "Name": "Consul Snapshot Agent Saving Snapshots", "Status": status, "TTL": ttl.to_string(),
        });
        client.ask(Request::put("/v1/agent/check/register").json(&check)?).await?;
        let update = Request::put(Path::to("/v1/agent/check/update/", &id))
            .json(&json!({ "Status": status, "Output": output }))?;
        client.ask(update).await.map(drop)
    }
}
