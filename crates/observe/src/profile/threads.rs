//! The threads of this process: what they wait for, and when they ran.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use platform::profile::read_for_each_thread;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::{Profile, Sample};

/// A timeline has at most this many steps, so a longer one is coarser.
const STEPS_MAX: u32 = 1000;
const STEP_MIN: Duration = Duration::from_millis(20);

/// Only one timeline is recorded at a time.
static RECORDING: Semaphore = Semaphore::const_new(1);

/// Each thread, with the kernel function in which it waits.
pub fn threads() -> io::Result<Profile> {
    let samples = read_for_each_thread("wchan")?.into_iter().map(|thread| {
        let place = if matches!(thread.content.as_str(), "" | "0") { "[running]".to_owned() } else { thread.content };
        Sample { stack: vec![place, format!("[{}]", thread.name)], value: 1 }
    });
    Ok(Profile {
        measure: ("threadcreate", "count"),
        comment: "Threads, and where in the kernel they wait.",
        duration: Duration::ZERO,
        samples: samples.collect(),
    })
}

/// The threads and the number of async tasks, which together correspond to goroutines. Call it on the runtime.
pub fn tasks() -> io::Result<Profile> {
    let mut profile = threads()?;
    let alive = tokio::runtime::Handle::current().metrics().num_alive_tasks();
    profile.samples.push(Sample { stack: vec!["[async tasks]".to_owned()], value: alive as u64 });
    let comment = "The number of async tasks; threads, and where in the kernel they wait.";
    Ok(Profile { measure: ("goroutine", "count"), comment, ..profile })
}

/// Records how much of the time each thread ran, and how much it waited for a CPU. The result is JSON in the Trace
/// Event Format, which Perfetto reads.
pub async fn timeline(span: Duration) -> io::Result<String> {
    let _recording = RECORDING.try_acquire().map_err(|_| io::Error::other("tracing is already enabled"))?;
    let started = Instant::now();
    let (mut events, mut from, mut before) = (Vec::new(), Duration::ZERO, scheduled_ns().await?);
    while from < span {
        tokio::time::sleep((span / STEPS_MAX).max(STEP_MIN)).await;
        let (now, until) = (scheduled_ns().await?, started.elapsed());
        for (thread, totals) in &now {
            let earlier = before.get(thread).unwrap_or(totals);
            let percent = |at: usize| totals[at].saturating_sub(earlier[at]) * 100 / (until - from).as_nanos() as u64;
            let args = json!({ "running %": percent(0), "waiting for a CPU %": percent(1) });
            let (pid, time) = (std::process::id(), from.as_micros() as u64);
            events.push(json!({ "ph": "C", "pid": pid, "name": thread, "ts": time, "args": args }).to_string());
        }
        (from, before) = (until, now);
    }
    Ok(format!("{{\"traceEvents\":[\n{}\n]}}\n", events.join(",\n")))
}

/// For each thread, the total time that it has run and that it has waited for a CPU.
async fn scheduled_ns() -> io::Result<BTreeMap<String, [u64; 2]>> {
    let threads = tokio::task::spawn_blocking(|| read_for_each_thread("schedstat")).await??;
    let totals = threads.iter().filter_map(|thread| {
        let mut numbers = thread.content.split(' ').map_while(|number| number.parse().ok());
        Some((format!("{} {}", thread.name, thread.id), [numbers.next()?, numbers.next()?]))
    });
    let totals: BTreeMap<_, _> = totals.collect();
    if totals.is_empty() { Err(io::Error::other("this kernel keeps no scheduler statistics")) } else { Ok(totals) }
}
