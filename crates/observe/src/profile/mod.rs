//! Profiles of this process, for `/debug/pprof`: CPU time, memory, threads, and a timeline of scheduling.
//!
//! Invariants: nothing is measured until a profile is requested.
//! Not here: call stacks of allocations and of waiting tasks. Recording them would slow down every request.

mod cpu;
mod memory;
mod protobuf;
mod threads;

use std::fmt::Write as _;
use std::time::Duration;

pub use self::cpu::cpu;
pub use self::memory::memory;
pub use self::threads::{tasks, threads, timeline};

/// Amounts of one kind, each attributed to a stack.
pub struct Profile {
    /// What is measured, and its unit, by pprof's names.
    measure: (&'static str, &'static str),
    /// Tells the reader what the stacks mean.
    comment: &'static str,
    /// Zero for a snapshot.
    duration: Duration,
    samples: Vec<Sample>,
}

struct Sample {
    /// The innermost frame first.
    stack: Vec<String>,
    value: u64,
}

impl Profile {
    /// The profile as text, largest amount first.
    #[must_use]
    pub fn text(mut self) -> String {
        let (kind, unit) = self.measure;
        let total: u64 = self.samples.iter().map(|sample| sample.value).sum();
        let mut text = format!("{kind} profile: total {total}\n# {} Unit: {unit}.\n", self.comment);
        self.samples.sort_by_key(|sample| std::cmp::Reverse(sample.value));
        for Sample { stack, value } in &self.samples {
            let _ = writeln!(text, "{value}\t{}", stack.join(" < "));
        }
        text
    }
}
