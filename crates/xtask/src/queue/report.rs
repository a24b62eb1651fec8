//! The progress of a run, and its summary.

use std::cmp::Reverse;
use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::step::clock;
use crate::tally::Tally;

const SLOWEST_SHOWN: usize = 10;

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
    failed: Vec<String>,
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
        self.tally.report_slowest();
        println!("\n{}", self.times_after(self.started.elapsed()).join("\n"));
        self.tally.report();

        ensure!(self.failed.is_empty(), "these steps have failed: {}", self.failed.join("; "));
        ensure!(self.allows_skips || !self.tally.has_skips(), "this command must skip no test");
        Ok(())
    }

    pub(super) fn announce(&self, what: &str) {
        println!("[{}] {what}", clock(self.started.elapsed()));
    }

    pub(super) fn add(&mut self, Outcome { name, took, tally, error }: Outcome) {
        if error.is_some() {
            self.failed.push(name.clone());
        }
        self.times.push((took, name));
        self.tally.add(tally);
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
