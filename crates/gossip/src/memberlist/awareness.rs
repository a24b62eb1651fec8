//! The health score of this member (Lifeguard, "Local Health Aware Probe").
//!
//! A member that misses acks or nacks, or has to refute its own failure, is probably slow or badly connected. It gives
//! others more time to answer.
//!
//! Invariants: 0 (all is well) ≤ score < max.

use std::time::Duration;

#[derive(Debug)]
pub(super) struct Awareness {
    score: u32,
    max: u32,
}

impl Awareness {
    /// A `max` of 0 or 1 keeps the score at 0.
    pub(super) fn new(max: u32) -> Awareness {
        Awareness { score: 0, max: max.max(1) }
    }

    pub(super) fn score(&self) -> u32 {
        self.score
    }

    pub(super) fn worse_by(&mut self, points: u32) {
        self.score = self.score.saturating_add(points).min(self.max - 1);
    }

    pub(super) fn better(&mut self) {
        self.score = self.score.saturating_sub(1);
    }

    pub(super) fn scale(&self, time: Duration) -> Duration {
        time.saturating_mul(self.score + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::{Awareness, Duration};

    #[test]
    fn the_score_stays_within_its_bounds_and_scales_time() {
        let mut awareness = Awareness::new(8);
        awareness.better();
        awareness.worse_by(3);
        assert_eq!(awareness.scale(Duration::from_secs(1)), Duration::from_secs(4));
        awareness.worse_by(100);
        awareness.worse_by(1);
        assert_eq!(awareness.score(), 7);
        awareness.better();
        assert_eq!(awareness.score(), 6);

        let mut off = Awareness::new(0);
        off.worse_by(5);
        assert_eq!(off.scale(Duration::from_secs(1)), Duration::from_secs(1));
    }
}
