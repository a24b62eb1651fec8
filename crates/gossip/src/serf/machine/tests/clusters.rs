//! Two clusters on one network. Members are written as in `identity/tests.rs`.

use super::{Network, S, address};
use crate::io::Input;
use crate::memberlist::message::{Alive, Packet};
use crate::serf::identity::tests::member;
use crate::serf::member::{MemberStatus, encode_tags};
use crate::serf::{Config, Open, SerfState};

impl Network {
    fn start_member(&mut self, text: &str) {
        let member = member(text);
        self.start(Config::consul(&member.name, member.tags), Box::new(Open), None);
    }

    fn alive_at(&self, name: &str) -> String {
        let alive = self.members[name].serf.members().filter(|member| member.status == MemberStatus::Alive);
        alive.map(|member| &*member.name).collect()
    }
}

fn two_clusters() -> Network {
    let mut network = Network { now: S, ..Network::default() };
    for text in ["A:1", "a:1", "B:2", "b:2", "m:1"] {
        network.start_member(text);
    }

    network.join("a", "A");
    network.join("b", "B");
    network.run(5 * S);
    network
}

#[test]
fn an_agent_that_joins_two_clusters_at_once_stays_in_one() {
    let mut network = two_clusters();
    network.join("m", "a");
    network.join("m", "B");

    network.run(600 * S);
    assert_eq!(["A", "m", "B"].map(|name| network.alive_at(name)), ["Aam", "Aam", "Bb"]);
}

#[test]
fn a_cluster_loses_an_agent_that_has_moved_without_leaving() {
    let mut network = two_clusters();
    network.join("m", "A");
    network.run(5 * S);

    network.start_member("m");
    network.join("m", "B");
    network.run(600 * S);
    assert_eq!(["A", "m", "B"].map(|name| network.alive_at(name)), ["Aa", "Bbm", "Bbm"]);
}

#[test]
fn a_refused_agent_joins_once_its_servers_are_gone() {
    let mut network = two_clusters();
    network.join("a", "B");
    network.run(S);
    assert_eq!(network.alive_at("a"), "Aa");

    network.members.remove("A");
    network.until(60 * S, |network| network.alive_at("a") == "a");
    network.join("a", "B");
    for _ in 0..100 {
        network.run(S);
        assert_eq!(["a", "B"].map(|name| network.alive_at(name)), ["Bab", "Bab"]);
    }
}

#[test]
fn news_that_came_before_the_old_servers_had_failed_is_fetched_again() {
    let mut network = two_clusters();
    network.members.remove("A");
    network.join("m", "a");
    network.run(S / 10);

    // One agent has already given up the old server, and passes the new one on.
    network.start_member("m:1");
    network.join("m", "B");
    let versions = Some(member("B").versions);
    let meta = encode_tags(4, &member("B:2").tags);
    let alive =
        Alive { incarnation: 1, node: "B".into(), addr: Some(address("B").ip()), port: 8301, meta, vsn: versions };
    network.post(address("a"), Input::Packet { from: address("m"), messages: vec![Packet::Alive(alive).encode()] });

    network.until(60 * S, |network| !network.alive_at("a").contains('A'));
    network.run(2 * S);
    assert_eq!(network.alive_at("a"), "Babm");
}

#[test]
fn an_agent_that_has_refused_the_new_servers_and_missed_their_join_asks_its_pool() {
    let mut network = two_clusters();
    network.join("m", "a");
    network.join("B", "a");
    network.run(S);
    network.members.remove("A");
    network.until(60 * S, |network| ["a", "m"].map(|name| network.alive_at(name)) == ["am", "am"]);

    network.cut.extend([(address("a"), address("m")), (address("m"), address("a"))]);
    network.join("m", "B");
    network.run(2 * S);
    assert_eq!(network.alive_at("a"), "am");

    network.cut.clear();
    network.run(4 * S);
    assert_eq!(network.alive_at("a"), "Babm");
}

/// Another cluster has got the address of the server `C`. Then `A`, the last server of `a`, has failed.
fn after_a_reused_address() -> Network {
    let mut network = two_clusters();
    network.start_member("C:1");
    network.join("C", "A");
    network.run(5 * S);

    network.members.remove("C");
    network.run(60 * S);
    network.start_member("C:2");
    network.join("C", "B");
    network.members.remove("A");
    network.run(200 * S);
    network
}

