//! Invariants of ACL replication between two datacenters.

use sim::federation::{Figures, run};

#[test]
fn secondary_converges_and_keeps_its_local_tokens() {
    let mut sum = Figures::default();
    for seed in 1..=60 {
        let figures = run(seed).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
        sum.acknowledged += figures.acknowledged;
        sum.copies += figures.copies;
        sum.broken_off += figures.broken_off;
        sum.local_tokens += figures.local_tokens;
    }
    // Make sure that the runs actually exercised these events.
    assert!(sum.acknowledged > 1000 && sum.copies > 1000 && sum.broken_off > 50 && sum.local_tokens > 50, "{sum:?}");
}

#[test]
fn a_seed_replays_exactly() {
    assert_eq!(run(4), run(4));
}
