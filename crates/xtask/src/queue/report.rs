//! The progress of a run, and its summary.

use std::cmp::Reverse;
use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::step::clock;
use crate::tally::Tally;

const SLOWEST_SHOWN: usize = 10;
/// The summary repeats this much of each failure, because the start of a long log may be cut off.
const ERROR_LINES_SHOWN: usize = 40;

pub(super) struct Outcome {
    pub name: String,
    pub took: Duration,
    pub tally: Tally,
    pub error: Option<anyhow::Error>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} in {}", self.name, self.tally.counts(), clock(self.took))?;
        self.error.iter().try_for_each(|error| write!(f, "\n{error:#}"))
    }
}

pub(crate) struct Report {
    started: Instant,
    times: Vec<(Duration, String)>,
    /// The name and the error of each step that has failed.
    failed: Vec<(String, String)>,
    tally: Tally,
    /// A longer run says so, but passes.
    pub budget: Option<Duration>,
    pub allows_skips: bool,
}

impl Report {
    pub(crate) fn new() -> Report {
        Report {
            started: Instant::now(),
            times: Vec::new(),
            failed: Vec::new(),
            tally: Tally::default(),
            budget: None,
            allows_skips: true,
        }
    }

    /// Runs a step that the jobs wait for, such as a build.
    pub(crate) fn prepare<T>(&mut self, name: &str, step: impl FnOnce() -> T) -> T {
        self.announce(name);
        let started = Instant::now();
        let result = step();

        self.times.push((started.elapsed(), name.to_owned()));
        result
    }

    /// Prints the summary. Its last line has the counts.
    pub(crate) fn conclude(mut self) -> Result<()> {
        print!("{}", self.failures());
        self.tally.report_slowest();
        println!("\n{}", self.times_after(self.started.elapsed()).join("\n"));
        self.tally.report();

        let failed = Vec::from_iter(self.failed.iter().map(|(name, _)| name.as_str()));
        ensure!(failed.is_empty(), "these steps have failed: {}", failed.join("; "));
        ensure!(self.allows_skips || !self.tally.has_skips(), "this command must skip no test");
        Ok(())
    }

    pub(super) fn announce(&self, what: &str) {
        println!("[{}] {what}", clock(self.started.elapsed()));
    }

    pub(super) fn add(&mut self, Outcome { name, took, tally, error }: Outcome) {
        if let Some(error) = error {
            self.failed.push((name.clone(), format!("{error:#}")));
        }
        self.times.push((took, name));
        self.tally.add(tally);
    }

    /// The last lines of each failed step's error.
    pub(super) fn failures(&self) -> String {
        let ending = |(name, error): &(String, String)| {
            let lines = Vec::from_iter(error.lines());
            let last = &lines[lines.len().saturating_sub(ERROR_LINES_SHOWN)..];
            format!("\n{name} has failed with:\n{}\n", last.join("\n"))
        };
        self.failed.iter().map(ending).collect()
    }

    pub(super) fn times_after(&mut self, elapsed: Duration) -> Vec<String> {
        self.times.sort_by_key(|(took, _)| Reverse(*took));
        let slowest = self.times.iter().take(SLOWEST_SHOWN).map(|(took, name)| format!("{:>7}  {name}", clock(*took)));

        let total = match self.budget.filter(|budget| elapsed > *budget) {
            Some(budget) => format!("the run took {}, more than its budget of {}", clock(elapsed), clock(budget)),
            None => format!("the run took {}", clock(elapsed)),
        };
        ["the slowest steps:".to_owned()].into_iter().chain(slowest).chain([total]).collect()
    }
}
