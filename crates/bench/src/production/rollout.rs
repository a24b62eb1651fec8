//! A rolling deployment of a service that many applications watch at a client agent, each with its own token.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use tokio::task::JoinSet;

use super::Figure;
use super::deployment::{Deployment, instance, node};
use crate::load::{Connection, request_as};
use crate::row::millis;

const WATCHERS: usize = 1000;
const INSTANCES: usize = 1000;
/// Each step waits until all watchers have its result, so that every binary sends the same responses.
const STEPS: usize = 5;
/// The instances that one step changes, in one transaction.
const WAVE: usize = 10;
/// The time for the watchers' queries to reach the servers.
const SETTLE: Duration = Duration::from_secs(1);

pub(super) struct Watcher {
    connection: Connection,
    token: String,
    index: u64,
}

impl Watcher {
    pub(super) async fn open(agent: SocketAddr, token: String) -> Result<Self> {
        Ok(Watcher { connection: Connection::open(agent).await?, token, index: 0 })
    }

    /// Waits for a newer version of the service.
    pub(super) async fn follow(mut self) -> Result<Self> {
        let target = format!("/v1/health/service/web?passing&index={}&wait=300s", self.index);
        self.connection.send(&request_as("GET", &target, &self.token, b"")).await?;
        let (status, index, length) = self.connection.skip().await?;
        ensure!(status == 200 && index > self.index, "a watcher got status {status} and index {index}");
        ensure!(length > INSTANCES * 500, "a watcher got only {length} bytes");
        Ok(Watcher { index, ..self })
    }
}

pub(super) async fn run(binary: &Path) -> Result<Vec<Figure>> {
    let deployment = Deployment::start(binary, 1).await?;
    let mut admin = deployment.admin().await?;
    admin.apply((0..INSTANCES).map(node).chain((0..INSTANCES).flat_map(|at| instance("web", at, at, 0)))).await?;
    let mut watchers = Vec::new();
    for at in 0..WATCHERS {
        let token =
            admin.put("/v1/acl/token", &json!({"ServiceIdentities": [{"ServiceName": format!("app{at}")}]})).await?;
        let token = token["SecretID"].as_str().context("the token has no secret")?.to_owned();
        watchers.push(Watcher::open(deployment.http(0), token).await?);
    }
    // The first response does not block. The first step is not measured either, since it sets up the watches.
    for watcher in std::mem::take(&mut watchers) {
        watchers.push(watcher.follow().await?);
    }
    let (mut cpu_before, mut delay) = (Duration::ZERO, Duration::ZERO);
    for step in 0..=STEPS {
        if step == 1 {
            (cpu_before, delay) = (deployment.cpu_time()?, Duration::ZERO);
        }
        let waiting: JoinSet<_> = watchers.into_iter().map(Watcher::follow).collect();
        tokio::time::sleep(SETTLE).await;
        let (wave, began) = (step * WAVE..(step + 1) * WAVE, Instant::now());
        admin.apply(wave.flat_map(|at| instance("web", at, at, 1))).await?;
        watchers = waiting.join_all().await.into_iter().collect::<Result<_>>()?;
        delay += began.elapsed();
    }
    let each = |total| millis(total) / STEPS as f64;
    let cpu = deployment.cpu_time()?.saturating_sub(cpu_before);
    Ok(vec![
        Figure::new("1,000 watchers of 1,000 instances: CPU per step", "ms", each(cpu), "≤ 0.10"),
        Figure::new("1,000 watchers of 1,000 instances: until all have a step", "ms", each(delay), ""),
        Figure::new(
            "1,000 watchers of 1,000 instances: memory of the client agent",
            "MB",
            deployment.client_memory()?,
            "",
        ),
    ])
}
