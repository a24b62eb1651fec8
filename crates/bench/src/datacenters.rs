//! Benchmarks request forwarding and token replication between two single-server datacenters on one machine.

use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use crate::cluster::{Row, Servers, VALUE, WAIT_TIMEOUT, here, measure};
use crate::launcher::Process;
use crate::load::{Connection, request, request_as};
use crate::subject::binary;

const TOKENS: usize = 10_000;
const ROOT: &str = "9b4c5f0e-6d0a-4d3a-8f0e-2f6f1f2c7a11";

fn host(at: usize) -> String {
    format!("127.0.5.{}", at + 1)
}

/// Starts a datacenter's only server. The first datacenter is the primary.
fn start(servers: &Servers, at: usize) -> Result<Process> {
    let acl = match at {
        0 => format!("tokens {{ initial_management = {ROOT:?} agent = {ROOT:?} }}"),
        _ => format!("enable_token_replication = true tokens {{ replication = {ROOT:?} agent = {ROOT:?} }}"),
    };
    // Reading keys needs no token.
    let config = format!(
        "primary_datacenter = \"dc1\" performance {{ raft_multiplier = 1 }} limits {{ http_max_conns_per_client = 8000 }} \
         acl {{ enabled = true default_policy = \"allow\" {acl} }}"
    );
    let mut command = Command::new(binary()?);
    command
        .args(["agent", "-server", "-bootstrap", "-log-level=error", "-retry-join-wan=127.0.5.1", "-hcl", &config])
        .args([format!("-node=s{at}"), format!("-datacenter=dc{}", at + 1)])
        .args([format!("-bind={}", host(at)), format!("-client={}", host(at))])
        .arg(format!("-data-dir={}", servers.data_dir(at).display()));
    Process::launch(&mut command)
}

async fn until(what: &str, address: SocketAddr, asked: &[u8], is_so: fn(u16, &str) -> bool) -> Result<Duration> {
    let begin = Instant::now();
    while begin.elapsed() < 4 * WAIT_TIMEOUT {
        if let Ok(mut connection) = Connection::open(address).await
            && let Ok((status, ..)) = connection.ask(asked).await
            && is_so(status, &connection.body())
        {
            return Ok(begin.elapsed());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    bail!("{what}: not within {:?}", 4 * WAIT_TIMEOUT)
}

/// Creates tokens over several connections.
async fn create_tokens(address: SocketAddr) -> Result<()> {
    const CONNECTIONS: usize = 32;
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..CONNECTIONS {
        tasks.spawn(async move {
            let mut connection = Connection::open(address).await?;
            let body = br#"{"Policies": [{"Name": "global-management"}]}"#;
            for _ in 0..TOKENS.div_ceil(CONNECTIONS) {
                let (status, ..) = connection.ask(&request_as("PUT", "/v1/acl/token", ROOT, body)).await?;
                if status != 200 {
                    bail!("answered with {status}: {}", connection.body());
                }
            }
            Ok(())
        });
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(())
}

fn local(count: u64) -> Vec<u8> {
    request("GET", &format!("/v1/kv/bench/{}", count % 1000), b"")
}

fn remote(count: u64) -> Vec<u8> {
    request("GET", &format!("/v1/kv/bench/{}?dc=dc1", count % 1000), b"")
}

/// Runs the benchmarks.
pub(crate) async fn run() -> Result<Vec<Row>> {
    let addresses: Vec<SocketAddr> = (1..=2).map(|at| SocketAddr::from(([127, 0, 5, at], 8500))).collect();
    let (first, second) = (addresses[0], addresses[1]);
    let mut servers = Servers { children: Vec::new(), addresses, dir: here()? };
    let primary = start(&servers, 0)?;
    servers.children.push(primary);
    let write = request("PUT", "/v1/kv/bench/0", &[b'x'; VALUE]);
    until("the first datacenter works", first, &write, |status, _| status == 200).await?;
    let policies = request_as("GET", "/v1/acl/policies", ROOT, b"");
    until("the first token works", first, &policies, |status, _| status == 200).await?;
    let mut connection = Connection::open(first).await?;
    for at in 0..1000 {
        connection.ask(&request("PUT", &format!("/v1/kv/bench/{at}"), &[b'x'; VALUE])).await?;
    }
    create_tokens(first).await?;

    let second_server = start(&servers, 1)?;
    servers.children.push(second_server);
    let read = request("GET", "/v1/kv/bench/0?dc=dc1", b"");
    until("the second datacenter knows the first", second, &read, |status, _| status == 200).await?;
    let status = request_as("GET", "/v1/acl/replication", ROOT, b"");
    let copied = until("the tokens are copied", second, &status, |_, body| body.contains("\"InSync\":true")).await?;
    let mut rows = vec![(
        format!("2 datacenters: {TOKENS} tokens are copied and compared"),
        format!("{:.1} s", copied.as_secs_f64()),
        String::new(),
    )];
    for crowd in [1, 64] {
        let here = measure(first, crowd, local).await?;
        let there = measure(second, crowd, remote).await?;
        rows.push((
            format!("2 datacenters: GET from the other one, {crowd} connections"),
            there.to_string(),
            format!("asked directly {here}"),
        ));
    }
    Ok(rows)
}
