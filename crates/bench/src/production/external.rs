//! The three servers run the HTTP checks of services without an agent.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Figure;
use super::deployment::{Admin, Deployment};

const CHECKS: usize = 10_000;
const CHECKS_PER_NODE: usize = 10;
const SPAN: Duration = Duration::from_secs(30);
const PATIENCE: Duration = Duration::from_secs(120);
const HOST: &str = "127.0.5.100";

/// The number of runs of each check.
type Runs = Arc<Mutex<Vec<u32>>>;

/// The path of a request is the number of its check.
async fn serve(listener: TcpListener, runs: Runs) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let runs = Arc::clone(&runs);
        tokio::spawn(async move {
            let mut head = [0; 1024];
            let length = stream.read(&mut head).await?;
            let number =
                String::from_utf8_lossy(&head[..length]).split(['/', ' ']).find_map(|word| word.parse::<usize>().ok());
            number.into_iter().for_each(|number| runs.lock()[number] += 1);
            stream.write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok").await
        });
    }
}

async fn external(admin: &mut Admin, status: &str) -> Result<Vec<Value>> {
    let checks = admin.get(&format!("/v1/health/state/{status}?stale&node-meta=external-node:true")).await?;
    Ok(serde_json::from_value(checks)?)
}

pub(super) async fn run(binary: &Path) -> Result<Vec<Figure>> {
    let settings = json!({"external_checks": {"enabled": true, "allowed_cidrs": [format!("{HOST}/32")]}});
    let (mut deployment, runs) =
        (Deployment::start_with(binary, 0, &settings).await?, Runs::new(vec![0; CHECKS].into()));
    let (listener, mut admin) = (TcpListener::bind((HOST, 0)).await?, deployment.admin().await?);
    let address = listener.local_addr()?;
    let _serving = JoinSet::from_iter([serve(listener, Arc::clone(&runs))]);
    let node = |number| {
        let node = json!({"Node": format!("n{number}"), "Address": HOST, "Meta": {"external-node": "true"}});
        json!({"Node": {"Verb": "set", "Node": node}})
    };
    let instance = |number: usize| {
        let [service, mut check] =
            super::deployment::instance(&format!("db{}", number % 1000), number, number / CHECKS_PER_NODE, 0);
        check["Check"]["Check"]["Status"] = "critical".into();
        check["Check"]["Check"]["Definition"] =
            json!({"HTTP": format!("http://{address}/{number}"), "Interval": "10s"});
        [service, check]
    };
    admin.apply((0..CHECKS / CHECKS_PER_NODE).map(node).chain((0..CHECKS).flat_map(instance))).await?;
    let began = Instant::now();
    while !external(&mut admin, "critical").await?.is_empty() {
        ensure!(began.elapsed() < PATIENCE, "the checks do not pass");
        sleep(Duration::from_secs(1)).await;
    }

    let (before, total) = (external(&mut admin, "any").await?, || f64::from(runs.lock().iter().sum::<u32>()));
    let (cpu_before, runs_before) = (deployment.cpu_time()?, total());
    sleep(SPAN).await;
    let (cpu, rate) = (deployment.cpu_time()?.saturating_sub(cpu_before), (total() - runs_before) / SPAN.as_secs_f64());
    let written = external(&mut admin, "any").await?.iter().zip(&before).filter(|(new, old)| new != old).count();

    let (mut admin, killed) = (deployment.kill_leader().await?, Instant::now());
    let (at_kill, mut dropped) = (runs.lock().clone(), 0);
    while runs.lock().iter().zip(&at_kill).any(|(now, then)| now == then) {
        ensure!(killed.elapsed() < PATIENCE, "some checks do not run again");
        sleep(Duration::from_millis(200)).await;
        dropped = dropped.max(external(&mut admin, "critical").await?.len());
    }
    let figure = |name, unit, value| Figure::new(format!("10,000 external checks: {name}"), unit, value, "");
    Ok(vec![
        figure("runs", "/s", rate),
        figure("CPU of all servers", "% of a core", 100.0 * cpu.div_duration_f64(SPAN)),
        figure("written while nothing changes", "checks", written as f64),
        figure("the leader is killed: until all have run again", "s", killed.elapsed().as_secs_f64()),
        figure("the leader is killed: instances dropped", "checks", dropped as f64),
    ])
}
