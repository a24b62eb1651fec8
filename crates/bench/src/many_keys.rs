//! A store with a million keys: the cost of a write relative to a small store, and the time to restart.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::task::JoinSet;

use crate::load::{Connection, request};
use crate::row::{Row, millis};
use crate::subject::Subject;
use crate::usage;

const FEW: u64 = 10_000;
const MANY: u64 = 1_000_000;
const CONNECTIONS: usize = 64;
/// A busy server takes a snapshot every 262,144 writes, so this includes two.
const WRITES: u64 = 1 << 19;
/// The two stores take turns, because the speed of a shared machine drifts.
const WRITES_PER_TURN: u64 = 1 << 15;
/// A prime. Consecutive writes are this many keys apart, so that the processor's caches do not help.
const STRIDE: u64 = 618_041;
/// The time for a snapshot in progress to finish.
const SETTLE: Duration = Duration::from_secs(3);

pub(crate) async fn run() -> Result<Vec<Row>> {
    let (small_dir, large_dir) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let (small, large) = (Subject::start(Some(small_dir.path())).await?, Subject::start(Some(large_dir.path())).await?);
    write(&small, FEW, 0..FEW).await?;
    write(&large, MANY, 0..MANY).await?;
    let cpu_times = async || {
        tokio::time::sleep(SETTLE).await;
        anyhow::Ok((usage::cpu_time(small.pid())?, usage::cpu_time(large.pid())?))
    };
    let before = cpu_times().await?;
    for first in (MANY..MANY + WRITES).step_by(WRITES_PER_TURN as usize) {
        write(&small, FEW, first..first + WRITES_PER_TURN).await?;
        write(&large, MANY, first..first + WRITES_PER_TURN).await?;
    }
    let after = cpu_times().await?;
    let (with_few, with_many) = (after.0 - before.0, after.1 - before.1);
    large.kill()?;
    let again = Subject::start(Some(large_dir.path())).await?;
    let (status, ..) = Connection::open(again.http).await?.ask(&request("GET", &target(MANY - 1), b"")).await?;
    ensure!(status == 200, "the last key is gone");
    // The server takes a snapshot right after replaying a long log.
    tokio::time::sleep(2 * SETTLE).await;
    let with_log = millis(again.ready_in);
    again.kill()?;
    let from_snapshot = millis(Subject::start(Some(large_dir.path())).await?.ready_in);
    let each = |total| millis(total) * 1000.0 / WRITES as f64;
    Ok(vec![
        Row::ratio("CPU per PUT with 1,000,000 keys, against 10,000", "µs", each(with_many), each(with_few), "≤ 1.2"),
        Row::at_most("restart with 1,000,000 keys of 256 B, from a snapshot", "ms", from_snapshot, 800.0),
        Row::at_most("the same with a long log, right after full load", "ms", with_log, 800.0),
    ])
}

fn target(key: u64) -> String {
    format!("/v1/kv/bench/keys/{key:07}")
}

/// Writes a new value for each number.
async fn write(subject: &Subject, keys: u64, numbers: Range<u64>) -> Result<()> {
    let mut writers = JoinSet::new();
    for writer in 0..CONNECTIONS {
        let (mut connection, numbers) = (Connection::open(subject.http).await?, numbers.clone());
        writers.spawn(async move {
            let mut value = [b'v'; 256];
            for number in numbers.skip(writer).step_by(CONNECTIONS) {
                value[..8].copy_from_slice(&number.to_be_bytes());
                let (status, ..) = connection.ask(&request("PUT", &target(number * STRIDE % keys), &value)).await?;
                ensure!(status == 200, "a write got status {status}");
            }
            Ok(())
        });
    }
    writers.join_all().await.into_iter().collect()
}
