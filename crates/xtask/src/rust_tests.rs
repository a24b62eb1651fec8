//! Builds the Rust tests, and runs their programs side by side. `cargo test` would run one after the other.
//!
//! Tests with agents mostly wait. So the programs that only compute run beside them, in the time that they leave.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::step::{Steps, at_low_priority, cargo};
use crate::tally::Tally;

pub(crate) const STEPS: usize = 4;

/// The program whose tests start agents. It runs after the others that open ports, which could take those of its agents.
const PROCESS_TESTS: &str = "curule/process";
const PROCESS_TESTS_PER_CORE: usize = 4;
/// These programs take long, but have no timeouts, so they can run at a low priority. The longest start first.
const COMPUTING: [&str; 5] = ["sim/cluster", "disk/recorded_logs", "sim/", "fuzzing/", "state/"];
/// This program has one long test, and opens no fixed port.
const LONG_TEST: &str = "bench/bench";

struct Program {
    /// Its crate and its target.
    name: String,
    path: PathBuf,
    crate_dir: PathBuf,
}

pub(crate) fn check(steps: &mut Steps, tally: &mut Tally) -> Result<()> {
    steps.announce("building the tests");
    let mut programs = build()?;
    programs.sort_by_key(Program::computing_rank);

    let process =
        programs.extract_if(.., |it| it.name == PROCESS_TESTS).next().context("no process tests were built")?;
    let long = programs.extract_if(.., |it| it.name == LONG_TEST || it.computing_rank().is_some()).collect();
    let cores = thread::available_parallelism().map_or(1, usize::from);

    let mut of_long = Tally::default();
    let failed = thread::scope(|scope| {
        let background = scope.spawn(|| run_side_by_side(long, cores + 1, &mut of_long));

        steps.announce("unit tests and conformance");
        let mut failed = run_side_by_side(programs, cores + 1, tally);

        steps.announce("tests with real agents");
        let result = tally.run(process.command().arg(format!("--test-threads={}", PROCESS_TESTS_PER_CORE * cores)));
        failed.extend(result.err().map(|_| process.name));

        steps.announce("waiting for the simulations and the recorded logs");
        failed.extend(background.join().expect("no thread panics"));
        failed
    });

    tally.add(of_long);
    tally.report_slowest();
    ensure!(failed.is_empty(), "tests have failed in {}", failed.join(", "));
    Ok(())
}

fn build() -> Result<Vec<Program>> {
    let mut build = cargo("test --workspace --no-run --quiet --message-format=json-render-diagnostics");
    let built = build.stderr(Stdio::inherit()).output().context("cargo could not be started")?;
    ensure!(built.status.success(), "the tests cannot be built");
    let messages = serde_json::Deserializer::from_slice(&built.stdout).into_iter::<Value>();
    Ok(messages.collect::<Result<Vec<_>, _>>()?.iter().filter_map(Program::of).collect())
}

/// Returns the names of the programs that have failed. Only their output is shown.
fn run_side_by_side(programs: Vec<Program>, at_once: usize, tally: &mut Tally) -> Vec<String> {
    let (waiting, tally) = (Mutex::new(programs.into_iter()), Mutex::new(tally));
    let next = || waiting.lock().expect("no thread panics").next();
    let work = || {
        let has_failed = |program: &Program| {
            let (started, mut own) = (Instant::now(), Tally::default());
            let result = own.run_quietly(&mut program.command());
            println!("{}: {} in {:.0?}", program.name, own.counts(), started.elapsed());
            tally.lock().expect("no thread panics").add(own);
            result.inspect_err(|error| eprintln!("{error:#}")).is_err()
        };
        std::iter::from_fn(next).filter(has_failed).map(|program| program.name).collect::<Vec<_>>()
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..at_once).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("no thread panics")).collect()
    })
}

impl Program {
    /// The test program that a message of Cargo announces.
    fn of(message: &Value) -> Option<Program> {
        let path = message["executable"].as_str().filter(|_| message["profile"]["test"] == true)?;
        let crate_dir = PathBuf::from(message["manifest_path"].as_str()?).parent()?.to_owned();
        let name = format!("{}/{}", crate_dir.file_name()?.display(), message["target"]["name"].as_str()?);
        Some(Program { name, path: path.into(), crate_dir })
    }

    fn computing_rank(&self) -> Option<usize> {
        COMPUTING.iter().position(|start| self.name.starts_with(start))
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        if self.computing_rank().is_some() {
            command = at_low_priority(&command);
        }

        // The runner has no stable option that prints the time of each test.
        command.env("RUSTC_BOOTSTRAP", "1").args(["-Zunstable-options", "--report-time"]).current_dir(&self.crate_dir);
        command
    }
}

#[cfg(test)]
mod tests {
    use super::{Program, Tally, run_side_by_side};

    #[test]
    fn every_program_runs_and_failures_are_named() {
        let program = |name: &str, path: &str| Program { name: name.into(), path: path.into(), crate_dir: ".".into() };
        let programs =
            vec![program("a", "false"), program("b", "true"), program("c", "/missing"), program("d", "true")];
        let mut failed = run_side_by_side(programs, 2, &mut Tally::default());
        failed.sort();
        assert_eq!(failed, ["a", "c"]);
    }
}
