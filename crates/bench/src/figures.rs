//! The benchmarks, with their baselines and targets.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::load::{Connection, rate, request, request_as};
use crate::row::{HEADING, Row, millis, percentile};
use crate::subject::{Bare, Subject, binary};
use crate::{cluster, datacenters, disk, dns, fleet, many_keys, many_watchers, pool, recovery, watchers};

/// How long each rate is measured.
const SPAN: Duration = Duration::from_secs(3);
/// The connections of a busy client population.
const MANY: usize = 64;
/// The speed of a shared machine drifts, so close comparisons alternate between the agent and the baseline.
const TURNS: u32 = 5;
const TURN: Duration = Duration::from_secs(1);
/// Instances of the service that is looked up.
const INSTANCES: usize = 100;

/// Runs the benchmarks whose names contain one of `words`, or all if there are none.
pub(crate) async fn run(words: &[String]) -> Result<()> {
    let wanted = |name: &str| words.is_empty() || words.iter().any(|word| name.contains(word.as_str()));
    let mut rows = Vec::new();
    if wanted("ready") || wanted("memory") {
        rows.extend(at_rest().await?);
    }
    if wanted("kv-get") {
        rows.extend(kv_get().await?);
    }
    if wanted("kv-get-acl") {
        rows.push(kv_get_with_acls().await?);
    }
    if wanted("health") {
        rows.push(health().await?);
    }
    if wanted("kv-put") {
        rows.extend(kv_put().await?);
        rows.push(kv_put_latency().await?);
    }
    if wanted("register") {
        rows.push(register().await?);
    }
    if wanted("dns") {
        rows.push(dns_a().await?);
    }
    if wanted("watch") {
        rows.extend(watchers::measure(&binary()?).await?.rows);
    }
    if wanted("million-keys") {
        rows.extend(many_keys::run().await?);
    }
    if wanted("gossip") {
        rows.extend(tokio::task::block_in_place(gossip)?);
    }
    // Last, because it leaves gigabytes of freed memory in this process.
    if wanted("million-parked") {
        rows.extend(many_watchers::run().await?);
    }
    // These take several processes and half a minute or more, so they only run if named.
    let is_named = |name: &str| words.iter().any(|word| word == name);
    let mut several = Vec::new();
    if is_named("cluster") {
        several.extend(cluster::run().await?);
    }
    if is_named("datacenters") {
        several.extend(datacenters::run().await?);
    }
    if is_named("fleet") {
        several.extend(fleet::run().await?);
    }
    if is_named("recovery") {
        several.extend(recovery::run().await?);
    }
    if !several.is_empty() {
        println!("| figure | ours | beside |\n|---|---|---|");
    }
    for (name, ours, beside) in several {
        println!("| {name} | {ours} | {beside} |");
    }
    if rows.is_empty() {
        return Ok(());
    }
    println!("{HEADING}");
    rows.iter().for_each(|row| println!("{row}"));
    Ok(())
}

fn ratio_row(name: &'static str, ours: f64, limit: f64, goal: &'static str) -> Row {
    Row::ratio(name, "/s", ours, limit, goal)
}

fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / 1_048_576.0
}

/// Saves the agent's response body to a file for the baseline server.
async fn body_of(address: SocketAddr, target: &str) -> Result<(tempfile::NamedTempFile, usize)> {
    let mut connection = Connection::open(address).await?;
    let (_, _, length) = connection.ask(&request("GET", target, b"")).await?;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), vec![b'x'; length])?;
    Ok((file, length))
}

async fn against_bare(name: &'static str, subject: &Subject, target: &'static str, goal: &'static str) -> Result<Row> {
    let (body, _) = body_of(subject.http, target).await?;
    let bare = Bare::http(body.path())?;
    let limit = rate(bare.address, MANY, SPAN, move |_, _| request("GET", target, b"")).await?;
    let ours = rate(subject.http, MANY, SPAN, move |_, _| request("GET", target, b"")).await?;
    Ok(ratio_row(name, ours, limit, goal))
}

async fn kv_get() -> Result<Vec<Row>> {
    const KEY: &str = "/v1/kv/bench/key";
    let dir = tempfile::tempdir()?;
    let subject = Subject::start(Some(dir.path())).await?;
    let mut connection = Connection::open(subject.http).await?;
    let get = |_, _| request("GET", KEY, b"");
    connection.ask(&request("PUT", KEY, &[b'v'; 256])).await?;
    connection.ask(&get(0, 0)).await?;
    let response = dir.path().join("response");
    std::fs::write(&response, connection.response())?;
    let epoll = Bare::epoll(&response)?;
    let (mut ours, mut limit) = (0.0, 0.0);
    for _ in 0..TURNS {
        limit += rate(epoll.address, MANY, TURN, get).await? / f64::from(TURNS);
        ours += rate(subject.http, MANY, TURN, get).await? / f64::from(TURNS);
    }
    Ok(vec![
        ratio_row("KV GET, 64 connections, against a bare epoll loop", ours, limit, "≥ 0.75"),
        against_bare("KV GET, 64 connections, against bare hyper", &subject, KEY, "≥ 0.70").await?,
    ])
}

