//! What the optional features cost: history, the audit log, expiring keys and backups.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::load::{Connection, rate, request};
use crate::row::{HEADING, Row, percentile};
use crate::subject::{Subject, binary};
use crate::usage;

const CONNECTIONS: usize = 64;
/// The speed of a shared machine drifts, so the servers take turns, and the median counts.
const TURNS: usize = 9;
const TURN: Duration = Duration::from_secs(1);
const EXPIRING_KEYS: usize = 100_000;
const BATCH: usize = 100;
const BACKUP_VALUES: usize = 4096;
const BACKUP_VALUE_BYTES: usize = 256 << 10;
const PATIENCE: Duration = Duration::from_secs(900);

/// `earlier` may name a build without these features.
pub(crate) async fn run(earlier: Option<&str>) -> Result<()> {
    println!("{HEADING}");
    rates(earlier).await?.iter().for_each(|row| println!("{row}"));
    expiry().await?.iter().for_each(|row| println!("{row}"));
    backup().await?.iter().for_each(|row| println!("{row}"));
    Ok(())
}

/// Keep the pair whole, so that the agent ends before its directory is removed.
async fn server(binary: &Path, settings: impl FnOnce(&Path) -> Value) -> Result<(Subject, TempDir)> {
    let dir = tempfile::tempdir()?;
    let subject = Subject::start_binary(binary, Some(&dir.path().join("data")), settings(dir.path())).await?;
    put(&mut Connection::open(subject.http).await?, "/v1/kv/bench/key", &[b'v'; 256]).await?;
    Ok((subject, dir))
}

async fn put(connection: &mut Connection, target: &str, body: &[u8]) -> Result<()> {
    let (status, ..) = connection.ask(&request("PUT", target, body)).await?;
    ensure!(status == 200, "{target}: {}", connection.body());
    Ok(())
}

async fn get(connection: &mut Connection, target: &str) -> Result<Value> {
    connection.ask(&request("GET", target, b"")).await?;
    Ok(serde_json::from_str(&connection.body()).unwrap_or_default())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Each write changes one of 6,400 keys.
fn write(connection: usize, count: u64) -> Vec<u8> {
    request("PUT", &format!("/v1/kv/bench/{connection}/{}", count % 100), format!("{count:0256}").as_bytes())
}

fn read(_: usize, _: u64) -> Vec<u8> {
    request("GET", "/v1/kv/bench/key", b"")
}

async fn rates(earlier: Option<&str>) -> Result<Vec<Row>> {
    let (ours, none) = (binary()?, |_: &Path| json!({}));
    let audit = |guarantee: &'static str| {
        move |dir: &Path| {
            let sink = json!({"path": dir.join("audit.json"), "delivery_guarantee": guarantee, "rotate_bytes": 1 << 28, "rotate_max_files": 1});
            json!({"audit": {"enabled": true, "sink": {"main": sink}}})
        }
    };
    let (plain, history) = (server(&ours, none).await?, server(&ours, none).await?);
    put(&mut Connection::open(history.0.http).await?, "/v1/kv-retention/bench/", b"").await?;
    let (lossy, enforced) = (server(&ours, audit("best-effort")).await?, server(&ours, audit("enforced")).await?);
    let mut pairs = vec![
        ("with history", &history, &plain, "≥ 0.8"),
        ("with the audit log", &lossy, &plain, "≥ 0.85"),
        ("with the enforced audit log", &enforced, &plain, "≥ 0.85"),
    ];
    let old = match earlier {
        Some(path) => Some(server(Path::new(path), none).await?),
        None => None,
    };
    pairs.extend(old.iter().map(|old| ("with all options off, against the earlier build", &plain, old, "1")));

    let mut rows = Vec::new();
    for (name, (subject, _), (baseline, _), goal) in pairs {
        for (kind, next) in [("writes", write as fn(usize, u64) -> Vec<u8>), ("reads", read)] {
            let (mut with, mut without) = (Vec::new(), Vec::new());
            for _ in 0..TURNS {
                without.push(rate(baseline.http, CONNECTIONS, TURN, next).await?);
                with.push(rate(subject.http, CONNECTIONS, TURN, next).await?);
            }
            rows.push(Row::ratio(format!("{kind} {name}"), "/s", median(with), median(without), goal));
        }
    }
    Ok(rows)
}

