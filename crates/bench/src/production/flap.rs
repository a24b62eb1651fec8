//! One instance of a large service flaps, while client agents watch that service.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Figure;
use super::deployment::{Deployment, MANAGER, instance, node};
use super::rollout::Watcher;
use crate::row::millis;

const INSTANCES: usize = 5000;
const FLAPS: u32 = 60;
/// After the instances are loaded, servers measure their state or take a snapshot.
const AFTER_LOADING: Duration = Duration::from_secs(30);
/// The time for the watchers' queries to reach the servers.
const SETTLE: Duration = Duration::from_millis(100);

pub(super) async fn run(binary: &Path) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for (agents, who) in [(1, "one watching agent"), (20, "20 watching agents")] {
        let (cpu, bytes) = measure(binary, agents).await?;
        let name = format!("a flap among 5,000 instances, {who}");

        figures.push(Figure::new(format!("{name}: CPU of the servers"), "ms", millis(cpu), "≤ 1"));
        figures.push(Figure::new(format!("{name}: sent to each"), "kB", bytes / 1e3, ""));
    }
    Ok(figures)
}

/// The CPU time and the bytes for each flap. What the servers use while they are idle for as long is subtracted.
async fn measure(binary: &Path, agents: usize) -> Result<(Duration, f64)> {
    let deployment = Deployment::start(binary, agents).await?;
    let instances = (0..INSTANCES).flat_map(|at| instance("web", at, at, 0));
    deployment.admin().await?.apply((0..INSTANCES).map(node).chain(instances)).await?;
    sleep(AFTER_LOADING).await;

    let mut watchers = Vec::new();
    for agent in 0..agents {
        watchers.push(Watcher::open(deployment.http(agent), MANAGER.to_owned()).await?.follow().await?);
    }
    // These set up the watches.
    let watchers = flap(&deployment, watchers, 2).await?;

    let bytes_before = deployment.client_received_bytes()?;
    let cpu_before = deployment.server_cpu_time()?;
    let began = Instant::now();
    flap(&deployment, watchers, FLAPS).await?;
    let cpu_after = deployment.server_cpu_time()?;
    let bytes = deployment.client_received_bytes()? - bytes_before;

    sleep(began.elapsed()).await;
    let idle = deployment.server_cpu_time()?.saturating_sub(cpu_after);
    Ok((cpu_after.saturating_sub(cpu_before + idle) / FLAPS, bytes / f64::from(FLAPS)))
}

async fn flap(deployment: &Deployment, mut watchers: Vec<Watcher>, times: u32) -> Result<Vec<Watcher>> {
    let mut admin = deployment.admin().await?;
    let [_, mut check] = instance("web", 77, 77, 0);

    for (_, status) in (0..times).zip(["critical", "passing"].iter().cycle()) {
        let waiting: JoinSet<_> = watchers.into_iter().map(Watcher::follow).collect();
        sleep(SETTLE).await;

        check["Check"]["Check"]["Status"] = json!(status);
        admin.apply([check.clone()]).await?;
        watchers = waiting.join_all().await.into_iter().collect::<Result<_>>()?;
    }
    Ok(watchers)
}
