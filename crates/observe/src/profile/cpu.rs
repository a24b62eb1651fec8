//! The CPU profile: call stacks, sampled by a timer signal.

use std::io;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use parking_lot::Mutex;

use super::{Profile, Sample};

const SAMPLES_PER_SECOND: i32 = 100;
const SAMPLE_NS: u64 = 1_000_000_000 / SAMPLES_PER_SECOND as u64;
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
    let stacks = platform::profile::sample_stacks(SAMPLES_PER_SECOND, || _ = cancelled.recv_timeout(span))?;
    let samples = stacks.counts.into_iter().map(|(stack, count)| Sample { stack, value: count * SAMPLE_NS });
    let mut samples: Vec<Sample> = samples.collect();
    let (used, sampled) = (stacks.cpu_time.as_nanos() as u64, samples.iter().map(|sample| sample.value).sum());
    samples.push(Sample { stack: vec![REMAINDER.to_owned()], value: used.saturating_sub(sampled) });
    let comment = "CPU time by call stack. The outermost frame is the thread.";
    Ok(Profile { measure: ("cpu", "nanoseconds"), comment, duration: stacks.duration, samples })
}
