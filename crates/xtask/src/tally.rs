//! Runs test programs, shows what they print, and counts passed, failed and skipped tests.
//!
//! A test that needs something this machine lacks writes a line `SKIPPED <test>: <reason>` to standard error and
//! returns. The test runner counts it as passed, so it is counted here.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::process::{Command, Stdio};
use std::thread;

use anyhow::{Context as _, Result, bail, ensure};

use crate::step::line;

/// The prefix of the line that a skipped test prints.
const SKIPPED: &str = "SKIPPED ";
/// The prefix of the Rust test runner's summary line.
const SUMMARY: &str = "test result: ";
const SLOWEST_SHOWN: usize = 10;

/// Tests counted so far.
#[derive(Default, Debug, PartialEq)]
pub(crate) struct Tally {
    shows_output: bool,
    passed: usize,
    failed: usize,
    ignored: usize,
    /// One line `<test>: <reason>` for each skipped test.
    skipped: Vec<String>,
    /// The same for Python's tests, which count as ignored.
    skipped_in_python: Vec<String>,
    /// The tests that have failed.
    failures: Vec<String>,
    /// The seconds that each Rust test has taken, and its name.
    times: Vec<(f64, String)>,
}

impl Tally {
    pub(crate) fn showing_output() -> Tally {
        Tally { shows_output: true, ..Tally::default() }
    }

    /// Runs the tests that this command starts; fails if the command does, or reports no test. Output that is not shown is
    /// part of the error.
    pub(crate) fn run(&mut self, command: &mut Command) -> Result<()> {
        if self.shows_output {
            return self.run_to(command, std::io::stdout(), std::io::stderr());
        }

        let mut out = Vec::new();
        let mut err = Vec::new();
        let result = self.run_to(command, &mut out, &mut err);
        result.with_context(|| format!("{}{}", String::from_utf8_lossy(&out), String::from_utf8_lossy(&err)))
    }

    fn run_to(&mut self, command: &mut Command, mut out: impl Write, mut err: impl Write + Send) -> Result<()> {
        // The arguments may name hundreds of tests.
        let name = format!("{:.200}", line(command));
        let counted_before = self.passed + self.ignored;
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .with_context(|| format!("`{name}` could not be started"))?;
        let stderr = child.stderr.take().context("standard error is a pipe")?;
        let stdout = child.stdout.take().context("standard output is a pipe")?;
        let mut errors = Self::default();
        let (copied, copied_errors) = thread::scope(|scope| {
            let reader = scope.spawn(|| errors.copy(stderr, &mut err));
            (self.copy(stdout, &mut out), reader.join())
        });
        let status = child.wait().with_context(|| format!("`{name}` could not be waited for"))?;
        copied.with_context(|| format!("the output of `{name}` can't be shown"))?;
        let copied_errors =
            copied_errors.map_err(|_| anyhow::anyhow!("the thread that reads standard error panicked"))?;
        copied_errors.with_context(|| format!("the errors of `{name}` can't be shown"))?;
        self.add(errors);
        if !status.success() {
            bail!("`{name}` failed: {status}");
        }
        ensure!(self.passed + self.ignored > counted_before, "`{name}` has reported no test");
        Ok(())
    }

    /// Counts a test that has passed outside of a test runner.
    pub(crate) fn pass(&mut self) {
        self.passed += 1;
    }

    /// Counts a step that has failed, unless a test runner has reported that.
    pub(crate) fn fail(&mut self) {
        self.failed = self.failed.max(1);
    }

    /// Notes tests that this machine can't run.
    pub(crate) fn skip(&mut self, tests: &str, reason: &str) {
        // `counts` subtracts every skipped test from the passed ones.
        self.passed += 1;
        self.skipped.push(format!("{}: {reason}", tests.replace(": ", ", ")));
    }

    pub(crate) fn has_skips(&self) -> bool {
        !self.skipped.is_empty() || self.ignored > 0
    }

    pub(crate) fn report_slowest(&mut self) {
        if self.times.is_empty() {
            return;
        }
        self.times.sort_by(|one, other| other.0.total_cmp(&one.0));

        println!("\nthe slowest tests:");
        for (seconds, test) in self.times.iter().take(SLOWEST_SHOWN) {
            println!("{seconds:5.0} s  {test}");
        }
    }

