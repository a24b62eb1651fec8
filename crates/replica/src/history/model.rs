//! Explores all states of a small cluster, with the shipped rules for addresses, histories and `peers.json`.
//!
//! There are three servers, and a copy of each may start at another address. Raft is reduced to atomic steps: an
//! election, a write and a catch-up. Any step may be delayed for ever, so the model covers all partitions of messages.
//!
//! It leaves out what the manual excepts: an old image, or a copy without a file, that stands in for a server while the
//! majority depends on it. It has no uncommitted entries and no timers, and the probe of a running server never fails.
//!
//! A breadth-first search takes thirty lines, so it uses no library.

mod rules;
mod steps;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use self::rules::{Planted, Rules};
use self::steps::{Bounds, Breach, Step, World};

struct Exploration {
    states: usize,
    /// The shortest way to each breach that was found.
    breaches: BTreeMap<Breach, Vec<Step>>,
}

/// Stops at the `wanted` breach.
fn explore(bounds: Bounds, planted: Planted, wanted: Option<Breach>) -> Exploration {
    let mut rules = Rules::new(planted);
    let start = World::new(bounds);
    let mut seen = BTreeSet::from([start.clone()]);
    let mut queue = VecDeque::from([(start, Vec::new())]);
    let mut breaches = BTreeMap::new();

    while let Some((world, way)) = queue.pop_front() {
        for step in world.steps() {
            let mut found = Vec::new();
            let Some(next) = world.after(step, &mut rules, &mut found) else { continue };
            let way = || [&way[..], &[step]].concat();

            if !seen.contains(&next) {
                found.extend(next.outlasts_an_order(&mut rules).then_some(Breach::SplitStays));
                seen.insert(next.clone());
                queue.push_back((next, way()));
            }
            for breach in found {
                breaches.entry(breach).or_insert_with(way);
            }
        }
        if wanted.is_some_and(|wanted| breaches.contains_key(&wanted)) {
            break;
        }
    }
    Exploration { states: seen.len(), breaches }
}

const LOST_DISK: Bounds = Bounds { files: 1, disks: 1, elections: 1, writes: 1, stops: 1 };
const TWO_ELECTIONS: Bounds = Bounds { files: 1, disks: 0, elections: 2, writes: 1, stops: 0 };
const TWO_FILES: Bounds = Bounds { files: 2, disks: 0, elections: 0, writes: 1, stops: 0 };

#[track_caller]
fn keeps_the_invariants(bounds: Bounds, expected_states: usize) {
    let Exploration { states, breaches } = explore(bounds, Planted::Nothing, None);

    assert!(breaches.is_empty(), "{breaches:?}");
    assert_eq!(states, expected_states, "the model or a rule has changed");
}

#[test]
fn no_state_with_a_lost_disk_breaks_an_invariant() {
    keeps_the_invariants(LOST_DISK, 436_017);
}

#[test]
fn no_state_with_two_elections_breaks_an_invariant() {
    keeps_the_invariants(TWO_ELECTIONS, 72_028);
}

#[test]
fn no_state_with_two_files_breaks_an_invariant() {
    keeps_the_invariants(TWO_FILES, 152_101);
}

#[test]
fn each_planted_fault_is_found() {
    for (planted, breach) in [
        (Planted::IdsSuffice, Breach::TwoOriginalsLead),
        (Planted::IdsSuffice, Breach::CopyCounts),
        (Planted::AddressesKeepHistory, Breach::TwoLeaders),
        (Planted::VotesBlindly, Breach::WriteLost),
        (Planted::LongerLogWins, Breach::WriteLost),
        (Planted::WritesRefuseOrders, Breach::SplitStays),
    ] {
        let found = explore(TWO_ELECTIONS, planted, Some(breach)).breaches;

        assert!(found.contains_key(&breach), "{planted:?} has caused only {found:?}");
    }
}
