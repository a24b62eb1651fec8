//! Invariants of replication between two datacenters.

use sim::federation::{Figures, Reads, run};

#[test]
fn secondary_converges_and_keeps_its_own_objects() {
    let mut sum = Figures::default();
    for seed in 1..=40 {
        let figures = run(seed, Reads::Leader).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
        sum.acknowledged += figures.acknowledged;
        sum.copies += figures.copies;
        sum.broken_off += figures.broken_off;
        sum.local_tokens += figures.local_tokens;
        sum.conflicts += figures.conflicts;
    }
    // Make sure that the runs actually exercised these events.
    assert!(sum.acknowledged > 1000 && sum.copies > 1000 && sum.broken_off > 50 && sum.local_tokens > 50, "{sum:?}");
    assert!(sum.conflicts > 50, "{sum:?}");
}

#[test]
fn a_token_that_returns_is_noticed() {
    assert!((1..=60).any(|seed| run(seed, Reads::AnyServer).is_err_and(|broken| broken.ends_with("is back"))));
}

#[test]
fn a_seed_replays_exactly() {
    assert_eq!(run(4, Reads::Leader), run(4, Reads::Leader));
}
