//! One check in the queue: what it runs, and what it needs of the machine.

use std::process::Command;

use anyhow::Result;

use crate::step::output;
use crate::tally::Tally;

/// How much of the machine a job needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    /// It only computes, and has no timeouts. Its command must run at a low priority, in the time that others leave.
    Background,
    /// It mostly waits.
    Light,
    /// It keeps most of a core busy.
    Medium,
    /// It runs many tests side by side. Only background jobs run beside it, so its output is shown as it comes.
    Exclusive,
}

type Work = Box<dyn FnOnce(&mut Tally) -> Result<()> + Send>;

pub(crate) struct Job {
    pub name: String,
    pub load: Load,
    /// About how long it takes. This only orders the queue.
    pub seconds: u32,
    pub work: Work,
}

impl Job {
    /// A short and light job.
    pub(crate) fn new(name: &str, work: impl FnOnce(&mut Tally) -> Result<()> + Send + 'static) -> Job {
        Job { name: name.to_owned(), load: Load::Light, seconds: 0, work: Box::new(work) }
    }

    /// A test runner, whose output has the counts.
    pub(crate) fn tests(name: &str, mut runner: Command) -> Job {
        Job::new(name, move |tally| tally.run(&mut runner))
    }

    /// Commands that together count as one test.
    pub(crate) fn commands(name: &str, commands: impl IntoIterator<Item = Command> + Send + 'static) -> Job {
        Job::new(name, |tally| {
            for mut command in commands {
                output(&mut command)?;
            }
            tally.pass();
            Ok(())
        })
    }

    /// A job that this machine cannot run.
    pub(crate) fn skipped(name: &str, reason: &anyhow::Error) -> Job {
        let test = name.to_owned();
        let reason = format!("{reason:#}");

        Job::new(name, move |tally| {
            tally.skip(&test, &reason);
            Ok(())
        })
    }

    /// Skips the job if something that it needs is missing.
    pub(crate) fn needing<T>(self, found: &Result<T>) -> Job {
        match found {
            Ok(_) => self,
            Err(reason) => Job::skipped(&self.name, reason),
        }
    }

    pub(crate) fn costing(self, load: Load, seconds: u32) -> Job {
        Job { load, seconds, ..self }
    }
}
