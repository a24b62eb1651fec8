//! Clusters of servers: the shipped `replica` and `state` on simulated disks, network and clocks, with clients.

pub mod chronicle;
pub mod disk;
pub mod figures;
pub mod founding;
pub mod invariants;
pub mod mistakes;
pub mod plan;
pub mod upkeep;
pub mod world;

use plan::{Plan, Planted, RunKind};

/// A planted bug must be noticed within this many seeds; most are noticed by the first.
const RULE_SEEDS: u64 = 40;
/// In these runs every server fails at least twice.
const UPKEEP_RULE_SEEDS: u64 = 24;
/// Runs in which a cluster is created are short, and a failure needs two faults at the same moment.
const FOUNDING_RULE_SEEDS: u64 = 1500;

/// The seeds from `first` on that notice a planted bug, each with the broken guarantee.
pub fn breaches(planted: Planted, first: u64) -> impl Iterator<Item = (u64, String)> {
    let seeds = match planted.shows() {
        RunKind::InLife | RunKind::InMistakes => RULE_SEEDS,
        RunKind::AtFounding => FOUNDING_RULE_SEEDS,
        RunKind::InUpkeep => UPKEEP_RULE_SEEDS,
    };
    (first..first + seeds).filter_map(move |seed| {
        let outcome = match planted.shows() {
            RunKind::InLife => world::run(Plan::of_planted(planted, seed)),
            RunKind::AtFounding => founding::run(seed, planted),
            RunKind::InUpkeep => upkeep::run(seed, planted),
            RunKind::InMistakes => mistakes::run(seed, planted),
        };
        Some((seed, outcome.breaches.into_iter().next()?))
    })
}
