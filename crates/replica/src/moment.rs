//! Time, which callers pass to this crate.

/// A point in time: nanoseconds since an arbitrary start in this process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub u64);

impl Moment {
    /// Adds a duration. Negative durations count as zero.
    #[must_use]
    pub fn after_ns(self, span: i64) -> Moment {
        Moment(self.0.saturating_add(u64::try_from(span).unwrap_or(0)))
    }

    /// Nanoseconds since `earlier`, or zero if that is in the future.
    #[must_use]
    pub fn since_ns(self, earlier: Moment) -> i64 {
        i64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(i64::MAX)
    }
}
