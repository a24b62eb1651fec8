//! A member that announced its leave has left, one that did not has failed, and either may come back.

use std::time::Duration;

use gossip::serf::MemberEventKind;
use gossip::serf::member::MemberStatus;
use sim::gossip::network::{MemberIndex, Network};
use sim::gossip::process::SerfMember;
use sim::gossip::world::{World, name};

const MEMBERS: usize = 12;
const LEAVER: MemberIndex = 3;
const VICTIM: MemberIndex = 8;

fn all_say(subject: MemberIndex, status: MemberStatus) -> impl Fn(&World<SerfMember>) -> bool {
    move |world| {
        (0..world.members.len())
            .filter(|&observer| observer != subject && world.is_up(observer))
            .all(|observer| world.members[observer].process.status(&name(subject)) == status)
    }
}

fn fates(world: &World<SerfMember>, subject: MemberIndex) -> impl Iterator<Item = (MemberIndex, Vec<MemberEventKind>)> {
    let observers = (0..world.members.len()).filter(move |&observer| ![LEAVER, VICTIM].contains(&observer));
    observers.map(move |observer| (observer, world.members[observer].process.fate(&name(subject))))
}

#[test]
fn over_a_good_network() {
    for seed in 0..4 {
        let mut world = World::pool(seed, MEMBERS);
        world.leave(LEAVER);
        world.crash(VICTIM);
        assert!(world.run_until(Duration::from_secs(60), all_say(LEAVER, MemberStatus::Left)), "seed {seed}");
        let ended = |world: &World<SerfMember>| !world.is_up(LEAVER);
        assert!(world.run_until(Duration::from_secs(20), ended), "seed {seed}: it does not end");
        assert!(world.run_until(Duration::from_secs(60), all_say(VICTIM, MemberStatus::Failed)), "seed {seed}");
        world.run_for(Duration::from_secs(60));
        for (observer, fate) in fates(&world, LEAVER) {
            assert_eq!(fate, [MemberEventKind::Leave], "seed {seed}: what {observer} was told of the leaver");
        }
        for (observer, fate) in fates(&world, VICTIM) {
            assert_eq!(fate, [MemberEventKind::Failed], "seed {seed}: what {observer} was told of the victim");
        }
    }
}

/// A member may learn that another one is gone before it learns why; in the end all know the reason.
#[test]
fn over_a_bad_network() {
    for seed in 0..4 {
        let mut world = World::pool(seed, MEMBERS);
        world.network = Network::bad(0.1);
        world.leave(LEAVER);
        world.crash(VICTIM);
        let left = all_say(LEAVER, MemberStatus::Left);
        let failed = all_say(VICTIM, MemberStatus::Failed);
        let both = |world: &World<SerfMember>| left(world) && failed(world);
        assert!(world.run_until(Duration::from_secs(300), both), "seed {seed}");
        world.run_for(Duration::from_secs(60));
        assert!(both(&world), "seed {seed}: a member changed its view");
    }
}

/// An old leave does not remove a member that is back. After a crash, a member finds the pool by itself; after a leave,
/// it must join again.
#[test]
fn left_and_failed_members_can_return() {
    for seed in 0..4 {
        let mut world = World::pool(seed, MEMBERS);
        for _ in 0..3 {
            world.leave(LEAVER);
            world.crash(VICTIM);
            world.run_for(Duration::from_secs(40));
            assert!(all_say(LEAVER, MemberStatus::Left)(&world), "seed {seed}");
            assert!(all_say(VICTIM, MemberStatus::Failed)(&world), "seed {seed}");
            // The restarted member knows the other one only from a list of those that have left.
            world.restart(VICTIM);
            assert!(world.run_until(Duration::from_secs(60), World::all_agree), "seed {seed}");
            world.restart(LEAVER);
            world.run_for(Duration::from_secs(5));
            assert_eq!(world.view(LEAVER), [LEAVER], "seed {seed}: a member that left does not rejoin by itself");
            world.join(LEAVER, 0);
            assert!(world.run_until(Duration::from_secs(60), World::all_agree), "seed {seed}");
            world.run_for(Duration::from_secs(60));
            assert!(all_say(LEAVER, MemberStatus::Alive)(&world), "seed {seed}: an old leave came back");
            assert!(all_say(VICTIM, MemberStatus::Alive)(&world), "seed {seed}");
        }
    }
}

/// Each push/pull between members that list a leave gives it a later time, and so a later one than the return has.
#[test]
fn members_that_have_missed_a_return_do_not_repeat_the_leave() {
    for seed in 0..4 {
        let mut world = World::pool(seed, 5);
        world.leave(LEAVER);
        world.run_for(Duration::from_secs(15));

        world.network.partition(&[0, LEAVER], &[1, 2, 4]);
        world.restart(LEAVER);
        world.join(LEAVER, 0);
        world.run_for(Duration::from_secs(90));

        world.network.heal();
        world.join(1, 0);
        let is_leaving =
            |world: &World<SerfMember>| world.members[0].process.status(&name(LEAVER)) != MemberStatus::Alive;
        assert!(!world.run_until(Duration::from_secs(90), is_leaving), "seed {seed}");
        assert!(all_say(LEAVER, MemberStatus::Alive)(&world), "seed {seed}");
    }
}
