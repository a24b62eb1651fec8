//! The CPU profile: call stacks, sampled by a timer signal.

use std::io;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use nix::time::ClockId;
use parking_lot::Mutex;
use pprof::{Frames, ProfilerGuardBuilder, Symbol};

use super::{Profile, Sample};

const SAMPLES_PER_SECOND: i32 = 100;
const SAMPLE_NS: u64 = 1_000_000_000 / SAMPLES_PER_SECOND as u64;
/// Unwinding from a signal that interrupts these libraries can deadlock, so they are not sampled.
const NOT_SAMPLED: [&str; 6] = ["libc.so", "libc-", "libgcc", "libpthread", "ld-linux", "vdso"];
/// The frame that gets the CPU time without samples.
const REMAINDER: &str = "[kernel and C library]";

/// A process has only one profiling timer.
static TIMER: Mutex<()> = Mutex::new(());

/// Samples all threads for `span`. Dropping the future stops the sampling.
pub async fn cpu(span: Duration) -> io::Result<Profile> {
    let (_waiting, cancelled) = mpsc::channel();
    tokio::task::spawn_blocking(move || sample(span, &cancelled)).await?
}

#[expect(clippy::disallowed_methods, reason = "runs on one blocking thread")]
fn sample(span: Duration, cancelled: &Receiver<()>) -> io::Result<Profile> {
    let _timer = TIMER.try_lock().ok_or_else(|| io::Error::other("cpu profiling already in use"))?;
    // The library needs a temporary file. If it fails to create one, it never tries again.
    drop(tempfile::NamedTempFile::new()?);
    let profiler = ProfilerGuardBuilder::default().frequency(SAMPLES_PER_SECOND).blocklist(&NOT_SAMPLED);
    let profiler = profiler.build().map_err(io::Error::other)?;
    let before = cpu_time_ns()?;
    let _ = cancelled.recv_timeout(span);
    let used = cpu_time_ns()? - before;
    let report = profiler.report().build_unresolved().map_err(io::Error::other)?;
    // Looking up names must not be interrupted by the sampling signal.
    drop(profiler);
    let samples = report
        .data
        .into_iter()
        .map(|(frames, count)| Sample { stack: stack(&frames.into()), value: count.unsigned_abs() as u64 * SAMPLE_NS });
    let mut samples: Vec<Sample> = samples.collect();
    let sampled = samples.iter().map(|sample| sample.value).sum();
    samples.push(Sample { stack: vec![REMAINDER.to_owned()], value: used.saturating_sub(sampled) });
    let comment = "CPU time by call stack. The outermost frame is the thread.";
    Ok(Profile { measure: ("cpu", "nanoseconds"), comment, duration: report.timing.duration, samples })
}

/// The names come from the binary's symbol table.
fn stack(frames: &Frames) -> Vec<String> {
    let functions = frames.frames.iter().flatten().map(Symbol::name);
    let is_profiler =
        |name: &String| ["backtrace::", "pprof::", "perf_signal_handler"].iter().any(|part| name.contains(part));
    functions.skip_while(is_profiler).chain([format!("[{}]", frames.thread_name_or_id())]).collect()
}

fn cpu_time_ns() -> io::Result<u64> {
    Ok(Duration::from(ClockId::CLOCK_PROCESS_CPUTIME_ID.now()?).as_nanos() as u64)
}