#[test]
fn an_agent_follows_only_the_address_of_its_last_server_at_first() {
    let mut network = after_a_reused_address();
    assert_eq!(network.alive_at("a"), "a");

    network.start_member("A:3");
    network.run(31 * S);
    assert_eq!(network.alive_at("a"), "Aa");
}

#[test]
fn an_agent_follows_the_address_of_any_server_in_the_end() {
    after_a_reused_address().until(600 * S, |network| network.alive_at("a").contains('C'));
}

#[test]
fn an_agent_that_gives_up_its_cluster_joins_another_and_takes_no_other_agent_along() {
    let mut network = two_clusters();
    network.join("m", "A");
    network.run(5 * S);

    network.call("m", |serf, now, out| serf.give_up_members(now, out));
    network.join("m", "B");
    network.run(S);
    assert!(network.alive_at("m").contains('B') && network.alive_at("B").contains('m'));

    network.call("m", |serf, now, out| serf.set_tags(now, member("m:2").tags, out).unwrap());
    network.run(600 * S);
    assert_eq!(["A", "m", "B"].map(|name| network.alive_at(name)), ["Aa", "Bbm", "Bbm"]);
}

/// The agent `a` has the server `A`. That stops after a second process with its name has run for this long.
fn follows_claimant(claimant: &str, seconds_beside: u32, other_servers: &[&str]) -> bool {
    let mut network = Network { now: S, ..Network::default() };
    for text in ["a:1", "A:1:5"].iter().chain(other_servers) {
        network.start_member(text);
        network.join(&text[..1], "a");
    }
    network.run(5 * S);

    network.start_at(address("z"), "z", Config::consul("A", member(claimant).tags), Box::new(Open), None);
    network.join("z", "a");
    network.run(seconds_beside * S);

    network.members.get_mut("A").unwrap().up = false;
    network.run(8 * S);
    network.members["a"].serf.member("A").unwrap().address == address("z")
}

#[test]
fn an_agent_without_a_running_server_follows_one_that_has_moved() {
    assert!(follows_claimant("A:1:5", 0, &[]));

    assert!(!follows_claimant("A:1:6", 0, &[]), "it has another history");
    assert!(!follows_claimant("A:1:5", 20, &[]), "it is a copy");
    assert!(!follows_claimant("A:1:5", 0, &["B:1:5"]), "the agent can wait");
}

#[test]
fn a_server_takes_its_name_back_from_a_copy() {
    for (agent, holder, claimant, moves) in [
        ("a:1:5", "A:1:6", "A:1:5", true),
        ("a:1:5", "A:1:out", "A:1:5", true),
        ("a", "A:1:6", "A:1:5", true),
        ("a:1:6", "A:1:6", "A:1:5", false),
        ("a:1:5", "A:1:5", "A:1:6", false),
        ("a:1:5", "A:1:5", "A:1:5", false),
    ] {
        let mut network = Network { now: S, ..Network::default() };
        for text in [agent, holder, "B:1:5"] {
            network.start_member(text);
            network.join(&text[..1], "a");
        }
        network.run(5 * S);

        network.start_at(address("z"), "z", Config::consul("A", member(claimant).tags), Box::new(Open), None);
        network.join("z", "a");
        network.run(5 * S);

        let known = network.members["a"].serf.member("A").unwrap();
        assert_eq!((known.address == address("z"), known.status), (moves, MemberStatus::Alive), "{agent} {holder}");
    }
}

#[test]
fn a_clone_that_leaves_does_not_take_its_original_along() {
    let mut network = two_clusters();
    network.start_at(address("z"), "z", Config::consul("a", member("a:1").tags), Box::new(Open), None);
    network.join("z", "A");
    network.run(5 * S);

    network.call("z", |serf, now, out| serf.leave(now, out).unwrap());
    for _ in 0..1000 {
        network.run(S / 100);
        assert_eq!(network.alive_at("A"), "Aa");
    }
    assert_eq!(network.members["z"].serf.standing(), SerfState::Left);
}
