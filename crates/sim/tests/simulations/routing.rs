//! A write that may have been executed is never sent again.

use sim::routing::{Bug, Outcome, run};

const SEEDS: std::ops::RangeInclusive<u64> = 1..=20_000;

#[test]
fn a_write_is_executed_at_most_once() {
    let outcomes: Vec<Outcome> =
        SEEDS.map(|seed| run(seed, None).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"))).collect();
    let count = |is_so: fn(&Outcome) -> bool| outcomes.iter().filter(|outcome| is_so(outcome)).count();
    // Make sure that the runs actually exercised these events.
    let figures = [
        ("writes that succeeded after a retry", count(|one| one.is_write && one.result.is_ok() && one.retries > 0)),
        (
            "writes that failed but were executed",
            count(|one| one.is_write && one.result.is_err() && one.executions == 1),
        ),
        ("writes that were abandoned", count(|one| one.is_write && one.abandoned > 0)),
        ("reads that were executed again", count(|one| !one.is_write && one.executions > 1)),
    ];
    println!("{figures:?}");
    assert!(figures.iter().all(|(_, count)| *count > 200), "{figures:?}");
}

#[test]
fn broken_rules_are_noticed() {
    for bug in [Bug::RepeatableWrite, Bug::InterruptionAsNoLeader, Bug::DeposedAsNoLeader, Bug::TimeoutAsUnreachable] {
        assert!(SEEDS.into_iter().any(|seed| run(seed, Some(bug)).is_err()), "{bug:?} goes unnoticed");
    }
}

#[test]
fn a_seed_replays_exactly() {
    assert!((1..=100).all(|seed| run(seed, None) == run(seed, None)));
}
