//! `bench registrations <consul> [<scenario>...]`: what heartbeats and registrations at a client agent cost, and whether
//! a slow disk delays its DNS.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};
use tokio::net::UdpSocket;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::deployment::{Admin, Clients, Deployment, MANAGER};
use crate::dns;
use crate::load::{Connection, request_as};
use crate::row::{HEADING, Row, millis, percentile};
use crate::subject::binary;

const SCENARIOS: [&str; 3] = ["heartbeats", "registrations", "slow-disk"];
const SPAN_S: u32 = 20;
/// A program that cannot keep up gets this much longer. The table shows the rate that it reached.
const OVERTIME: Duration = Duration::from_secs(10);
/// Work that follows the last response still counts for this long.
const AFTERMATH: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(60);
const CONNECTIONS: u32 = 50;
const SHARE_OF_CONSUL: f64 = 1.0 / 3.0;

const SLOW_DISK: &str =
    "strace -D -f --seccomp-bpf -o /dev/null -e trace=fsync,fdatasync -e inject=fsync,fdatasync:delay_enter=1000000";
const SLOW_DISK_SERVICES: u32 = 30;
/// Each waiting query has a socket. At this rate they stay below the usual limit of 1,024 open files.
const DNS_RATE: u32 = 100;
/// A query without an answer counts as this slow.
const DNS_TIMEOUT: Duration = Duration::from_secs(5);
const DNS_LIMIT_MS: f64 = 10.0;

pub(crate) async fn run(arguments: &[String]) -> Result<()> {
    let (named, peers): (Vec<&str>, Vec<&str>) =
        arguments.iter().map(String::as_str).partition(|word| SCENARIOS.contains(word));
    let [consul] = peers[..] else { bail!("usage: bench registrations <consul> [{}]...", SCENARIOS.join(" | ")) };
    let (ours, consul) = (binary()?.canonicalize()?, Path::new(consul).canonicalize().context(consul.to_owned())?);
    println!("{HEADING}");
    for scenario in SCENARIOS.into_iter().filter(|scenario| named.is_empty() || named.contains(scenario)) {
        let rows = match scenario {
            "heartbeats" => compare("1,000 heartbeats a second", &ours, &consul, 1000, heartbeat).await?,
            "registrations" => compare("200 registrations a second", &ours, &consul, 200, registration).await?,
            _ => {
                let [own, theirs] = [on_slow_disk(&ours).await?, on_slow_disk(&consul).await?];
                let mut rows =
                    vec![Row::at_most("DNS while each fsync takes 1 s: p99", "ms", own.p99_ms, DNS_LIMIT_MS)];
                rows.extend(own.details(""));
                rows.push(Row::plain("Consul: p99", "ms", theirs.p99_ms));
                rows.extend(theirs.details("Consul: "));
                rows
            }
        };
        for row in rows {
            println!("{row}");
        }
    }
    Ok(())
}

/// Makes the request of a service for a round.
type Maker = fn(service: u32, round: u32) -> Vec<u8>;

fn definition(name: &str, number: u32, port: u32) -> Value {
    json!({"id": format!("{name}{number}"), "name": name, "port": port, "check": {"ttl": "10m", "status": "passing"}})
}

fn heartbeat(service: u32, _round: u32) -> Vec<u8> {
    request_as("PUT", &format!("/v1/agent/check/pass/service:web{service}"), MANAGER, b"")
}

/// Each round has another port, so every registration must reach the disk and the catalog.
fn registration(service: u32, round: u32) -> Vec<u8> {
    let body = definition("web", service, 8001 + round).to_string();
    request_as("PUT", "/v1/agent/service/register", MANAGER, body.as_bytes())
}

/// Each of `services` sends one request a second. Returns how many were answered in time.
async fn send_paced(agent: SocketAddr, services: std::ops::Range<u32>, make: Maker) -> Result<u32> {
    let (count, start) = (services.end - services.start, Instant::now());
    let (end, mut senders) = (start + Duration::from_secs(SPAN_S.into()) + OVERTIME, JoinSet::new());
    for first in 0..CONNECTIONS.min(count) {
        let (mut connection, lowest) = (Connection::open(agent).await?, services.start);
        senders.spawn(async move {
            let mut answered = 0;
            for turn in (first..count * SPAN_S).step_by(CONNECTIONS.min(count) as usize) {
                sleep_until(start + Duration::from_secs(turn.into()) / count).await;
                let request = make(lowest + turn % count, turn / count);
                let Ok(response) = timeout_at(end, connection.ask(&request)).await else { break };
                ensure!(response?.0 == 200, "a request has failed: {}", connection.body());
                answered += 1;
            }
            Ok(answered)
        });
    }
    senders.join_all().await.into_iter().sum()
}

