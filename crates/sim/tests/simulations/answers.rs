//! A client agent gives each token the right answer, also while life goes on during an outage.

use sim::answers::{Planted, run};
use sim::cluster::figures::{Counter, run_seeds};

#[test]
fn promises_are_kept() {
    let (wrong, figures) = run_seeds(1, 30, |seed| run(seed, Planted::Nothing));
    assert!(wrong.is_empty(), "{wrong:#?}");

    // Make sure that the runs have really met these events.
    for counter in [
        Counter::Answered,
        Counter::BusyAnswers,
        Counter::CachedAnswers,
        Counter::MemoryAnswers,
        Counter::Refused,
        Counter::EndpointsJudged,
        Counter::StatesJudged,
        Counter::Changes,
        Counter::Crashes,
        Counter::Reinstallations,
    ] {
        assert!(figures.of(counter) >= 10, "{counter:?}:\n{figures}");
    }
}

/// Seed 122 has this rare order of events. If the simulation draws other numbers, find another seed that has it.
#[test]
fn promises_are_kept_if_a_lagging_server_filters_another_instance() {
    assert_eq!(run(122, Planted::Nothing).breaches, [""; 0]);
}

#[test]
fn broken_rules_are_noticed() {
    for (planted, word) in Planted::ALL {
        let is_noticed = |seed| run(seed, planted).breaches.iter().any(|breach| breach.contains(word));
        // Few seeds notice this one, so the search begins at one that does.
        let first = if planted == Planted::DowntimeIgnored { 87 } else { 1 };
        assert!((first..=300).any(is_noticed), "{planted:?} goes unnoticed");
    }
}

#[test]
fn a_seed_replays_exactly() {
    assert_eq!(run(1, Planted::Nothing), run(1, Planted::Nothing));
}
