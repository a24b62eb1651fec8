//! Tests wait for a condition. A long sleep is slow on an idle machine, and too short on a busy one.

use crate::assert_tidy;
use crate::tree::sources;

const MILLISECONDS_MAX: u64 = 3000;

/// The literal duration with which this line blocks its thread.
fn milliseconds_slept(line: &str) -> Option<u64> {
    let (unit, rest) = line.split_once("thread::sleep(Duration::from_")?.1.split_once('(')?;
    let count: u64 = rest.split(')').next()?.replace('_', "").parse().ok()?;

    match unit {
        "millis" => Some(count),
        "secs" => Some(count * 1000),
        "mins" => Some(count * 60_000),
        _ => None,
    }
}

#[test]
fn no_test_sleeps_for_long() {
    let mut wrong = Vec::new();
    for source in sources().iter().filter(|source| source.is_test()) {
        let long = source.code_lines().filter(|(_, line)| milliseconds_slept(line) > Some(MILLISECONDS_MAX));
        wrong.extend(long.map(|(at, _)| format!("{}:{at}", source.path)));
    }
    assert_tidy("a test sleeps for 3 s at most: wait for the event, or shorten the timer", &wrong);
}
