//! How the ID of a history changes when most of its voters move: it grows by the time of that move.
//!
//! The old machines may return with the old ID. Agents see from the two IDs alone which side is the later one.

use crate::time::GoTime;

/// Moves are at least this many milliseconds apart.
const STEP_MIN: u64 = 1000;
/// The milliseconds of 139 years. Two random IDs are this close once in four million times.
const STEP_MAX: u64 = 1 << 42;

/// What to add to the ID after a move at this time. `last` is the result for the move before, or zero.
#[must_use]
pub fn next_offset(last: u64, now: GoTime) -> u64 {
    let milliseconds = u64::try_from(now.unix_nanos() / 1_000_000).unwrap_or_default();
    milliseconds.max(last.saturating_add(STEP_MIN))
}

/// Whether both IDs are of one history, and `later` is from a later move.
#[must_use]
pub fn succeeds(later: u64, earlier: u64) -> bool {
    (STEP_MIN..STEP_MAX).contains(&later.wrapping_sub(earlier))
}

/// Whether both IDs are of one history, and `later` is not from an earlier move.
#[must_use]
pub fn continues(later: u64, earlier: u64) -> bool {
    later == earlier || succeeds(later, earlier)
}

#[cfg(test)]
mod tests {
    use super::{GoTime, next_offset, succeeds};

    #[test]
    fn each_move_succeeds_the_earlier_ones_although_the_clock_goes_back() {
        let first = next_offset(0, GoTime::from_unix(1_800_000_000, 0));
        let second = next_offset(first, GoTime::from_unix(0, 0));
        let ids = [0, first, second].map(|offset| u64::MAX.wrapping_add(offset));

        for (at, id) in ids.into_iter().enumerate() {
            assert_eq!(ids.map(|other| succeeds(id, other)), [0, 1, 2].map(|other| other < at));
        }
        assert!(!succeeds(1 << 63, 7));
    }
}
