//! A member that loses messages or is slow does not cause healthy members to be declared dead (Lifeguard).
//!
//! Such a member suspects every member that it probes. It notices that the nacks are missing, and slows down; its
//! suspicions, which no other member confirms, last long enough to be refuted.

use std::time::Duration;

use sim::gossip::network::Network;
use sim::gossip::world::World;

use super::lan;

const MEMBERS: usize = 24;

/// No healthy member was declared dead by another healthy member. Wrong opinions of or about the sick ones are allowed.
fn check(seed: u64, world: &World, sick: &[usize]) {
    for death in world.deaths() {
        let harms = !sick.contains(&death.subject) && !sick.contains(&death.observer);
        assert!(!harms, "seed {seed}: {death:?}");
    }
}

#[test]
fn member_loses_half_of_its_packets() {
    for seed in 0..4 {
        let mut world = World::settled(seed, MEMBERS, lan);
        world.network.deafen(5, 0.5);
        world.network.cut_streams(5);
        let mut notices = false;
        for _ in 0..90 {
            world.run_for(Duration::from_secs(2));
            notices |= world.members[5].process.machine.health_score() > 0;
        }
        assert!(notices, "seed {seed}");
        check(seed, &world, &[5]);
        // The sick member may have missed refutations: it learns of them with its next push/pull.
        world.network.heal();
        assert!(world.run_until(Duration::from_secs(120), World::all_agree), "seed {seed}");
    }
}

#[test]
fn member_loses_most_packets() {
    for seed in 0..4 {
        let mut world = World::settled(seed, MEMBERS, lan);
        let sick = [5, 17];
        for place in sick {
            world.network.deafen(place, 0.9);
            world.network.cut_streams(place);
        }
        world.run_for(Duration::from_secs(180));
        check(seed, &world, &sick);
    }
}

#[test]
fn deaf() {
    for seed in 0..4 {
        let mut world = World::settled(seed, MEMBERS, lan);
        world.network = Network::losing(0.05);
        world.network.deafen(5, 1.0);
        world.network.cut_streams(5);
        world.run_for(Duration::from_secs(180));
        check(seed, &world, &[5]);
        world.network.heal();
        // For some time, the others consider it dead and it considers them dead: one contact resolves this.
        world.join(5, 0);
        assert!(world.run_until(Duration::from_secs(60), World::all_agree), "seed {seed}");
    }
}

#[test]
fn stopped_again_and_again() {
    for seed in 0..4 {
        let mut world = World::settled(seed, MEMBERS, lan);
        let sick = [2, 13];
        for _ in 0..12 {
            sick.iter().for_each(|&place| world.pause(place));
            world.run_for(Duration::from_secs(8));
            sick.iter().for_each(|&place| world.resume(place));
            world.run_for(Duration::from_secs(2));
        }
        check(seed, &world, &sick);
        assert!(world.run_until(Duration::from_secs(60), World::all_agree), "seed {seed}");
    }
}
