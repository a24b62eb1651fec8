//! What the largest and worst request bodies cost in memory and CPU time.

mod samples;
#[cfg(test)]
mod tests;

use std::net::TcpListener;
use std::time::Duration;

use anyhow::Result;
use api::http::decode::BODY_MAX;

use self::samples::{MANAGER, Sample};
use crate::load::Connection;
use crate::row::{HEADING, Row, millis};
use crate::subject::Subject;
use crate::usage;

/// A body may cost this many times its size in memory.
const MEMORY_FACTOR: usize = 20;
const CPU_TIME_MAX: Duration = Duration::from_secs(1);
/// The bytes for each item. Dense bodies are refused early, so the worst ones lie in between.
const STRIDES: [usize; 5] = [0, 16, 64, 256, 1024];

/// Measures the samples whose routes contain one of `words`, or all if there are none.
pub(crate) async fn run(words: &[String]) -> Result<()> {
    let (mut memory, mut time) = (0.0_f64, Duration::ZERO);
    println!("| request | item | stride | status | memory | CPU time |\n|---|---|---|---|---|---|");
    let general = samples::general("/v1/catalog/register").into_iter().chain(samples::general("/v1/config"));
    for sample in general.chain(samples::of_fields()) {
        if !words.is_empty() && !words.iter().any(|word| sample.route.contains(word.as_str())) {
            continue;
        }
        for stride in STRIDES {
            let (status, bytes, took) = measure(&sample, stride).await?;
            let factor = bytes as f64 / BODY_MAX as f64;
            println!("| {} | `{:.30}` | {stride} | {status} | {factor:.1}× | {took:.0?} |", sample.name(), sample.item);
            (memory, time) = (memory.max(factor), time.max(took));
        }
    }
    println!("\n{HEADING}");
    println!("{}", Row::at_most("memory for the worst body, by its size", "×", memory, MEMORY_FACTOR as f64));
    println!("{}", Row::at_most("CPU time for the worst body", "ms", millis(time), millis(CPU_TIME_MAX)));
    Ok(())
}

/// Uses a new agent, because the kernel knows only the peak of a process's whole life.
async fn measure(sample: &Sample, stride: usize) -> Result<(u16, u64, Duration)> {
    let acl = serde_json::json!({"acl": {"enabled": true, "tokens": {"initial_management": MANAGER}}});
    let subject = Subject::start_with(None, acl).await?;
    let mut connection = Connection::open(subject.http).await?;
    let sts = TcpListener::bind("127.0.0.1:0")?;
    for (route, body) in samples::setup(sts.local_addr()?) {
        connection.ask(&samples::request(route, body.as_bytes())).await?;
    }
    // The first request loads the code.
    connection.ask(&sample.request(0, stride)).await?;
    let (memory, time) = (subject.resident()?, usage::cpu_time(subject.pid())?);
    let (status, ..) = connection.ask(&sample.request(BODY_MAX, stride)).await?;
    let peak = usage::peak_resident_bytes(subject.pid())?;
    Ok((status, peak.saturating_sub(memory), usage::cpu_time(subject.pid())?.saturating_sub(time)))
}
