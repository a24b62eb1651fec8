//! No Lamport clock goes back, neither on a bad network nor after a restart; later events have later times.

use std::time::Duration;

use gossip::serf::Event;
use sim::gossip::network::{MemberIndex, Network};
use sim::gossip::process::{Clocks, SerfMember};
use sim::gossip::world::World;

const MEMBERS: usize = 10;

fn check(seed: u64, world: &World<SerfMember>) {
    for (place, member) in world.members.iter().enumerate() {
        for steps in member.process.clocks.windows(2) {
            let [before, after] = steps else { unreachable!() };
            let backwards = before.iter().zip(after).any(|(before, after)| after < before);
            assert!(!backwards, "seed {seed}: the clocks of {place} went from {before:?} to {after:?}");
        }
    }
}

fn clocks(world: &World<SerfMember>, place: MemberIndex) -> Clocks {
    *world.members[place].process.clocks.last().unwrap()
}

#[test]
fn while_members_join_leave_and_fire_events() {
    for seed in 0..3 {
        let mut world = World::pool(seed, MEMBERS);
        world.network = Network::bad(0.1);
        for round in 0..4 {
            world.crash(3);
            world.fire(0, &format!("{round} from 0"));
            world.fire(5, &format!("{round} from 5"));
            world.leave(7);
            world.run_for(Duration::from_secs(15));
            let before = [3, 7].map(|place| clocks(&world, place));
            world.restart(3);
            world.restart(7);
            world.join(7, 1);
            check(seed, &world);
            // After a crash, a member continues from its snapshot file. After a leave, it starts again.
            let after = clocks(&world, 3);
            // Only the event clock is compared: there are no queries here, and the intent clock is written only twice a
            // second.
            assert!(after[1] >= before[0][1], "seed {seed}: events of 3: {before:?}, then {after:?}");
            world.run_for(Duration::from_secs(15));
        }
        check(seed, &world);
        // Each round has a leave and two events, which may share a Lamport time.
        let [intents, events, _] = clocks(&world, 0);
        assert!(intents > 4 && events > 4, "seed {seed}: only {intents} and {events}");
    }
}

/// The events of one member have increasing times, and all members receive them with the same times.
#[test]
fn later_events_have_later_times() {
    for seed in 0..3 {
        let mut world = World::pool(seed, MEMBERS);
        world.network = Network::bad(0.1);
        for count in 0..20 {
            world.fire(count % MEMBERS, &format!("{count:02}"));
            world.run_for(Duration::from_millis(100));
        }
        let heard = |world: &World<SerfMember>| world.members.iter().all(|member| member.process.events().len() == 20);
        assert!(world.run_until(Duration::from_secs(300), heard), "seed {seed}: not all heard all");
        let mut times = Vec::new();
        for member in &world.members {
            let told = member.process.told.iter().filter_map(|event| match event {
                Event::User(event) => Some((event.name.clone(), event.time)),
                _ => None,
            });
            let mut told: Vec<_> = told.collect();
            told.sort();
            times.push(told);
        }
        assert!(times.iter().all(|told| *told == times[0]), "seed {seed}: times differ");
        for first in 0..10 {
            // The same member's second event.
            let (earlier, later) = (&times[0][first], &times[0][first + MEMBERS]);
            assert!(earlier.1 < later.1, "seed {seed}: {earlier:?} before {later:?}");
        }
        check(seed, &world);
    }
}