    pub(crate) fn report(&self) {
        println!("{}", self.summary().join("\n"));
    }

    /// One line for each reason to skip, one for each failed test, and one with the counts.
    fn summary(&self) -> Vec<String> {
        let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for skipped in self.skipped.iter().chain(&self.skipped_in_python) {
            let (test, reason) = skipped.split_once(": ").unwrap_or((skipped, ""));
            by_reason.entry(reason).or_default().push(test);
        }

        let skipped = by_reason.iter().map(|(reason, tests)| {
            let more = if tests.len() > 1 { ", …" } else { "" };
            format!("{} skipped: {reason} ({}{more})", tests.len(), tests[0])
        });
        let failed = self.failures.iter().map(|test| format!("failed: {test}"));
        skipped.chain(failed).chain([self.counts()]).collect()
    }

    pub(crate) fn counts(&self) -> String {
        let skipped = self.skipped.len();
        // The runner has counted a test that skipped itself as passed.
        format!(
            "{} passed, {} failed, {} skipped",
            self.passed.saturating_sub(skipped),
            self.failed,
            skipped + self.ignored
        )
    }

    /// Copies the output as it arrives, and counts what its lines report. A passed or skipped test shows as a dot.
    fn copy(&mut self, from: impl Read, to: &mut impl Write) -> std::io::Result<()> {
        let mut from = BufReader::new(from);
        let mut bytes = Vec::new();
        while from.read_until(b'\n', &mut bytes)? > 0 {
            let line = String::from_utf8_lossy(&bytes);
            let is_routine = self.note_test(line.trim_end()).is_some() || line.starts_with(SKIPPED);
            self.count(line.trim_end());

            to.write_all(if is_routine { b"." } else { &bytes })?;
            to.flush()?;
            bytes.clear();
        }
        Ok(())
    }

    /// Reads a line such as `test a::b ... ok <1.5s>`. Returns the time of a test that has passed.
    fn note_test(&mut self, line: &str) -> Option<f64> {
        let (test, outcome) = line.strip_prefix("test ")?.split_once(" ... ")?;
        if outcome.starts_with("FAILED <") {
            self.failures.push(test.to_owned());
        }

        let seconds = outcome.strip_prefix("ok <")?.strip_suffix("s>")?.parse().ok()?;
        self.times.push((seconds, test.to_owned()));
        Some(seconds)
    }

    fn count(&mut self, line: &str) {
        // The runner's progress dots may precede it.
        if let Some((_, skipped)) = line.split_once(SKIPPED) {
            self.skipped.push(skipped.to_owned());
        }
        self.count_python(line);
        let Some((_, summary)) = line.split_once(SUMMARY) else { return };
        for part in summary.split([';', '.']) {
            let mut words = part.split_whitespace();
            let (Some(Ok(number)), Some(what)) = (words.next().map(str::parse::<usize>), words.next()) else {
                continue;
            };
            match what {
                "passed" => self.passed += number,
                "failed" => self.failed += number,
                "ignored" => self.ignored += number,
                _ => {}
            }
        }
    }

