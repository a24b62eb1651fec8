//! Benchmarks three servers on one machine. If `etcd` (Debian's `etcd-server`) is installed, three of its servers on
//! the same disk are the baseline.
//!
//! Both are called over HTTP, `etcd` through its gateway; its own clients use gRPC.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::launcher::Process;
use crate::load::{Connection, request};
use crate::subject::binary;

/// How long each rate is measured.
const SPAN: Duration = Duration::from_secs(3);
const CONNECTION_COUNTS: [usize; 3] = [1, 16, 64];
/// The value size in bytes.
pub(crate) const VALUE: usize = 256;
/// Timeout for a cluster to start.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Name, result and baseline.
pub(crate) type Row = (String, String, String);

/// Server processes, killed on drop.
pub(crate) struct Servers {
    pub children: Vec<Process>,
    pub addresses: Vec<SocketAddr>,
    pub dir: tempfile::TempDir,
}

impl Servers {
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Where a server of ours keeps its state.
    pub(crate) fn data_dir(&self, at: usize) -> PathBuf {
        self.dir().join(host(at))
    }
}

pub(crate) fn here() -> Result<tempfile::TempDir> {
    // Not under /tmp, which may be a tmpfs.
    Ok(tempfile::Builder::new().prefix("bench-cluster-").tempdir_in(".")?)
}

/// The address of one of our servers.
pub(crate) fn host(at: usize) -> String {
    format!("127.0.3.{}", at + 1)
}

/// Starts one of our servers.
pub(crate) fn start(dir: &Path, at: usize, flags: &[&str]) -> Result<Process> {
    let mut command = Command::new(binary()?);
    command
        .args(["agent", "-server", "-log-level=error", "-retry-interval=1s"])
        .args([format!("-node=s{at}"), format!("-bind={}", host(at)), format!("-client={}", host(at))])
        .arg(format!("-data-dir={}", dir.join(host(at)).display()))
        .args(["-retry-join=127.0.3.1", "-retry-join=127.0.3.2"])
        .args(["-hcl", "performance { raft_multiplier = 1 } limits { http_max_conns_per_client = 8000 }"])
        .args(flags);
    Process::launch(&mut command)
}

pub(crate) fn ours() -> Result<Servers> {
    ours_at(here()?)
}

/// Starts three Curule servers with data directories under `dir`.
pub(crate) fn ours_at(dir: tempfile::TempDir) -> Result<Servers> {
    let mut children = Vec::new();
    for at in 0..3 {
        children.push(start(dir.path(), at, &["-bootstrap-expect=3"])?);
    }
    let addresses = (1..=3).map(|at| SocketAddr::from(([127, 0, 3, at], 8500))).collect();
    Ok(Servers { children, addresses, dir })
}

/// Starts one of three members, which count from 1.
pub(crate) fn etcd_member(dir: &Path, at: usize) -> Result<Process> {
    let peers: Vec<String> = (1..=3).map(|at| format!("e{at}=http://127.0.4.{at}:2380")).collect();
    let client = format!("http://127.0.4.{at}:2379");
    let peer = format!("http://127.0.4.{at}:2380");

    let mut command = Command::new("etcd");
    command
        .args(["--name", &format!("e{at}"), "--log-level", "error", "--initial-cluster-state", "new"])
        .args(["--data-dir", &dir.join(format!("e{at}")).display().to_string()])
        .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
        .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
        .args(["--initial-cluster", &peers.join(",")]);
    Process::launch(&mut command)
}

pub(crate) fn etcd() -> Option<Servers> {
    let dir = here().ok()?;
    let children = (1..=3).map(|at| etcd_member(dir.path(), at).ok()).collect::<Option<_>>()?;
    let addresses = (1..=3).map(|at| SocketAddr::from(([127, 0, 4, at], 2379))).collect();
    Some(Servers { children, addresses, dir })
}

/// Sends a request and returns the status and body.
pub(crate) async fn ask(address: SocketAddr, method: &str, target: &str, body: &[u8]) -> Result<(u16, String)> {
    let mut connection = Connection::open(address).await?;
    let (status, ..) = connection.ask(&request(method, target, body)).await?;
    Ok((status, connection.body()))
}

