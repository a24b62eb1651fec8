//! Runs jobs side by side, the longest first.
//!
//! Invariants: each job runs once, also after another one has failed. A panic of a job is its failure.

mod job;
mod report;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::anyhow;

pub(crate) use self::job::{Job, Load};
use self::report::Outcome;
pub(crate) use self::report::Report;
use crate::tally::Tally;

/// A core has room for two light jobs, or one and a half medium ones.
const SHARES_PER_CORE: usize = 6;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

pub(crate) fn run(mut waiting: Vec<Job>, cores: usize, report: &mut Report) {
    waiting.sort_by_key(|job| Reverse(job.seconds));
    let total = waiting.len();
    let (sender, outcomes) = mpsc::channel();
    let mut running = BTreeMap::new();
    let mut done = 0;

    while done < total {
        let loads: Vec<Load> = running.values().map(|(_, load)| *load).collect();
        if let Some(at) = waiting.iter().position(|job| has_room(job.load, &loads, cores)) {
            let job = waiting.remove(at);
            let number = waiting.len();
            let sender = sender.clone();

            running.insert(number, (job.name.clone(), job.load));
            thread::spawn(move || sender.send((number, perform(job))).is_ok());
            continue;
        }

        if let Ok((number, outcome)) = outcomes.recv_timeout(PROGRESS_INTERVAL) {
            running.remove(&number);
            done += 1;
            report.announce(&format!("{done}/{total} {outcome}"));
            report.add(outcome);
        } else {
            // The output of such a job may be in the middle of a line.
            if loads.contains(&Load::Exclusive) {
                println!();
            }

            let names: Vec<&str> = running.values().map(|(name, _)| name.as_str()).collect();
            report.announce(&format!("{done}/{total} running: {}", names.join("; ")));
        }
    }
}

fn has_room(load: Load, running: &[Load], cores: usize) -> bool {
    let capacity = SHARES_PER_CORE * cores;
    let shares = |load: &Load| match load {
        Load::Background => 0,
        Load::Light => 3,
        Load::Medium => 4,
        Load::Exclusive => capacity,
    };

    if load == Load::Background {
        return running.iter().filter(|other| **other == load).count() < cores;
    }
    running.iter().chain([&load]).map(shares).sum::<usize>() <= capacity
}

fn perform(Job { name, load, work, .. }: Job) -> Outcome {
    let started = Instant::now();
    let mut tally = if load == Load::Exclusive { Tally::showing_output() } else { Tally::default() };

    let result = catch_unwind(AssertUnwindSafe(|| work(&mut tally)));
    let error = result.unwrap_or_else(|_| Err(anyhow!("it has panicked; the message is above"))).err();
    if error.is_some() {
        tally.fail();
    }
    Outcome { name, took: started.elapsed(), tally, error }
}
