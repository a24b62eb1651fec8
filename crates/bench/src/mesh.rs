//! `bench mesh <envoy> <agent>...`: one server with 50 Envoy sidecars, for each agent binary in turn.
//!
//! It uses only commands and routes that Consul has too.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use conformance::free_port;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::load::{Connection, request};
use crate::subject::Subject;

const PROXIES: u8 = 50;
/// How often the intention is changed.
const CHANGES: usize = 40;
/// For how long an instance is changed without a pause.
const CHURN: Duration = Duration::from_secs(10);
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// The ports of each proxy, on a loopback address of its own.
const ADMIN: u16 = 19000;
const PUBLIC: u16 = 19001;
const UPSTREAM: u16 = 19002;

pub(crate) async fn run(arguments: &[String]) -> Result<()> {
    let (envoy, agents) = arguments
        .split_first()
        .filter(|(_, agents)| !agents.is_empty())
        .context("usage: bench mesh <envoy> <agent>...")?;
    println!(
        "| agent | intention takes effect: median, maximum | memory: idle, with {PROXIES} proxies | updates applied by proxies |"
    );
    println!("|---|---|---|---|");
    for agent in agents {
        println!("| {agent} | {} |", measure(envoy, Path::new(agent)).await?);
    }
    Ok(())
}

async fn measure(envoy: &str, binary: &Path) -> Result<String> {
    let (data, grpc) = (tempfile::tempdir()?, free_port());
    // By default, Consul sends at most 250 updates a second.
    let settings =
        json!({"ports": {"grpc": grpc}, "disable_update_check": true, "xds": {"update_max_per_second": 1e6}});
    let agent = Subject::start_binary(binary, Some(data.path()), settings).await?;
    wait_for(agent.http, "/v1/connect/ca/roots", "BEGIN CERTIFICATE").await?;
    let (idle, mut api) = (agent.resident()?, Connection::open(agent.http).await?);
    let mut proxies = Vec::new();
    for number in 1..=PROXIES {
        put(&mut api, "/v1/agent/service/register", sidecar(number)).await?;
        proxies.push(start_proxy(binary, envoy, agent.http, grpc, number)?);
        wait_for(address(number, ADMIN), "/ready", "LIVE").await?;
    }
    let loaded = agent.resident()?;
    let delays = intention_delays(&mut api).await?;
    let rate = update_rate(&mut api).await?;
    for mut proxy in proxies {
        proxy.kill().await?;
    }
    let (median, max) = (delays[CHANGES / 2], delays[CHANGES - 1]);
    Ok(format!("{median:.1?}, {max:.1?} | {} MiB, {} MiB | {rate:.0}/s", idle >> 20, loaded >> 20))
}

fn address(proxy: u8, port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 9, proxy], port))
}

/// Each proxy has a service of its own, and the first one's as its upstream. Its admin interface is its application.
fn sidecar(number: u8) -> Value {
    let ip = address(number, 0).ip();
    json!({"Kind": "connect-proxy", "Name": format!("proxy{number}"), "Address": ip, "Port": PUBLIC, "Proxy": {
        "DestinationServiceName": format!("s{number}"), "LocalServiceAddress": ip, "LocalServicePort": ADMIN,
        "Upstreams": [{"DestinationName": "s1", "LocalBindAddress": ip, "LocalBindPort": UPSTREAM}],
    }})
}

fn start_proxy(binary: &Path, envoy: &str, http: SocketAddr, grpc: u16, number: u8) -> Result<Child> {
    let mut command = Command::new(binary);
    command
        .args(["connect", "envoy", "-ignore-envoy-compatibility", "-envoy-binary", envoy])
        .args([format!("-http-addr={http}"), format!("-grpc-addr=127.0.0.1:{grpc}")])
        .args([format!("-proxy-id=proxy{number}"), format!("-admin-bind={}", address(number, ADMIN))])
        .args(["--", "--log-level", "error", "--concurrency", "1"]);
    Ok(command.stdout(Stdio::null()).kill_on_drop(true).spawn()?)
}

/// The times from sending an intention until a new connection is treated accordingly, sorted.
async fn intention_delays(api: &mut Connection) -> Result<Vec<Duration>> {
    let upstream = address(2, UPSTREAM);
    wait_for(upstream, "/ready", "LIVE").await?;
    let mut delays = Vec::new();
    for action in ["deny", "allow"].into_iter().cycle().take(CHANGES) {
        // Each change meets an idle agent.
        tokio::time::sleep(Duration::from_millis(300)).await;
        let start = Instant::now();
        put(
            api,
            "/v1/config",
            json!({"Kind": "service-intentions", "Name": "s1", "Sources": [{"Name": "s2", "Action": action}]}),
        )
        .await?;
        while get(upstream, "/ready").await.is_ok_and(|answer| answer.contains("LIVE")) != (action == "allow") {
            ensure!(start.elapsed() < WAIT_TIMEOUT, "the intention has no effect");
        }
        delays.push(start.elapsed());
    }
    delays.sort();
    Ok(delays)
}

/// Endpoint updates per second in all proxies together, while one client keeps changing an instance of their upstream.
async fn update_rate(api: &mut Connection) -> Result<f64> {
    let (before, start) = (applied_updates().await?, Instant::now());
    for port in (1024..u16::MAX).cycle().take_while(|_| start.elapsed() < CHURN) {
        let service = json!({"Service": "s1", "Port": port, "Connect": {"Native": true}});
        put(api, "/v1/catalog/register", json!({"Node": "other", "Address": "127.0.9.200", "Service": service}))
            .await?;
    }
    let elapsed = start.elapsed();
    Ok((applied_updates().await? - before) / elapsed.as_secs_f64())
}

async fn applied_updates() -> Result<f64> {
    let mut sum = 0.0;
    for number in 1..=PROXIES {
        let stats = get(address(number, ADMIN), "/stats?filter=cluster.s1.*consul.update_success").await?;
        let (_, count) =
            stats.lines().find_map(|line| line.split_once("update_success: ")).context("Envoy has no upstream")?;
        sum += count.parse::<f64>()?;
    }
    Ok(sum)
}

async fn put(api: &mut Connection, path: &str, body: Value) -> Result<()> {
    let (status, ..) = api.ask(&request("PUT", path, body.to_string().as_bytes())).await?;
    ensure!(status == 200, "{path}: {status} {}", api.body());
    Ok(())
}

/// The first part of the answer on a new connection. That is all of a short one.
async fn get(address: SocketAddr, path: &str) -> Result<String> {
    let (mut stream, mut answer) = (TcpStream::connect(address).await?, Vec::with_capacity(8192));
    stream.write_all(&request("GET", path, b"")).await?;
    tokio::time::timeout(WAIT_TIMEOUT, stream.read_buf(&mut answer)).await??;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

async fn wait_for(address: SocketAddr, path: &str, text: &str) -> Result<()> {
    let start = Instant::now();
    while start.elapsed() < WAIT_TIMEOUT {
        if get(address, path).await.is_ok_and(|answer| answer.contains(text)) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    bail!("{address}{path} does not answer with {text:?}")
}
