//! Invariants of a live migration. `sim migration` runs more seeds.

use std::sync::Mutex;

use sim::cluster::figures::{Counter, run_seeds};
use sim::migration::{Coverage, Fault, Planted, run};

const STEPS: [&str; 16] = [
    "enter TakingOver",
    "get a vote",
    "vote",
    "campaign",
    "win",
    "demote Consul",
    "commit in TakingOver",
    "enter Leading",
    "move in Leading",
    "replace a server",
    "enter RollingBack",
    "promote Consul",
    "demote the bridge",
    "commit in RollingBack",
    "enter Following",
    "move in Following",
];

#[test]
fn one_side_acknowledges_writes_and_has_all_earlier_ones() {
    let covered = Mutex::new(Coverage::new());
    let (wrong, figures) = run_seeds(1, 100, |seed| {
        let (outcome, coverage) = run(seed, Planted::Nothing);
        covered.lock().unwrap().extend(coverage);
        outcome
    });
    assert_eq!(wrong, []);
    assert!(figures.of(Counter::TakeOvers) > 150 && figures.of(Counter::Answered) > 5000, "{figures}");
    let covered = covered.into_inner().unwrap();
    for (step, fault) in STEPS.iter().flat_map(|step| Fault::ALL.map(|fault| (step, fault))) {
        assert!(covered.contains_key(&((*step).to_owned(), fault)), "no run had {fault:?} at {step}");
    }
}

#[test]
fn broken_rules_are_noticed() {
    for planted in Planted::ALL {
        let expected = match planted {
            Planted::WritesWhileRollingBack => "but lacks write",
            _ => "has committed another entry",
        };
        let found = planted.find_breach();
        assert!(found.as_ref().is_some_and(|(_, breach)| breach.contains(expected)), "{planted:?}: {found:?}");
    }
}

#[test]
fn a_seed_replays_exactly() {
    assert_eq!(run(4, Planted::Nothing), run(4, Planted::Nothing));
}
