//! A million blocking queries, each on its own key and its own HTTP connection.
//!
//! Few machines allow that many sockets. So the agent runs in this process, and the connections are pipes in memory.
//! The memory figure includes the pipes, which stand in for the runtime's record of a socket.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;

use crate::load::{Connection, request};
use crate::row::{Row, percentile};
use crate::{embedded, usage};

const WATCHERS: usize = 1_000_000;
const WOKEN: usize = 1000;
const PARK_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) async fn run() -> Result<Vec<Row>> {
    let api = Arc::new(embedded::start(None)?);
    let registry = api.cluster.server().context("the agent is a server")?.registry();
    let (_running, stop) = watch::channel(false);
    let mut writer = Connection::over(embedded::connect(&api, &stop));
    writer.ask(&request("PUT", "/v1/kv/first", b"")).await?;
    let (_, index, _) = writer.ask(&request("GET", "/v1/kv/first", b"")).await?;

    let (before, parked_before, began) =
        (usage::resident_bytes(std::process::id())?, registry.parked(), Instant::now());
    let mut watchers = Vec::with_capacity(WATCHERS);
    for at in 0..WATCHERS {
        let mut pipe = embedded::connect(&api, &stop);
        pipe.write_all(&request("GET", &format!("/v1/kv/watched/{at}?index={index}&wait=600s"), b"")).await?;
        watchers.push(pipe);
    }
    while registry.parked() < parked_before + WATCHERS {
        ensure!(began.elapsed() < PARK_TIMEOUT, "only {} queries are parked", registry.parked());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let each = usage::resident_bytes(std::process::id())?.saturating_sub(before) as f64 / WATCHERS as f64 / 1000.0;

    let mut delays = Vec::new();
    for (at, pipe) in watchers.iter_mut().enumerate().step_by(WATCHERS / WOKEN) {
        let written = Instant::now();
        writer.ask(&request("PUT", &format!("/v1/kv/watched/{at}"), b"new")).await?;
        ensure!(Connection::over(pipe).receive().await?.0 == 200, "watcher {at} did not get the new key");
        delays.push(written.elapsed());
    }
    ensure!(registry.parked() == parked_before + WATCHERS - WOKEN, "other watchers were woken, too");
    Ok(vec![
        Row::at_most("memory of each of 1,000,000 parked watchers", "kB", each, 3.0),
        Row::at_most("a write wakes one of them, p99", "ms", percentile(&mut delays, 99), 5.0),
    ])
}
