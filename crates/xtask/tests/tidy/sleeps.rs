//! Tests wait for a condition. A long sleep is slow on an idle machine, and too short on a busy one.

use crate::assert_tidy;
use crate::tree::{Source, python_tests, sources};

const SECONDS_MAX: f64 = 3.0;
/// Their clients run meanwhile, and a fault lasts as long as it does in production.
const UNDER_LOAD: [&str; 5] = ["tests/elections/", "tests/everyday/", "tests/soak/", "tests/storm/", "tests/upgrades/"];

/// The value of a number, a `Duration`, or a constant of this file. `text` may go on after it.
fn seconds(text: &str, file: &str) -> Option<f64> {
    let value = text.split([')', ';', '\n', '#']).next()?.trim();
    if value.starts_with(char::is_uppercase) && !value.contains("::") {
        let mut definitions = [format!("const {value}: Duration = "), format!("\n{value} = ")].into_iter();
        return seconds(definitions.find_map(|start| file.split_once(&start))?.1, "");
    }

    let (unit, count) = value.split_once("Duration::from_").map_or(Some(("secs", value)), |it| it.1.split_once('('))?;
    let count: f64 = count.replace('_', "").parse().ok()?;
    match unit {
        "millis" => Some(count / 1000.0),
        "secs" | "secs_f32" | "secs_f64" => Some(count),
        "mins" => Some(count * 60.0),
        _ => None,
    }
}

/// The sleeps of Tokio are left out, because their time may be simulated.
fn long_sleeps(source: &Source, is_sleep: impl Fn(&str) -> bool) -> Vec<String> {
    let slept = |line: &str| seconds(line.split_once("sleep(")?.1, &source.text);
    let long = source.code_lines().filter(|(_, line)| is_sleep(line) && slept(line) > Some(SECONDS_MAX));

    long.map(|(at, _)| format!("{}:{at}", source.path)).collect()
}

#[test]
fn no_test_sleeps_for_long() {
    let mut wrong = Vec::new();
    for source in sources().iter().filter(|source| source.is_test()) {
        // `time.sleep` belongs to a program that the test starts.
        let blocks = |line: &str| [".await", "time::sleep", "time.sleep"].iter().all(|other| !line.contains(other));
        wrong.extend(long_sleeps(source, blocks));
    }
    for source in python_tests().iter().filter(|source| !UNDER_LOAD.iter().any(|dir| source.path.starts_with(dir))) {
        wrong.extend(long_sleeps(source, |line| line.contains("time.sleep(")));
    }

    assert_tidy("a test sleeps for 3 s at most: wait for the event, or shorten the timer", &wrong);
}

#[test]
fn each_spelling_of_a_time_is_understood() {
    let file = "const LONG: Duration = Duration::from_mins(1);\nPAUSE = 4  # seconds\n";
    let texts =
        ["std::time::Duration::from_millis(5_000));", "Duration::from_secs_f64(3.5))", "LONG);", "PAUSE)", "7)"];

    assert_eq!(texts.map(|text| seconds(text, file)), [5.0, 3.5, 60.0, 4.0, 7.0].map(Some));
}
