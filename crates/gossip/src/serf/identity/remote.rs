//! Which servers of another datacenter to use, if they have two histories.
//!
//! Invariants: the choice has no memory, so all servers of a datacenter make the same one, also after a restart.

use std::collections::BTreeMap;

use super::{Identity, Side, is_live};
use crate::serf::member::Member;

/// Whether the live ones among these servers announce more than one side.
#[must_use]
pub fn are_divided(servers: &[&Member]) -> bool {
    live_sides(servers, |_| false).len() > 1
}

/// The side with the most live servers, including its failed ones: a probe may reach them before gossip does.
/// `has_stopped` tells what gossip does not know yet.
pub fn usable<'m>(servers: &[&'m Member], has_stopped: impl Fn(&Member) -> bool) -> Vec<&'m Member> {
    let sides = live_sides(servers, has_stopped);
    let size = |side| servers.iter().filter(|server| side_of(server) == Side::Of(side)).count();
    let best = sides.iter().max_by_key(|&(&side, &live)| (live, size(side), side));

    let is_usable = |server: &&Member| match side_of(server) {
        Side::Out => false,
        Side::Unknown => sides.len() < 2,
        Side::Of(side) => best.is_none_or(|(best, _)| side == *best),
    };
    servers.iter().copied().filter(is_usable).collect()
}

/// The number of live servers of each side.
fn live_sides(servers: &[&Member], has_stopped: impl Fn(&Member) -> bool) -> BTreeMap<u64, usize> {
    let mut sides = BTreeMap::new();

    for server in servers.iter().filter(|server| is_live(server) && !has_stopped(server)) {
        if let Side::Of(side) = side_of(server) {
            *sides.entry(side).or_default() += 1;
        }
    }
    sides
}

fn side_of(server: &Member) -> Side {
    Identity::read(&server.tags).side
}

#[cfg(test)]
mod tests {
    use super::usable;
    use crate::serf::identity::tests::pool;

    #[test]
    fn the_side_with_the_most_live_servers_is_used() {
        for (servers, stopped, used) in [
            ("A::1 !B::1 C D::out", "", "ABC"),
            ("A::1 B::1 C::2 D", "", "AB"),
            ("A::1 !B::1 C::2", "", "AB"),
            ("A::1 B::1 !C::2", "", "AB"),
            ("!A::1 !B::1 C::2 D", "", "CD"),
            ("A::1 B::1 C::2", "AB", "C"),
            ("!A::1 !B::1 !C::2", "", "ABC"),
        ] {
            let members = pool(servers);
            let chosen = usable(&Vec::from_iter(&members), |server| stopped.contains(&server.name));
            assert_eq!(chosen.iter().map(|server| &*server.name).collect::<String>(), used, "{servers}");
        }
    }
}
