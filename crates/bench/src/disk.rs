//! Baseline for the benchmarks: how many small appends per second the disk can store, each with a sync.

use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;

/// Appends of `size` bytes, each synced, per second.
pub(crate) fn sync_rate(dir: &Path, size: usize, span: Duration) -> Result<f64> {
    let times = sync_times(dir, size, span)?;
    Ok(times.len() as f64 / times.iter().sum::<Duration>().as_secs_f64())
}

/// How long each of these appends takes.
pub(crate) fn sync_times(dir: &Path, size: usize, span: Duration) -> Result<Vec<Duration>> {
    let path = dir.join("raw");
    let mut file = std::fs::OpenOptions::new().create(true).append(true).open(&path)?;
    let record = vec![0x5a; size];
    let (started, mut times) = (Instant::now(), Vec::new());
    while started.elapsed() < span {
        let began = Instant::now();
        file.write_all(&record)?;
        file.sync_data()?;
        times.push(began.elapsed());
    }
    std::fs::remove_file(path)?;
    Ok(times)
}
