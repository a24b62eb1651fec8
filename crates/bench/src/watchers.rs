//! Many blocking queries on one key: their memory, and what a write to that key costs.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::json;
use tokio::task::JoinSet;

use crate::cluster::WAIT_TIMEOUT;
use crate::load::{Connection, request};
use crate::row::{Row, percentile};
use crate::subject::Subject;
use crate::usage;

const WATCHERS: usize = 5000;
/// Times are the median of this many writes.
const ROUNDS: usize = 5;
const KEY: &str = "/v1/kv/watched";

pub(crate) struct Measured {
    /// Until 99% of the watchers have the new value.
    pub delivery_ms: f64,
    pub rows: Vec<Row>,
}

pub(crate) async fn measure(binary: &Path) -> Result<Measured> {
    let dir = tempfile::tempdir()?;
    let subject = Subject::start_binary(binary, Some(dir.path()), json!({"disable_update_check": true})).await?;
    let (mut writer, began) = (Connection::open(subject.http).await?, Instant::now());
    while writer.ask(&request("PUT", KEY, b"first")).await?.0 != 200 {
        ensure!(began.elapsed() < WAIT_TIMEOUT, "the server does not accept writes: {}", writer.body());
    }
    let before = subject.resident()?;
    let mut watchers = Vec::new();
    for _ in 0..WATCHERS {
        watchers.push(Connection::open(subject.http).await?);
    }
    let (mut writes, mut deliveries, mut parked, mut woken_early) = (Vec::new(), Vec::new(), 0, 0);
    for round in 0..ROUNDS {
        let (_, index, _) = writer.ask(&request("GET", KEY, b"")).await?;
        let mut waiting = park(&mut watchers, index).await?;
        if round == 0 {
            parked = subject.resident()?;
            for at in 0..1000 {
                writer.ask(&request("PUT", &format!("/v1/kv/unrelated/{at}"), b"x")).await?;
            }
            woken_early = std::iter::from_fn(|| waiting.try_join_next()).count();
        }
        let written = Instant::now();
        writer.ask(&request("PUT", KEY, round.to_string().as_bytes())).await?;
        writes.push(written.elapsed());
        let mut delays = Vec::new();
        for answered in waiting.join_all().await {
            let (connection, at) = answered?;
            watchers.push(connection);
            delays.push(at - written);
        }
        deliveries.push(Duration::from_secs_f64(percentile(&mut delays, 99) / 1000.0));
    }
    let each = |bytes: u64| bytes.saturating_sub(before) as f64 / WATCHERS as f64 / 1000.0;
    let peak = usage::peak_resident_bytes(subject.pid())?;
    let delivery_ms = percentile(&mut deliveries, 50);
    let rows = vec![
        Row::at_most("a write to a key that 5,000 clients watch", "ms", percentile(&mut writes, 50), 10.0),
        Row::at_most("until those watchers have the new value, p99", "ms", delivery_ms, 80.0),
        Row::at_most("memory of each watcher, parked", "kB", each(parked), 6.0),
        Row::at_most("memory of each watcher, peak while they are woken", "kB", each(peak), 6.0),
        Row::plain("watchers woken by 1,000 unrelated writes", "", woken_early as f64),
    ];
    Ok(Measured { delivery_ms, rows })
}

/// Sends a blocking query on each connection. Each task returns its connection and the time of the response.
async fn park(watchers: &mut Vec<Connection>, index: u64) -> Result<JoinSet<Result<(Connection, Instant)>>> {
    let blocking = request("GET", &format!("{KEY}?index={index}&wait=300s"), b"");
    let mut waiting = JoinSet::new();
    for mut connection in watchers.drain(..) {
        connection.send(&blocking).await?;
        waiting.spawn(async move {
            let (status, new_index, _) = connection.receive().await?;
            ensure!(status == 200 && new_index > index, "a watcher got status {status} and index {new_index}");
            Ok((connection, Instant::now()))
        });
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok(waiting)
}
