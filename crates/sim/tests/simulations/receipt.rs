//! A write with an identity takes effect once, whatever happens to its messages.

use sim::receipt::{Bug, Invariant, run};

const SEEDS: std::ops::RangeInclusive<u64> = 1..=1000;

#[test]
fn a_repeated_write_takes_effect_once() {
    let recalls: u32 =
        SEEDS.map(|seed| run(seed, None).unwrap_or_else(|broken| panic!("seed {seed}: {broken:?}"))).sum();
    assert!(recalls > 1000, "only {recalls} repeats have found a receipt");
}

#[test]
fn each_invariant_finds_its_planted_fault() {
    for (bug, invariant) in [
        (Bug::RepeatGetsNewNumber, Invariant::AtMostOnce),
        (Bug::RepeatGetsNewIndex, Invariant::AtMostOnce),
        (Bug::RepeatHasNoBarrier, Invariant::AnswerIsTrue),
        (Bug::RefusalPrecedesLookup, Invariant::AnswerIsTrue),
        (Bug::WriteIsNeverClosed, Invariant::NoLateWrite),
        (Bug::WriteIsClosedEarly, Invariant::OutcomeIsKnown),
    ] {
        assert!(SEEDS.into_iter().any(|seed| run(seed, Some(bug)) == Err(invariant)), "{bug:?} goes unnoticed");
    }
}
