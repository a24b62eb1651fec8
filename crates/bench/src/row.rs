//! One row of the table that the benchmarks print.

use std::fmt;
use std::time::Duration;

pub(crate) const HEADING: &str = "| figure | ours | limit | ratio | goal |\n|---|---|---|---|---|";

pub(crate) struct Row {
    name: String,
    unit: &'static str,
    ours: f64,
    /// A baseline from the same run, or a fixed target.
    limit: Option<f64>,
    goal: &'static str,
}

impl Row {
    pub(crate) fn plain(name: impl Into<String>, unit: &'static str, ours: f64) -> Row {
        Row { name: name.into(), unit, ours, limit: None, goal: "" }
    }

    /// `goal` is about the ratio of `ours` to `limit`.
    pub(crate) fn ratio(name: impl Into<String>, unit: &'static str, ours: f64, limit: f64, goal: &'static str) -> Row {
        Row { name: name.into(), unit, ours, limit: Some(limit), goal }
    }

    pub(crate) fn at_most(name: impl Into<String>, unit: &'static str, ours: f64, target: f64) -> Row {
        Row::ratio(name, unit, ours, target, "≤ 1")
    }

    fn amount(&self, value: f64) -> String {
        let decimals = match value {
            _ if value.fract() == 0.0 => 0,
            ..10.0 => 2,
            10.0..100.0 => 1,
            _ => 0,
        };
        let space = if self.unit.starts_with(char::is_alphabetic) { " " } else { "" };
        format!("{value:.decimals$}{space}{}", self.unit)
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let compared = self.limit.map(|limit| (self.amount(limit), ratio(self.ours / limit)));
        let (limit, ratio) = compared.unwrap_or_default();
        write!(f, "| {} | {} | {limit} | {ratio} | {} |", self.name, self.amount(self.ours), self.goal)
    }
}

fn ratio(value: f64) -> String {
    if value < 0.1 { format!("{value:.3}") } else { format!("{value:.2}") }
}

pub(crate) fn millis(span: Duration) -> f64 {
    span.as_secs_f64() * 1000.0
}

/// The given percentile in milliseconds; 100 is the maximum.
pub(crate) fn percentile(spans: &mut [Duration], percent: usize) -> f64 {
    spans.sort_unstable();
    spans.get(spans.len() * percent / 100).or(spans.last()).copied().map_or(f64::NAN, millis)
}
