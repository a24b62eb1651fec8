//! An agent's services and checks stay exact under overlapping requests, bad disks, crashes and lost replies.

use sim::cluster::figures::{Counter, run_seeds};
use sim::local::{Planted, run};

#[test]
fn promises_are_kept() {
    let (wrong, figures) = run_seeds(1, 100, |seed| run(seed, Planted::Nothing));
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(figures.of(Counter::Answered) > 1000, "{figures}");
    // Make sure that the runs have really met these events.
    for counter in [
        Counter::Refused,
        Counter::Lost,
        Counter::PowerCuts,
        Counter::TornAppends,
        Counter::StalledDisks,
        Counter::FullDisks,
        Counter::FailingDisks,
        Counter::WritesRefused,
        Counter::RecordsLost,
        Counter::ServicesReaped,
    ] {
        assert!(figures.of(counter) >= 10, "{counter:?}:\n{figures}");
    }
}

/// Each of these seeds needs a rare order of events. They change their meaning if the simulation draws other numbers.
#[test]
fn promises_are_kept_in_rare_cases() {
    for (seed, case) in [
        (4796, "a crash, a full disk, and then a loss of power"),
        (4132, "a full disk loses the removal of a service, but not that of its check"),
        (3035, "a check moves away from a service that waits for a comparison"),
        (6278, "a check moves to a service with another token, and the response is lost"),
        (5406, "a check moves to a service whose tags belong to the catalog, and the agent restarts"),
        (1_798_883_693, "a hung commit gives a check ID to another service, and the first one is deregistered"),
    ] {
        assert_eq!(run(seed, Planted::Nothing).breaches, [""; 0], "{case}");
    }
}

#[test]
fn broken_rules_are_noticed() {
    for planted in Planted::ALL {
        let expected = match planted {
            Planted::RegistrationInSteps => "without its check",
            Planted::StatusNeedsDisk => "reported",
            Planted::AnswerBeforeCatalog => "the catalog has",
            Planted::JournalNotSynced | Planted::Nothing => "restarts as",
            Planted::RemovalsForgotten => "the agent and the catalog differ",
        };
        let is_noticed = |seed| run(seed, planted).breaches.iter().any(|breach| breach.contains(expected));
        // Few seeds notice this one, so the search begins near one that does.
        let first = if planted == Planted::RemovalsForgotten { 1100 } else { 1 };
        assert!((first..=2000).any(is_noticed), "{planted:?} goes unnoticed");
    }
}

#[test]
fn a_seed_replays_exactly() {
    assert!((1..=5).all(|seed| run(seed, Planted::Nothing) == run(seed, Planted::Nothing)));
}