/// Compares reads with a token for `bench/` against an agent without ACLs.
async fn kv_get_with_acls() -> Result<Row> {
    const MANAGER: &str = "5c3c0a3a-6a3b-4f5e-9d0e-2f1e8a7b6c5d";
    const READER: &str = "0e9f1b7c-28d4-4c53-8f0a-91b3de5a7f42";
    let key = "/v1/kv/bench/key";
    let settings = serde_json::json!({"acl": {
        "enabled": true, "default_policy": "deny", "tokens": {"initial_management": MANAGER},
    }});
    let (dir, other) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let subject = Subject::start_with(Some(dir.path()), settings).await?;
    let mut manager = Connection::open(subject.http).await?;
    let rules = br#"{"Name": "bench", "Rules": "key_prefix \"bench/\" { policy = \"read\" }"}"#;
    let token = format!(r#"{{"SecretID": "{READER}", "Policies": [{{"Name": "bench"}}]}}"#);
    for (target, body) in [(key, &[b'v'; 256][..]), ("/v1/acl/policy", &rules[..]), ("/v1/acl/token", token.as_bytes())]
    {
        let (status, ..) = manager.ask(&request_as("PUT", target, MANAGER, body)).await?;
        anyhow::ensure!(status == 200, "{target} was answered with {status}: {}", manager.body());
    }
    let open = Subject::start(Some(other.path())).await?;
    Connection::open(open.http).await?.ask(&request("PUT", key, &[b'v'; 256])).await?;
    // The machine is shared, so use the faster of two runs as the baseline.
    let before = rate(open.http, MANY, SPAN, move |_, _| request("GET", key, b"")).await?;
    let ours = rate(subject.http, MANY, SPAN, move |_, _| request_as("GET", key, READER, b"")).await?;
    let after = rate(open.http, MANY, SPAN, move |_, _| request("GET", key, b"")).await?;
    Ok(ratio_row("KV GET, 64 connections, with a token, against no ACLs", ours, before.max(after), "≥ 0.85"))
}

async fn register_web(connection: &mut Connection, count: usize) -> Result<()> {
    for at in 0..count {
        let body = serde_json::json!({
            "Node": format!("node-{at}"), "Address": format!("10.0.{}.{}", at / 250, at % 250 + 1),
            "Service": {"ID": "web", "Service": "web", "Port": 8080, "Tags": ["v1"]},
            "Check": {"CheckID": "web", "Name": "web", "ServiceID": "web", "Status": "passing", "Output": "ok"},
        });
        connection.ask(&request("PUT", "/v1/catalog/register", body.to_string().as_bytes())).await?;
    }
    Ok(())
}

async fn health() -> Result<Row> {
    let dir = tempfile::tempdir()?;
    let subject = Subject::start(Some(dir.path())).await?;
    register_web(&mut Connection::open(subject.http).await?, INSTANCES).await?;
    let name = "health/service?passing, 100 instances, against bare hyper";
    against_bare(name, &subject, "/v1/health/service/web?passing", "≥ 0.60").await
}

async fn kv_put() -> Result<Vec<Row>> {
    let dir = tempfile::tempdir()?;
    let subject = Subject::start(Some(dir.path())).await?;
    let put = |connection: usize, count: u64| {
        request("PUT", &format!("/v1/kv/bench/{connection}/{}", count % 100), &[b'v'; 256])
    };
    let raw = disk::sync_rate(dir.path(), 256, SPAN)?;
    let one = rate(subject.http, 1, SPAN, put).await?;
    let many = rate(subject.http, MANY, SPAN, put).await?;
    let again = disk::sync_rate(dir.path(), 256, SPAN)?;
    // The disk is shared, so use the faster of two runs as the baseline.
    let raw = raw.max(again);
    Ok(vec![
        ratio_row("KV PUT 256 B durable, 1 connection, against raw append+sync", one, raw, "≥ 0.60"),
        ratio_row("KV PUT 256 B durable, 64 connections, against raw append+sync", many, raw, "≥ 4"),
    ])
}

async fn kv_put_latency() -> Result<Row> {
    let dir = tempfile::tempdir()?;
    let subject = Subject::start(Some(dir.path())).await?;
    let mut connection = Connection::open(subject.http).await?;
    // On a worker thread: waking the main thread for each response would add to the latency.
    let turns = tokio::spawn(async move {
        let (mut ours, mut raw) = (Vec::new(), Vec::new());
        for _ in 0..TURNS {
            raw.extend(disk::sync_times(dir.path(), 256, TURN)?);
            let started = Instant::now();
            while started.elapsed() < TURN {
                let (put, asked) =
                    (request("PUT", &format!("/v1/kv/bench/{}", ours.len()), &[b'v'; 256]), Instant::now());
                anyhow::ensure!(connection.ask(&put).await?.0 == 200, "a write failed: {}", connection.body());
                ours.push(asked.elapsed());
            }
        }
        Ok((percentile(&mut ours, 99), percentile(&mut raw, 99)))
    });
    let (ours, raw) = turns.await??;
    Ok(Row::ratio("KV PUT, 1 connection, p99, against raw append+sync", "ms", ours, raw, "≤ 1"))
}

async fn register() -> Result<Row> {
    let dir = tempfile::tempdir()?;
    let subject = Subject::start(Some(dir.path())).await?;
    let raw = disk::sync_rate(dir.path(), 256, SPAN)?;
    let ours = rate(subject.http, MANY, SPAN, |connection, count| {
        // 5,000 instances, registered again and again with another port, so that each is a write.
        let instance = (connection as u64 * 79 + count) % 5000;
        let body = format!(
            r#"{{"Node":"n{instance}","Address":"10.1.0.1","Service":{{"ID":"s","Service":"svc-{}","Port":{}}}}}"#,
            instance % 50,
            count % 60_000 + 1
        );
        request("PUT", "/v1/catalog/register", body.as_bytes())
    })
    .await?;
    let raw = raw.max(disk::sync_rate(dir.path(), 256, SPAN)?);
    Ok(ratio_row("catalog/register, 64 connections, 5,000 instances, against raw append+sync", ours, raw, "≥ 3"))
}

async fn dns_a() -> Result<Row> {
    let dir = tempfile::tempdir()?;
    let subject = Subject::start(Some(dir.path())).await?;
    register_web(&mut Connection::open(subject.http).await?, 5).await?;
    let bare = Bare::udp()?;
    let name = "web.service.consul.";
    let limit = tokio::task::block_in_place(|| dns::rate(bare.address, name, SPAN))?;
    let ours = tokio::task::block_in_place(|| dns::rate(subject.dns, name, SPAN))?;
    Ok(ratio_row("DNS A, 5 instances, against a bare UDP server", ours, limit, "≥ 0.60"))
}

/// A member of a pool of [`pool::MEMBERS`].
fn gossip() -> Result<Vec<Row>> {
    // Measure memory first, or it would reuse memory that other benchmarks freed.
    let memory = pool::memory()?;
    let mut rows = vec![Row::plain("gossip: memory of a known member, of 1,000", "B", memory)];
    for (encrypted, handled, busy, sent) in [
        (
            false,
            "gossip: pings opened and handled by one core, plain",
            "gossip: time of one core that an idle member of 1,000 takes, plain",
            "gossip: what an idle member of 1,000 sends, plain",
        ),
        (
            true,
            "gossip: pings opened and handled by one core, encrypted",
            "gossip: time of one core that an idle member of 1,000 takes, encrypted",
            "gossip: what an idle member of 1,000 sends, encrypted",
        ),
    ] {
        rows.push(Row::plain(handled, "/s", pool::packets(encrypted, SPAN)?));
        let idle = pool::idle(encrypted)?;
        rows.push(Row::plain(busy, "µs/s", idle.busy.as_secs_f64() * 1e6));
        rows.push(Row::plain(sent, "B/s", idle.bytes));
    }
    Ok(rows)
}

/// The time that the allocator needs to release unused memory.
const SETTLE: Duration = Duration::from_secs(5);

async fn at_rest() -> Result<Vec<Row>> {
    let dir = tempfile::tempdir()?;
    let subject = Subject::start(Some(dir.path())).await?;
    let ready = subject.ready_in;
    tokio::time::sleep(SETTLE).await;
    let idle = subject.resident()?;
    let mut tasks = Vec::new();
    for writer in 0..MANY {
        let mut connection = Connection::open(subject.http).await?;
        tasks.push(tokio::spawn(async move {
            for at in (writer..100_000).step_by(MANY) {
                let target = format!("/v1/kv/bench/keys/{at:06}");
                connection.ask(&request("PUT", &target, &[b'v'; 256])).await?;
            }
            Ok::<_, anyhow::Error>(())
        }));
    }
    for task in tasks {
        task.await??;
    }
    tokio::time::sleep(SETTLE).await;
    let full = subject.resident()?;
    subject.kill()?;
    let again = Subject::start(Some(dir.path())).await?;
    let mut connection = Connection::open(again.http).await?;
    let (status, ..) = connection.ask(&request("GET", "/v1/kv/bench/keys/099999", b"")).await?;
    anyhow::ensure!(status == 200, "the last key is gone");
    tokio::time::sleep(SETTLE).await;
    Ok(vec![
        Row::plain("size of the binary", "MB", binary()?.metadata()?.len() as f64 / 1e6),
        Row::at_most("ready after start", "ms", millis(ready), 100.0),
        Row::plain("idle resident memory", "MiB", mebibytes(idle)),
        Row::at_most("resident memory with 100,000 keys of 256 B", "MiB", mebibytes(full), 80.0),
        Row::at_most("restart with those keys", "ms", millis(again.ready_in), 500.0),
        Row::at_most("resident memory after that restart", "MiB", mebibytes(again.resident()?), 80.0),
    ])
}
