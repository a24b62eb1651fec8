//! A client agent finds a server that works.

use sim::servers::{Bug, Invariant, run};

const SEEDS: std::ops::RangeInclusive<u64> = 1..=500;

#[test]
fn calls_find_a_server_that_works() {
    let moves: u32 = SEEDS.map(|seed| run(seed, None).unwrap_or_else(|broken| panic!("seed {seed}: {broken:?}"))).sum();
    assert!(moves > 1000, "only {moves} calls have moved");
}

#[test]
fn each_invariant_finds_its_planted_fault() {
    for (bug, invariant) in [
        (Bug::SlowCallIsNotReported, Invariant::CallsAreAnswered),
        (Bug::StuckConnectionIsKept, Invariant::CallsAreAnswered),
        (Bug::ForwardingIsNotTested, Invariant::CallsAreAnswered),
        (Bug::SentWriteCountsAsUnsent, Invariant::WriteWithoutIdentityStays),
        (Bug::EndedCallIsNotReported, Invariant::HealthyServersAreNotProbed),
        (Bug::EachPortCountsAsOpen, Invariant::CutOffIsNoticed),
        (Bug::FrozenPortCountsAsClosed, Invariant::PauseIsNoCutOff),
    ] {
        assert!(SEEDS.into_iter().any(|seed| run(seed, Some(bug)) == Err(invariant)), "{bug:?} goes unnoticed");
    }
}
