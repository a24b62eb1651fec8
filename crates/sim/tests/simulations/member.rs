//! In eleven years, no member of a managed cluster is locked out, and no expelled host returns.

use sim::member::{Figures, Planted, run};

/// `sim members` runs a thousand.
const MEMBERS: usize = 8;

#[test]
fn members_stay_and_expelled_hosts_do_not() {
    let runs =
        [1, 2, 3].map(|seed| run(seed, MEMBERS, Planted::Nothing).unwrap_or_else(|it| panic!("seed {seed}: {it}")));
    let total = |count: fn(&Figures) -> usize| runs.iter().map(count).sum::<usize>();

    assert!(total(|run| run.late_renewals) > 30 && total(|run| run.clock_jumps) > 30, "{runs:?}");
    assert!(total(|run| run.expulsions) > 10 && total(|run| run.blackouts) > 2, "{runs:?}");
    assert!(runs[1].roots > 0, "the leader replaces an old root: {runs:?}");
}

#[test]
fn broken_rules_are_noticed() {
    for planted in [Planted::StrictDates, Planted::RootIsKept, Planted::HastyRotation] {
        assert!(run(1, MEMBERS, planted).is_err(), "{planted:?} goes unnoticed");
    }
}
