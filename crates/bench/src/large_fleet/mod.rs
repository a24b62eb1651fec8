//! Ten thousand simulated client agents against three real servers: the first start, steady state, loss of the leader,
//! and a power cut. `AGENTS=<number>` sets another size.

mod agent;
mod pool;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::sys::resource::{Resource, getrlimit};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::agent::{Agent, SERVICES};
use self::pool::Pool;
use crate::cluster::{self, Servers, ask};
use crate::row::percentile;
use crate::usage;

const AGENTS: usize = 10_000;
/// Machines that get power together start their agents within this time.
const BOOT: Duration = Duration::from_secs(10);
const STEADY: Duration = Duration::from_secs(30);
const PHASE_MAX: Duration = Duration::from_secs(300);
/// A server uses a quarter of its open files for RPC connections. This leaves room for those between the servers.
const SPARE_FILES: u64 = 1000;
/// An application writes a key this often, to show what users of the cluster would notice.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

struct Fleet {
    servers: Servers,
    pool: Arc<Pool>,
    agents: Vec<Arc<Agent>>,
}

pub(crate) async fn run() -> Result<()> {
    let size = std::env::var("AGENTS").map_or(Ok(AGENTS), |size| size.parse())?;
    let agents = (0..size).map(|number| Arc::new(Agent::new(number, size))).collect();
    let mut fleet = Fleet { servers: cluster::ours()?, pool: Pool::start().await?, agents };
    let first_leader = cluster::leader(&fleet.servers).await?;
    println!("| {size} agents | duration | failed calls | elections | a KV write: p50 / p99 / max | CPU | memory |");
    println!("|---|---|---|---|---|---|---|");
    fleet.measure("all join and register", first_leader, fleet.power_on()).await?;

    let reads = fleet.each(|agent| async move { agent.read_service().await });
    fleet.measure("all read a service with 100 instances", first_leader, reads).await?;

    let running = fleet.each(|agent| async move { agent.run(PHASE_MAX).await });
    // Lets the agents start their watches.
    sleep(BOOT).await;
    fleet.measure("steady state", first_leader, JoinSet::from_iter([sleep(STEADY)])).await?;

    let (_, open_files) = getrlimit(Resource::RLIMIT_NOFILE)?;
    ensure!(
        open_files > 2 * size as u64 + SPARE_FILES,
        "two servers cannot accept {size} agents with {open_files} open files each"
    );
    let leader = cluster::leader(&fleet.servers).await?;
    fleet.servers.children[leader].kill()?;
    let writes = fleet.each(|agent| async move { agent.change_check().await });
    fleet.measure("the leader is killed; all agents write", (leader + 1) % 3, writes).await?;
    drop(running);

    fleet.restart_servers()?;
    fleet.measure("power cut; all join and compare", 0, fleet.power_on()).await
}

impl Fleet {
    fn each<F: Future<Output = ()> + Send + 'static>(&self, work: impl Fn(Arc<Agent>) -> F) -> JoinSet<()> {
        self.agents.iter().cloned().map(work).collect()
    }

    fn power_on(&self) -> JoinSet<()> {
        self.each(|agent| {
            let pool = Arc::clone(&self.pool);
            async move { agent.start(&pool).await }
        })
    }

    fn restart_servers(&mut self) -> Result<()> {
        for child in &mut self.servers.children {
            child.end()?;
        }
        for at in 0..3 {
            self.servers.children[at] = cluster::start(self.servers.dir(), at, &["-bootstrap-expect=3"])?;
        }
        Ok(())
    }

    /// Waits for `work`, checks that the catalog is complete, and prints a row. `server` must be running.
    async fn measure(&self, name: &str, server: usize, work: JoinSet<()>) -> Result<()> {
        let address = self.servers.addresses[server];
        let (began, cpu_before, term_before) = (Instant::now(), self.cpu_time(), term(address).await.ok());
        let work = tokio::spawn(timeout(PHASE_MAX, work.join_all()));
        let mut writes = Vec::new();
        while !work.is_finished() {
            let asked = Instant::now();
            while began.elapsed() < PHASE_MAX && !matches!(ask(address, "PUT", "/v1/kv/probe", b"").await, Ok((200, _)))
            {
                sleep(PROBE_INTERVAL).await;
            }
            writes.push(asked.elapsed());
            sleep(PROBE_INTERVAL).await;
        }
        let (seconds, cpu) = (began.elapsed().as_secs_f64(), self.cpu_time().saturating_sub(cpu_before));
        let failed: usize = self.agents.iter().map(|agent| agent.take_failures()).sum();
        let term = term(address).await?;
        let elections = term_before.map(|before| (term - before).to_string()).unwrap_or_default();
        let [p50, p99, max] = [50, 99, 100].map(|percent| percentile(&mut writes, percent));
        let memory = self.servers.children.iter().filter_map(|child| usage::resident_bytes(child.id()).ok()).max();
        println!(
            "| {name} | {seconds:.1} s | {failed} | {elections} | {p50:.0} / {p99:.0} / {max:.0} ms | {:.2} cores | {} MiB |",
            cpu.as_secs_f64() / seconds,
            memory.unwrap_or_default() >> 20,
        );
        let instances = field(address, "/v1/operator/usage", "/Usage/dc1/BillableServiceInstances").await?;
        ensure!(instances == self.agents.len() * SERVICES, "the catalog has only {instances} instances");
        work.await?.map(drop).with_context(|| format!("the agents were not done after {PHASE_MAX:?}"))
    }

    /// The CPU time of all servers together.
    fn cpu_time(&self) -> Duration {
        self.servers.children.iter().filter_map(|child| usage::cpu_time(child.id()).ok()).sum()
    }
}

async fn term(address: SocketAddr) -> Result<u64> {
    Ok(field(address, "/v1/agent/self", "/Stats/raft/term").await?.as_str().unwrap_or_default().parse()?)
}

async fn field(address: SocketAddr, target: &str, pointer: &str) -> Result<Value> {
    let (status, body) = ask(address, "GET", target, b"").await?;
    ensure!(status == 200, "{target}: {body}");
    serde_json::from_str::<Value>(&body)?
        .pointer(pointer)
        .cloned()
        .with_context(|| format!("{target} has no {pointer}"))
}

fn server_address(at: usize, port: u16) -> SocketAddr {
    SocketAddr::new(cluster::host(at % 3).parse().expect("the host is an IP address"), port)
}
