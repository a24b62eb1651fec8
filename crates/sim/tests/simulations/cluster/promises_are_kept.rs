//! Every guarantee in `docs/reference/guarantees.md` holds under crashes, partitions, pauses, clock drift, disk faults,
//! configuration changes and restores.

use sim::cluster::figures::{Counter, run_seeds};
use sim::cluster::plan::{Plan, Planted, Rates};
use sim::cluster::{founding, mistakes, upkeep, world};

#[test]
fn no_seed_breaks_a_promise() {
    let (wrong, figures) = run_seeds(1, 6, |seed| world::run(Plan { seconds: 15, ..Plan::of_seed(seed) }));
    assert_eq!(wrong, [], "{figures}");
    // Make sure that the runs actually exercised these events.
    for what in [Counter::Elections, Counter::Crashes, Counter::Partitions, Counter::Pauses, Counter::SnapshotsTaken] {
        assert!(figures.of(what) > 0, "{what:?}\n{figures}");
    }

    for (judged, minimum) in [
        (Counter::Answered, 1000),
        (Counter::OperationsJudged, 1000),
        (Counter::AcknowledgementsJudged, 300),
        (Counter::StaleReadsJudged, 100),
        (Counter::StatesJudged, 30),
        (Counter::LeasesJudged, 1000),
        (Counter::Woken, 300),
        (Counter::SessionsExpired, 10),
        (Counter::LocksGiven, 10),
        (Counter::LocksDelayed, 10),
    ] {
        assert!(figures.of(judged) > minimum, "{judged:?}\n{figures}");
    }
}

#[test]
fn servers_are_upgraded_and_downgraded_at_any_moment() {
    let (wrong, figures) = run_seeds(1, 10, |seed| world::run(Plan { clients: 2, ..Plan::of_seed(5 * seed) }));
    assert_eq!(wrong, [], "{figures}");
    for what in [Counter::Upgrades, Counter::Downgrades, Counter::LevelsRaised, Counter::Elections, Counter::Restores] {
        assert!(figures.of(what) > 0, "{what:?}\n{figures}");
    }
}

#[test]
fn servers_with_lost_damaged_and_old_disks_are_repaired() {
    let seeds = [3, 6, 8, 11, 28, 36];
    let plan = |at: u64| Plan { clients: 3, seconds: 30, ..Plan::of_seed(seeds[at as usize - 1]) };
    let (wrong, figures) = run_seeds(1, 6, |at| world::run(plan(at)));
    assert_eq!(wrong, [], "{figures}");
    for what in [Counter::LostDisks, Counter::DamagedDisks, Counter::OldDisks, Counter::FailingDisks, Counter::Changes]
    {
        assert!(figures.of(what) > 0, "{what:?}\n{figures}");
    }
}

#[test]
fn server_behind_a_slow_link_gets_the_data_once() {
    let (wrong, figures) = run_seeds(1, world::slow_link::CASES, world::slow_link::run);
    assert_eq!(wrong, [], "{figures}");
    assert_eq!(figures.of(Counter::TransfersJudged), 24, "{figures}");
    assert_eq!(figures.of(Counter::SnapshotsInstalled), 12, "{figures}");
}

#[test]
fn history_is_exact_and_no_key_expires_early() {
    let plan = |seed: u64| {
        let usual = Plan { clients: 2, keeps_keys: true, ..Plan::of_seed(seed) };
        // The clock of long TTLs ticks only on a leader that has been up for a minute.
        let rates =
            Rates { crashes: 0.02, torn_appends: 0.0, power_cuts: 0.0, lease_traps: 0.0, restores: 0.0, ..usual.rates };
        let rates = Rates { failing_disks: 0.0, lost_disks: 0.0, old_disks: 0.0, ..rates };
        if seed.is_multiple_of(3) { Plan { seconds: 240, rates, ..usual } } else { usual }
    };
    let (wrong, figures) = run_seeds(1, 3, |seed| world::run(plan(seed)));
    assert_eq!(wrong, [], "{figures}");
    for what in
        [Counter::KeysExpired, Counter::LongTtlsExpired, Counter::KeysRolledBack, Counter::PastRead, Counter::Crashes]
    {
        assert!(figures.of(what) > 0, "{what:?}\n{figures}");
    }
}

#[test]
fn there_is_one_cluster_however_it_begins() {
    let (wrong, figures) = run_seeds(1, 10, |seed| founding::run(seed, Planted::Nothing));
    assert_eq!(wrong, [], "{figures}");
    assert_eq!(figures.of(Counter::Founded), 10, "{figures}");
}

#[test]
fn a_majority_that_runs_has_a_leader() {
    let (wrong, figures) = run_seeds(1, 24, |seed| upkeep::run(seed, Planted::Nothing));
    assert_eq!(wrong, [], "{figures}");
    let all = [
        Counter::Crashes,
        Counter::Leaves,
        Counter::Moves,
        Counter::Reinstallations,
        Counter::Replacements,
        Counter::FalseAlarms,
        Counter::Deafness,
    ];
    for what in all {
        assert!(figures.of(what) > 0, "{what:?}\n{figures}");
    }
    assert!(figures.of(Counter::Changes) > 100, "too few configurations were judged\n{figures}");
}

#[test]
fn nothing_done_to_a_minority_loses_an_acknowledged_write() {
    let (wrong, figures) = run_seeds(1, 24, |seed| mistakes::run(seed, Planted::Nothing));
    assert_eq!(wrong, [], "{figures}");
    let changes = [Counter::Growths, Counter::Leaves, Counter::Replacements, Counter::Moves];
    let faults = [Counter::OldDisks, Counter::LostDisks, Counter::WrongFiles, Counter::Recoveries, Counter::Orders];
    for what in changes.into_iter().chain(faults) {
        assert!(figures.of(what) >= 3, "{what:?}\n{figures}");
    }
    assert!(figures.of(Counter::Answered) > 300, "{figures}");
}

#[test]
fn returned_servers_wait_while_the_survivor_reboots() {
    for seed in 1..=5 {
        assert_eq!(mistakes::reboot_beside_returned_servers(seed), Ok(()), "seed {seed}");
    }
}

#[test]
fn servers_join_a_recovery_after_many_wrong_files() {
    // Any change of the messages changes what a seed does. The first seed only saves time; `--nocapture` shows the best.
    let found = (80..1000).find(|seed| {
        let outcome = mistakes::run(*seed, Planted::Nothing);
        assert_eq!(outcome.breaches, [""; 0], "seed {seed}");
        outcome.figures.of(Counter::WrongFiles) > 4
    });
    println!("seed {}", found.expect("no seed has enough wrong files"));
}
