//! HTTP checks: what they cost, and how soon DNS on another node follows their result.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::deployment::{Admin, Deployment};
use super::{Figure, median};
use crate::dns;
use crate::row::millis;

const CHECKS: usize = 1000;
const HANGING: usize = 2000;
/// How many runs of the healthy check are measured beside them.
const RUNS_BESIDE_HANGING: usize = 40;
const SPAN: Duration = Duration::from_secs(10);
const DEATHS: usize = 7;
const PATIENCE: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(1);

/// The checked service. It stops on drop.
struct Application {
    address: SocketAddr,
    is_healthy: Arc<AtomicBool>,
    hangs: Arc<AtomicBool>,
    /// How many checks it has answered.
    checks: watch::Receiver<u32>,
    _serving: JoinSet<()>,
}

impl Application {
    async fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.5.100:0").await?;
        let (address, is_healthy) = (listener.local_addr()?, Arc::new(AtomicBool::new(true)));
        let ((counter, checks), health) = (watch::channel(0), Arc::clone(&is_healthy));
        let hangs = Arc::new(AtomicBool::new(false));
        let hanging = Arc::clone(&hangs);

        let serve = async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let (counter, health) = (counter.clone(), Arc::clone(&health));
                let hangs = hanging.load(Ordering::Relaxed);
                tokio::spawn(async move {
                    if hangs {
                        return stream.read_to_end(&mut Vec::new()).await.map(drop);
                    }
                    let _head = stream.read(&mut [0; 1024]).await?;
                    let status = if health.load(Ordering::Relaxed) { "200 OK" } else { "503 Service Unavailable" };
                    counter.send_modify(|count| *count += 1);
                    let response = format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok");
                    stream.write_all(response.as_bytes()).await
                });
            }
        };
        Ok(Application { address, is_healthy, hangs, checks, _serving: JoinSet::from_iter([serve]) })
    }

    /// Registers it with a check that runs every second.
    async fn register(&self, agent: &mut Admin, number: usize) -> Result<()> {
        let check = json!({"HTTP": format!("http://{}/health", self.address), "Interval": "1s"});
        let service = json!({"ID": format!("web{number}"), "Name": "web", "Port": self.address.port(), "Check": check});
        agent.put("/v1/agent/service/register", &service).await.map(drop)
    }

    async fn next_check(&mut self) -> Result<Instant> {
        self.checks.mark_unchanged();
        timeout(PATIENCE, self.checks.changed()).await??;
        Ok(Instant::now())
    }
}

pub(super) async fn cost(binary: &Path) -> Result<Vec<Figure>> {
    let (deployment, application) = (Deployment::start(binary, 1).await?, Application::start().await?);
    let mut agent = Admin::at(deployment.http(0)).await?;
    for number in 0..CHECKS {
        application.register(&mut agent, number).await?;
    }
    until_passing(&mut agent, CHECKS).await?;
    let (cpu_before, checks_before) = (deployment.cpu_time()?, *application.checks.borrow());
    sleep(SPAN).await;
    let (cpu, checks) =
        (deployment.cpu_time()?.saturating_sub(cpu_before), *application.checks.borrow() - checks_before);
    Ok(vec![Figure::new(
        "1,000 HTTP checks a second: CPU per check",
        "µs",
        millis(cpu) * 1e3 / f64::from(checks),
        "≤ 0.33",
    )])
}

/// Many targets pass, and then stop answering at the same moment. One other check goes on.
pub(super) async fn beside_hanging(binary: &Path) -> Result<Vec<Figure>> {
    let deployment = Deployment::start(binary, 1).await?;
    let mut agent = Admin::at(deployment.http(0)).await?;
    let mut healthy = Application::start().await?;
    let others = Application::start().await?;

    healthy.register(&mut agent, HANGING).await?;
    for number in 0..HANGING {
        let check = json!({"HTTP": format!("http://{}/", others.address), "Interval": "5s", "Timeout": "10s"});
        agent
            .put("/v1/agent/service/register", &json!({"ID": number.to_string(), "Name": "web", "Check": check}))
            .await?;
    }
    until_passing(&mut deployment.admin().await?, HANGING + 1).await?;

    let mut runs = vec![healthy.next_check().await?];
    let mut memory = 0.0;
    let cpu_before = deployment.client_cpu_time()?;
    others.hangs.store(true, Ordering::Relaxed);
    for _ in 0..RUNS_BESIDE_HANGING {
        runs.push(healthy.next_check().await?);
        memory = deployment.client_memory()?.max(memory);
    }
    let cpu = deployment.client_cpu_time()?.saturating_sub(cpu_before);
    until_passing(&mut agent, 1).await?;

    let longest_gap = runs.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
    Ok(vec![
        Figure::new(
            "2,000 hanging checks: longest pause of another check that runs every second",
            "ms",
            millis(longest_gap),
            "",
        ),
        Figure::new("CPU time of their agent in 40 s", "ms", millis(cpu), "≤ 0.5"),
        Figure::new("its highest memory", "MB", memory, "≤ 0.5"),
    ])
}

async fn until_passing(agent: &mut Admin, count: usize) -> Result<()> {
    let began = Instant::now();
    while agent.get("/v1/health/service/web?passing").await?.as_array().map(Vec::len) != Some(count) {
        ensure!(began.elapsed() < PATIENCE, "the number of passing instances does not reach {count}");
        sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

/// The service fails right after a check, which is the worst case.
pub(super) async fn death(binary: &Path) -> Result<Vec<Figure>> {
    let (deployment, mut application) = (Deployment::start(binary, 2).await?, Application::start().await?);
    application.register(&mut Admin::at(deployment.http(1)).await?, 0).await?;
    let (mut totals, mut delays) = (Vec::new(), Vec::new());
    for _ in 0..DEATHS {
        application.is_healthy.store(true, Ordering::Relaxed);
        timeout(PATIENCE, until_listed(deployment.dns(0), true)).await??;
        let died = application.next_check().await?;
        application.is_healthy.store(false, Ordering::Relaxed);
        let noticed = application.next_check().await?;
        timeout(PATIENCE, until_listed(deployment.dns(0), false)).await??;
        totals.push(millis(died.elapsed()));
        delays.push(millis(noticed.elapsed()));
    }
    Ok(vec![
        Figure::new("from a service's death until DNS on another node drops it", "ms", median(totals), ""),
        Figure::new("the part of that after the failed check", "ms", median(delays), ""),
    ])
}

async fn until_listed(server: SocketAddr, is_listed: bool) -> Result<()> {
    let (socket, query, mut reply) =
        (UdpSocket::bind("127.0.0.1:0").await?, dns::query("web.service.consul.")?, [0; 512]);
    loop {
        socket.send_to(&query, server).await?;
        let length = socket.recv(&mut reply).await?;
        if dns::has_answer(&reply[..length]) == is_listed {
            return Ok(());
        }
        sleep(POLL).await;
    }
}
