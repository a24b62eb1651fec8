//! The order of the servers. `sim` tests the detection of failures.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::StdRng;

use super::order::{Order, rebalance_pause};
use super::{Detector, Effect, Probe, Reply, Scope};
use crate::route::router::{Contact, KnownServer};

fn servers(names: &str) -> Vec<KnownServer> {
    let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    names
        .chars()
        .map(|name| KnownServer::new(name.to_string(), address(u16::try_from(u32::from(name)).unwrap()), true))
        .collect()
}

fn names(servers: &[KnownServer]) -> String {
    servers.iter().map(|server| server.name.as_str()).collect()
}

fn knowing(known: &str, seed: u64) -> (Order, StdRng) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut list = Order::default();
    list.follow(servers(known), &mut rng);
    (list, rng)
}

#[test]
fn agents_spread_over_the_servers() {
    let mut asked: BTreeMap<String, u32> = BTreeMap::new();
    for seed in 0..300 {
        let (list, _) = knowing("abc", seed);
        *asked.entry(list.servers()[0].name.clone()).or_default() += 1;
    }
    assert_eq!(asked.len(), 3);
    assert!(asked.values().all(|times| (70..130).contains(times)), "{asked:?}");
}

#[test]
fn known_servers_keep_their_order_and_new_ones_are_appended() {
    let (mut list, mut rng) = knowing("abcd", 1);
    let before = names(list.servers());
    list.follow(servers("zdcxa"), &mut rng);
    let after = names(list.servers());
    assert_eq!(after[..3], before.replace('b', ""));
    assert!(matches!(&after[3..], "zx" | "xz"), "{after}");
    // A changed address is adopted, and a name that occurs twice counts once.
    let mut moved = servers("aa");
    moved[0].address.set_port(1);
    list.follow(moved.clone(), &mut rng);
    assert_eq!(list.servers(), &moved[..1]);
    list.follow(Vec::new(), &mut rng);
    assert_eq!(list.servers(), []);
}

#[test]
fn a_failed_server_goes_to_the_back_once() {
    let (mut list, _) = knowing("abc", 1);
    let before = names(list.servers());
    // Two calls failed with the same server.
    let first = list.servers()[0].address;
    list.failed(first);
    list.failed(first);
    assert_eq!(names(list.servers()), format!("{}{}", &before[1..], &before[..1]));
}

#[test]
fn news_from_gossip_outdate_a_probe() {
    let server = servers("a").remove(0);
    let after = |reply, was_alive, is_alive| {
        let mut detector = Detector::new(Scope::Wan);
        let mut rng = StdRng::seed_from_u64(1);
        detector.follow(vec![KnownServer { is_alive: was_alive, ..server.clone() }], &mut rng);
        detector.take_reply(server.address, reply, Duration::ZERO);

        detector.follow(vec![KnownServer { is_alive, ..server.clone() }], &mut rng);
        detector.servers()[0].contact
    };

    let pong = Reply::Pong { leader: Some(server.address) };
    assert_eq!(after(pong, false, false), Contact::Responds);
    assert_eq!(after(pong, true, false), Contact::Unknown);
    assert_eq!(after(Reply::PingRefused, true, false), Contact::Unreachable);
    assert_eq!(after(Reply::PingRefused, false, true), Contact::Unknown);
}

#[test]
fn an_agent_rebalances_only_to_a_server_that_answers() {
    let moves = |seed, reply| {
        let mut detector = Detector::new(Scope::Lan);
        let mut rng = StdRng::seed_from_u64(seed);
        detector.follow(servers("abcde"), &mut rng);
        detector.rebalance(Duration::ZERO, &mut rng);

        let [Effect::Send(pinged, Probe::Ping)] = detector.tick(Duration::ZERO, |_| None).effects[..] else { panic!() };
        detector.take_reply(pinged, reply, Duration::ZERO);
        detector.servers()[0].address == pinged
    };

    let pong = Reply::Pong { leader: Some(servers("a")[0].address) };
    assert!((0..20).all(|seed| moves(seed, pong) && !moves(seed, Reply::Pong { leader: None })));
}

#[test]
fn a_silence_counts_from_the_last_byte() {
    let [start, heard, now] = [0, 4, 5].map(Duration::from_secs);
    let server = servers("a")[0].address;
    let mut detector = Detector::new(Scope::Lan);
    detector.begin_waiting(server, true, start);
    detector.tick(start, |_| None);
    detector.tick(heard, |_| None);

    detector.tick(now, |_| Some(heard));
    assert_eq!((detector.contact(server), detector.silent_since(server)), (Contact::Silent, heard));
}

#[test]
fn large_clusters_rebalance_more_rarely() {
    let seconds = |(nodes, servers)| [0.0, 1.0].map(|jitter| rebalance_pause(nodes, servers, jitter).as_secs());

    assert_eq!([(10, 0), (10, 3), (10_000, 5)].map(seconds), [[120, 180]; 3]);
    // Consul's values: about 5 minutes and about 26 minutes.
    assert_eq!([(100_000, 5), (99_995, 1)].map(seconds), [[312; 2], [1562; 2]]);
    assert!(seconds((usize::MAX, 1))[0] > 1 << 20);
}