/// Waits for a leader and returns its index.
pub(crate) async fn leader(servers: &Servers) -> Result<usize> {
    let begin = Instant::now();
    while begin.elapsed() < WAIT_TIMEOUT {
        for address in &servers.addresses {
            if let Ok((200, said)) = ask(*address, "GET", "/v1/status/leader", b"").await
                && let Some(at) = servers.addresses.iter().position(|server| said.contains(&server.ip().to_string()))
            {
                return Ok(at);
            }
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    bail!("there is no leader")
}

pub(crate) struct Measured {
    per_second: f64,
    p50: Duration,
    p99: Duration,
}

impl std::fmt::Display for Measured {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ms = |span: Duration| span.as_secs_f64() * 1000.0;
        write!(f, "{:.0}/s, p50 {:.2} ms, p99 {:.2} ms", self.per_second, ms(self.p50), ms(self.p99))
    }
}

pub(crate) async fn measure(address: SocketAddr, crowd: usize, make: fn(u64) -> Vec<u8>) -> Result<Measured> {
    let mut tasks = tokio::task::JoinSet::new();
    for connection in 0..crowd as u64 {
        tasks.spawn(async move {
            let (mut open, begin) = (Connection::open(address).await?, Instant::now());
            let mut took = Vec::new();
            while begin.elapsed() < SPAN {
                let asked = Instant::now();
                let (status, ..) = open.ask(&make(connection * 1_000_000 + took.len() as u64)).await?;
                if status != 200 {
                    bail!("answered with {status}");
                }
                took.push(asked.elapsed());
            }
            Ok(took)
        });
    }
    let mut took: Vec<Duration> = Vec::new();
    while let Some(done) = tasks.join_next().await {
        took.extend(done??);
    }
    took.sort();
    let at = |part: f64| took.get((took.len() as f64 * part) as usize).copied().unwrap_or_default();
    Ok(Measured { per_second: took.len() as f64 / SPAN.as_secs_f64(), p50: at(0.5), p99: at(0.99) })
}

pub(crate) fn put(count: u64) -> Vec<u8> {
    request("PUT", &format!("/v1/kv/bench/{}", count % 10_000), &[b'x'; VALUE])
}

fn get(count: u64) -> Vec<u8> {
    request("GET", &format!("/v1/kv/bench/{}", count % 1000), b"")
}

fn get_stale(count: u64) -> Vec<u8> {
    request("GET", &format!("/v1/kv/bench/{}?stale", count % 1000), b"")
}

/// An etcd write with the same value size. Keys and values are base64.
fn etcd_put(count: u64) -> Vec<u8> {
    let body = format!(r#"{{"key":"YmVu{:04}","value":"{}"}}"#, count % 10_000, "eHh4".repeat(VALUE.div_ceil(3)));
    request("POST", "/v3/kv/put", body.as_bytes())
}

/// Measures the cluster.
pub(crate) async fn run() -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    let mut beside = Vec::new();
    if let Some(etcd) = etcd() {
        let begin = Instant::now();
        let mut leads = None;
        while leads.is_none() && begin.elapsed() < WAIT_TIMEOUT {
            for address in &etcd.addresses {
                // The status has the member's id and the leader's id; on the leader they are equal.
                if let Ok((200, said)) = ask(*address, "POST", "/v3/maintenance/status", b"{}").await {
                    let number = |name: &str| {
                        let rest = said.split(&format!("\"{name}\":\"")).nth(1)?;
                        rest.split('"').next().map(str::to_owned)
                    };
                    if number("leader").is_some_and(|leader| leader != "0" && Some(leader) == number("member_id")) {
                        leads = Some(*address);
                    }
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let leads = leads.context("etcd has no leader")?;
        for crowd in CONNECTION_COUNTS {
            beside.push(measure(leads, crowd, etcd_put).await?);
        }
    }
    let mut servers = ours()?;
    let leads = leader(&servers).await?;
    for at in 0..1000 {
        ask(servers.addresses[leads], "PUT", &format!("/v1/kv/bench/{at}"), &[b'x'; VALUE]).await?;
    }
    let follows = (leads + 1) % 3;
    for (at, crowd) in CONNECTION_COUNTS.into_iter().enumerate() {
        let limit = beside.get(at).map_or("no etcd here".to_owned(), |etcd| format!("etcd {etcd}"));
        let measured = measure(servers.addresses[leads], crowd, put).await?;
        rows.push((format!("3 servers: PUT 256 B to the leader, {crowd} connections"), measured.to_string(), limit));
    }
    for crowd in CONNECTION_COUNTS {
        let measured = measure(servers.addresses[follows], crowd, put).await?;
        rows.push((
            format!("3 servers: PUT 256 B to a follower, {crowd} connections"),
            measured.to_string(),
            String::new(),
        ));
    }
    for (what, server, make) in [
        ("GET, default, leader", leads, get as fn(u64) -> Vec<u8>),
        ("GET, default, follower", follows, get),
        ("GET, stale, follower", follows, get_stale),
    ] {
        let measured = measure(servers.addresses[server], 64, make).await?;
        rows.push((format!("3 servers: {what}, 64 connections"), measured.to_string(), String::new()));
    }
    // Kill the leader and measure the time until the next successful write.
    servers.children[leads].kill()?;
    let died = Instant::now();
    let another = servers.addresses[follows];
    while died.elapsed() < WAIT_TIMEOUT {
        if let Ok((200, _)) = ask(another, "PUT", "/v1/kv/bench/after", b"x").await {
            break;
        }
    }
    let took = format!("{} ms", died.elapsed().as_millis());
    rows.push(("3 servers: a write is stored after kill -9 of the leader".to_owned(), took, "2000 ms".to_owned()));
    Ok(rows)
}
