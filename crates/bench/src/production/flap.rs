//! One instance of a large service flaps, while client agents watch that service.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use serde_json::json;
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Figure;
use super::deployment::{Admin, Deployment, MANAGER, instance, node};
use super::rollout::Watcher;
use crate::row::millis;

const INSTANCES: usize = 5000;
const FLAPS: usize = 60;
/// After the instances are loaded, servers measure their state or take a snapshot.
const AFTER_LOADING: Duration = Duration::from_secs(30);
/// The time for the watchers' queries to reach the servers.
const SETTLE: Duration = Duration::from_millis(100);

type Waiting = JoinSet<Result<Watcher>>;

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

/// The median CPU time of a flap, less that of an equally long rest, and its bytes. A mean would depend on whether
/// periodic work, such as a garbage collection, falls into a flap or into a rest.
async fn measure(binary: &Path, agents: usize) -> Result<(Duration, f64)> {
    let deployment = Deployment::start(binary, agents).await?;
    let instances = (0..INSTANCES).flat_map(|at| instance("web", at, at, 0));
    deployment.admin().await?.apply((0..INSTANCES).map(node).chain(instances)).await?;
    sleep(AFTER_LOADING).await;

    let mut watchers = Vec::new();
    for agent in 0..agents {
        watchers.push(Watcher::open(deployment.http(agent), MANAGER.to_owned()).await?.follow().await?);
    }

    let _busy_loops = keep_cores_busy()?;

    // These set up the watches.
    let mut admin = deployment.admin().await?;
    let mut waiting = follow(watchers).await;
    for status in statuses().take(2) {
        waiting = flap(&mut admin, waiting, status).await?;
    }

    let bytes_before = deployment.client_received_bytes()?;
    let mut costs = Vec::new();
    for status in statuses().take(FLAPS) {
        let cpu_before = deployment.server_cpu_time()?;
        let began = Instant::now();
        waiting = flap(&mut admin, waiting, status).await?;
        let cpu_after = deployment.server_cpu_time()?;

        sleep(began.elapsed()).await;
        let idle = deployment.server_cpu_time()? - cpu_after;
        costs.push((cpu_after - cpu_before).saturating_sub(idle));
    }

    let bytes = deployment.client_received_bytes()? - bytes_before;
    costs.sort();
    Ok((costs[FLAPS / 2], bytes / FLAPS as f64))
}

/// Waking a sleeping core costs CPU time. Consul's agents keep the cores awake during a flap, so a rest would otherwise
/// cost its servers more than the flap. The loops run only while nothing else does, and for 15 minutes of CPU time at most.
fn keep_cores_busy() -> Result<Vec<Child>> {
    let mut busy_loop = Command::new("chrt");
    busy_loop.args(["--idle", "0", "sh", "-c", "ulimit -t 900; while :; do :; done"]).kill_on_drop(true);

    let cores = std::thread::available_parallelism()?.get();
    (0..cores).map(|_| busy_loop.spawn().context("cannot run chrt")).collect()
}

fn statuses() -> impl Iterator<Item = &'static str> {
    ["critical", "passing"].into_iter().cycle()
}

/// Returns when all watchers have the change, and wait for the next one.
async fn flap(admin: &mut Admin, waiting: Waiting, status: &str) -> Result<Waiting> {
    let [_, mut check] = instance("web", 77, 77, 0);
    check["Check"]["Check"]["Status"] = json!(status);
    admin.apply([check]).await?;

    let watchers = waiting.join_all().await.into_iter().collect::<Result<_>>()?;
    Ok(follow(watchers).await)
}

async fn follow(watchers: Vec<Watcher>) -> Waiting {
    let waiting = watchers.into_iter().map(Watcher::follow).collect();
    sleep(SETTLE).await;
    waiting
}