    /// Python's runner names each skip and failure. It then prints `Ran 5 tests in 1s`, and `OK` or `FAILED` with the counts.
    fn count_python(&mut self, line: &str) {
        if let Some(test) = ["FAIL: ", "ERROR: "].iter().find_map(|start| line.strip_prefix(start)) {
            self.failures.push(test.to_owned());
        }
        if let Some((test, reason)) = line.split_once(" ... skipped ") {
            self.skipped_in_python.push(format!("{}: {}", test.replace(": ", ", "), reason.trim_matches(['\'', '"'])));
        }
        if let ["Ran", number, "test" | "tests", "in", _] = line.split(' ').collect::<Vec<_>>()[..] {
            self.passed += number.parse().unwrap_or(0);
        }
        let others = ["OK (", "FAILED ("].iter().find_map(|start| line.strip_prefix(start)?.strip_suffix(')'));
        for (what, number) in others.unwrap_or_default().split(", ").filter_map(|part| part.split_once('=')) {
            let number = number.parse().unwrap_or(0);
            match what {
                "skipped" => self.ignored += number,
                "failures" | "errors" | "unexpected successes" => self.failed += number,
                _ => continue,
            }
            self.passed = self.passed.saturating_sub(number);
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.ignored += other.ignored;
        self.skipped.extend(other.skipped);
        self.skipped_in_python.extend(other.skipped_in_python);
        self.failures.extend(other.failures);
        self.times.extend(other.times);
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::Tally;

    const OUTPUT: &str = "..SKIPPED pool::joins: no `serf` program\n\
        test result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 3 filtered out; finished in 0.31s\n\
        test result: FAILED. 2 passed; 1 failed; 0 ignored; 0 measured; 0 filtered out\n";

    #[test]
    fn skipped_tests_are_counted_once_and_listed() {
        let mut tally = Tally::default();
        tally.copy(OUTPUT.as_bytes(), &mut Vec::new()).unwrap();
        assert_eq!(tally.skipped, ["pool::joins: no `serf` program"]);
        assert_eq!(tally.counts(), "13 passed, 1 failed, 2 skipped");
    }

    #[test]
    fn tests_of_python_are_counted() {
        let output = "Ran 41 tests in 9.1s\n\nOK\nRan 1 test in 0.0s\n\nOK (skipped=1)\n\
                      FAIL: test_a (m.A)\nERROR: test_b (m.A)\nRan 9 tests in 1.0s\n\nFAILED (failures=1, errors=2, skipped=1)\n";
        let mut tally = Tally::default();
        tally.copy(output.as_bytes(), &mut Vec::new()).unwrap();
        let lines = ["failed: test_a (m.A)", "failed: test_b (m.A)", "46 passed, 3 failed, 2 skipped"];
        assert_eq!(tally.summary(), lines);
    }

    #[test]
    fn a_skipped_test_of_python_is_listed() {
        let output = "test_a (m.A) ... skipped 'no nft'\nRan 2 tests in 0.0s\n\nOK (skipped=1)\n";
        let mut tally = Tally::default();
        tally.copy(output.as_bytes(), &mut Vec::new()).unwrap();

        assert_eq!(tally.summary(), ["1 skipped: no nft (test_a (m.A))", "1 passed, 0 failed, 1 skipped"]);
    }

    #[test]
    fn a_runner_that_reports_no_test_fails() {
        for output in ["test k::e ... FAILED <2.0s>", "Ran 0 tests in 0.0s"] {
            let failure = Tally::default().run_to(Command::new("echo").arg(output), Vec::new(), Vec::new());
            assert!(failure.is_err_and(|error| error.to_string().contains("has reported no test")), "{output}");
        }
    }

    #[test]
    fn the_summary_has_one_line_for_each_reason_and_each_failure() {
        let output = "SKIPPED m::a: run x\nSKIPPED p::b: run y\nSKIPPED m::c: run x\n\
                      test k::d ... ok <1.5s>\ntest k::e ... FAILED <2.0s>\ntest result: FAILED. 4 passed; 1 failed;\n";
        let mut tally = Tally::default();
        tally.copy(output.as_bytes(), &mut Vec::new()).unwrap();

        let lines =
            ["2 skipped: run x (m::a, …)", "1 skipped: run y (p::b)", "failed: k::e", "1 passed, 1 failed, 3 skipped"];
        assert_eq!(tally.summary(), lines);
        assert_eq!(tally.times, [(1.5, "k::d".to_owned())]);
    }

    #[test]
    fn both_streams_count_and_a_failed_command_is_an_error() {
        let (mut tally, mut errors) = (Tally::default(), Vec::new());
        let script = "echo 'test result: ok. 1 passed; 0 failed;'; echo 'SKIPPED a: b' >&2; echo why >&2; exit 3";
        let failure =
            tally.run_to(Command::new("sh").args(["-c", script]), Vec::new(), &mut errors).unwrap_err().to_string();
        assert_eq!(errors, b".why\n");
        assert!(failure.contains("exit status: 3"), "{failure}");
        assert_eq!(tally.counts(), "0 passed, 0 failed, 1 skipped");
    }
}