async fn until_healthy(deployment: &Deployment, services: u32) -> Result<()> {
    let (mut admin, began) = (deployment.admin().await?, Instant::now());
    while admin.get("/v1/health/service/web?passing").await?.as_array().map(Vec::len) != Some(services as usize) {
        ensure!(began.elapsed() < PATIENCE, "the services do not become healthy");
        sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

/// CPU time for each request in microseconds, and requests per second.
struct Cost {
    client_us: f64,
    servers_us: f64,
    rate: f64,
}

async fn cost(binary: &Path, services: u32, make: Maker) -> Result<Cost> {
    let deployment = Deployment::start(binary, 1).await?;
    let mut agent = Admin::at(deployment.http(0)).await?;
    for number in 0..services {
        agent.put("/v1/agent/service/register", &definition("web", number, 8000)).await?;
    }
    until_healthy(&deployment, services).await?;
    let (all_before, client_before, began) = (deployment.cpu_time()?, deployment.client_cpu_time()?, Instant::now());
    let answered = f64::from(send_paced(deployment.http(0), 0..services, make).await?);
    let rate = answered / began.elapsed().as_secs_f64();
    sleep(AFTERMATH).await;
    let each = |after: Duration, before| millis(after.saturating_sub(before)) * 1e3 / answered;
    let client_us = each(deployment.client_cpu_time()?, client_before);
    Ok(Cost { client_us, servers_us: each(deployment.cpu_time()?, all_before) - client_us, rate })
}

async fn compare(name: &str, ours: &Path, consul: &Path, services: u32, make: Maker) -> Result<Vec<Row>> {
    let (own, theirs) = (cost(ours, services, make).await?, cost(consul, services, make).await?);
    let (total, limit) = (own.client_us + own.servers_us, (theirs.client_us + theirs.servers_us) * SHARE_OF_CONSUL);
    let mut rows =
        vec![Row::at_most(format!("{name}: CPU time for each, against a third of Consul's"), "µs", total, limit)];
    for (program, cost) in [("", own), ("Consul: ", theirs)] {
        rows.push(Row::plain(format!("{program}at the client agent"), "µs", cost.client_us));
        rows.push(Row::plain(format!("{program}at the servers"), "µs", cost.servers_us));
        rows.push(Row::plain(format!("{program}rate reached"), "/s", cost.rate));
    }
    Ok(rows)
}

struct OnSlowDisk {
    p99_ms: f64,
    median_ms: f64,
    unanswered: usize,
    heartbeats: u32,
    registrations: u32,
}

impl OnSlowDisk {
    fn details(&self, program: &str) -> [Row; 4] {
        [
            Row::plain(format!("{program}median"), "ms", self.median_ms),
            Row::plain(format!("{program}queries without an address"), "", self.unanswered as f64),
            Row::plain(format!("{program}heartbeats meanwhile"), "", self.heartbeats.into()),
            Row::plain(format!("{program}registrations meanwhile"), "", self.registrations.into()),
        ]
    }
}

/// The services that send heartbeats come from the configuration, because it would take minutes to register them.
async fn on_slow_disk(binary: &Path) -> Result<OnSlowDisk> {
    let mut services: Vec<Value> = (0..SLOW_DISK_SERVICES).map(|number| definition("web", number, 8000)).collect();
    for service in &mut services {
        service["token"] = MANAGER.into();
    }
    let clients = Clients { count: 1, wrapper: SLOW_DISK, settings: json!({"services": services}) };
    let deployment = Deployment::launch(binary, &clients, &json!({})).await.context("this scenario needs strace")?;
    until_healthy(&deployment, SLOW_DISK_SERVICES).await?;
    let (heartbeats, registrations, mut delays) = tokio::try_join!(
        send_paced(deployment.http(0), 0..SLOW_DISK_SERVICES, heartbeat),
        send_paced(deployment.http(0), SLOW_DISK_SERVICES..SLOW_DISK_SERVICES + 2, registration),
        dns_delays(deployment.dns(0)),
    )?;
    let (p99_ms, median_ms) = (percentile(&mut delays, 99), percentile(&mut delays, 50));
    let unanswered = delays.iter().filter(|delay| **delay >= DNS_TIMEOUT).count();
    Ok(OnSlowDisk { p99_ms, median_ms, unanswered, heartbeats, registrations })
}

/// Queries are sent on schedule, also while others wait. A stall would otherwise count only once.
async fn dns_delays(agent: SocketAddr) -> Result<Vec<Duration>> {
    let (query, start, mut queries) = (Arc::new(dns::query("web.service.consul.")?), Instant::now(), JoinSet::new());
    for turn in 0..DNS_RATE * SPAN_S {
        sleep_until(start + Duration::from_secs(turn.into()) / DNS_RATE).await;
        let (socket, query) = (UdpSocket::bind("127.0.0.1:0").await?, Arc::clone(&query));
        queries.spawn(async move {
            let (sent, mut reply) = (Instant::now(), [0; 512]);
            socket.send_to(&query, agent).await?;
            Ok(match timeout(DNS_TIMEOUT, socket.recv(&mut reply)).await {
                Ok(Ok(length)) if dns::has_answer(&reply[..length]) => sent.elapsed(),
                _ => DNS_TIMEOUT,
            })
        });
    }
    queries.join_all().await.into_iter().collect()
}