/// One client writes all the time. Its latency while the keys expire is compared with that just before.
async fn expiry() -> Result<Vec<Row>> {
    let (subject, _dir) = &server(&binary()?, |_| json!({})).await?;
    let mut connection = Connection::open(subject.http).await?;
    let (mut during, mut before, mut spans) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..3 {
        let due = Instant::now() + Duration::from_secs(15);
        for batch in 0..EXPIRING_KEYS / BATCH {
            let ttl = format!("{}ms", due.saturating_duration_since(Instant::now()).as_millis());
            let set = |key| json!({"KV": {"Verb": "set", "Key": format!("expiring/{batch}/{key}"), "Value": "dg==", "TTL": ttl}});
            put(&mut connection, "/v1/txn", &serde_json::to_vec(&(0..BATCH).map(set).collect::<Vec<_>>())?).await?;
        }
        tokio::time::sleep_until((due - Duration::from_secs(4)).into()).await;
        let mut times = [Vec::new(), Vec::new()];
        for count in 0.. {
            let sent = Instant::now();
            put(&mut connection, "/v1/kv/bench/key", count.to_string().as_bytes()).await?;
            times[usize::from(sent >= due)].push(sent.elapsed());
            if count % 50 == 0 && get(&mut connection, "/v1/kv/expiring/?keys&limit=1").await?.is_null() {
                break;
            }
            ensure!(sent < due + PATIENCE, "the keys do not expire");
        }
        spans.push(due.elapsed().as_secs_f64());
        before.push(percentile(&mut times[0], 99));
        during.push(percentile(&mut times[1], 99));
    }
    Ok(vec![
        Row::ratio("write p99 while 100,000 keys expire at once", "ms", median(during), median(before), "≤ 2"),
        Row::plain("until all of them are gone", "s", median(spans)),
    ])
}

/// The growth of a process's memory, in MB, until `is_done`.
async fn growth(pid: u32, mut is_done: impl AsyncFnMut() -> Result<bool>) -> Result<f64> {
    // This resets the peak.
    fs::write(format!("/proc/{pid}/clear_refs"), "5")?;
    let (start, began) = (usage::resident_bytes(pid)?, Instant::now());
    while began.elapsed() < PATIENCE {
        if is_done().await? {
            return Ok(usage::peak_resident_bytes(pid)?.saturating_sub(start) as f64 / 1e6);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    bail!("the backup does not end")
}

async fn backup() -> Result<Vec<Row>> {
    // A file in place of the directory holds the backups back until the state is complete.
    let store = tempfile::tempdir()?;
    let path = store.path().join("backups");
    fs::write(&path, "")?;
    let backups = json!({"snapshot": {"interval": "20s"}, "local_storage": {"path": path}});
    let (subject, _dir) = &server(&binary()?, |_| json!({"backups": backups})).await?;
    let (mut connection, mut value) = (Connection::open(subject.http).await?, vec![0; BACKUP_VALUE_BYTES]);
    for key in 0..BACKUP_VALUES {
        rand::fill(&mut value[..]);
        put(&mut connection, &format!("/v1/kv/random/{key}"), &value).await?;
    }
    // The server's own snapshot ends meanwhile.
    tokio::time::sleep(Duration::from_secs(30)).await;

    let mut command = Command::new(binary()?);
    command.args(["snapshot", "agent", "-interval=0", &format!("-http-addr={}", subject.http)]);
    let mut agent = command.arg("-local-path").arg(store.path()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let mut of_agent = 0;
    let of_server = growth(subject.pid(), async || {
        of_agent = usage::peak_resident_bytes(agent.id()).unwrap_or(of_agent);
        Ok(agent.try_wait()?.is_some())
    });
    let both = of_server.await? + of_agent as f64 / 1e6;
    ensure!(agent.wait()?.success(), "snapshot agent has failed");

    fs::remove_file(&path)?;
    // The server may have closed the first connection, which was idle meanwhile.
    let (mut connection, mut bytes) = (Connection::open(subject.http).await?, 0.0);
    let of_leader = growth(subject.pid(), async || {
        bytes = get(&mut connection, "/v1/operator/backups").await?[0]["Last"]["Bytes"].as_f64().unwrap_or_default();
        Ok(bytes > 0.0)
    });
    Ok(vec![
        Row::at_most("extra memory for a backup by the leader", "MB", of_leader.await?, 100.0),
        Row::at_most("the same by `snapshot agent`, with its own memory", "MB", both, 100.0),
        Row::plain("size of that backup", "MB", bytes / 1e6),
    ])
}
