//! The order in which an agent tries the servers of a datacenter. Each agent has its own random order.
//!
//! The first server of the list is used until it fails or the list is shuffled. So connections are reused, while the
//! agents of a cluster are still spread over its servers.
//!
//! Invariants: the list has exactly the servers that [`Order::follow`] was given last, each once; time and
//! randomness are arguments.
//! Not here: sending requests. The caller reports the result.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::time::Duration;

use rand::Rng;
use rand::seq::SliceRandom as _;
use tokio::time::Instant;

use crate::route::router::{Contact, KnownServer};

/// The shortest time between two shuffles.
const REBALANCE_MIN: Duration = Duration::from_secs(120);
/// A random part of this is added, so that agents started together do not change servers together.
const REBALANCE_JITTER: Duration = Duration::from_secs(60);
/// The shortest time between shuffles is also this times the agents, divided by the servers. So a server gets at most
/// 64 new connections a second, however many agents there are.
const REBALANCE_PER_NODE: Duration = Duration::from_micros(15_625);

/// The servers in the order in which they are tried.
#[derive(Clone, Debug)]
pub(crate) struct Order {
    servers: Vec<KnownServer>,
    rebalance_at: Instant,
}

impl Order {
    #[must_use]
    pub(crate) fn new(now: Instant) -> Order {
        Order { servers: Vec::new(), rebalance_at: now + REBALANCE_MIN }
    }

    /// All servers, in the order in which they are tried.
    #[must_use]
    pub(crate) fn servers(&self) -> &[KnownServer] {
        &self.servers
    }

    /// Updates the list. Known servers keep their position. New ones are added at the end in random order, so that not
    /// all agents turn to a new server at once.
    pub(crate) fn follow(&mut self, mut now_known: Vec<KnownServer>, rng: &mut impl Rng) {
        let mut seen = HashSet::new();
        now_known.retain(|server| seen.insert(server.name.clone()));
        self.servers.retain_mut(|server| {
            let Some(place) = now_known.iter().position(|known| known.name == server.name) else { return false };
            let known = now_known.swap_remove(place);
            // A probe says nothing about another address. If gossip has changed its mind, only silence stays true.
            let is_unchanged =
                known.is_alive == server.is_alive || !known.is_alive && server.contact == Contact::Silent;
            let contact = if known.address == server.address && is_unchanged { server.contact } else { known.contact };
            let leads = server.leads && known.address == server.address;
            *server = KnownServer { contact, leads, ..known };
            true
        });
        now_known.shuffle(rng);
        self.servers.append(&mut now_known);
    }

    /// Moves a failed server to the end.
    pub(crate) fn failed(&mut self, address: SocketAddr) {
        self.servers.sort_by_key(|server| server.address == address);
        self.servers.iter_mut().for_each(|server| server.leads &= server.address != address);
    }

    pub(crate) fn set_leader(&mut self, address: Option<SocketAddr>) {
        self.servers.iter_mut().for_each(|server| server.leads = Some(server.address) == address);
    }

    pub(crate) fn set_contact(&mut self, address: SocketAddr, contact: Contact) {
        for server in self.servers.iter_mut().filter(|server| server.address == address) {
            server.contact = contact;
        }
    }

    pub(crate) fn shuffle(&mut self, rng: &mut impl Rng) {
        self.servers.shuffle(rng);
    }

    /// When the list is to be shuffled next.
    #[must_use]
    pub(crate) fn rebalance_at(&self) -> Instant {
        self.rebalance_at
    }

    /// Proposes a new order. The caller tries its servers in turn, and passes the first one that answers to
    /// [`settle`](Order::settle). If none does, the order stays as it is. `nodes` is the number of members in the
    /// pool.
    pub(crate) fn propose(&mut self, now: Instant, nodes: usize, rng: &mut impl Rng) -> Vec<KnownServer> {
        self.rebalance_at = now + self.pause(nodes, rng);
        let mut order = self.servers.clone();
        order.shuffle(rng);
        order
    }

    /// Adopts a proposed order, starting with the server that answered; those before it move to the end. `false` if
    /// that server is gone.
    pub(crate) fn settle(&mut self, mut order: Vec<KnownServer>, answered: usize) -> bool {
        let Some(chosen) = order.get(answered) else { return false };
        if !self.servers.iter().any(|server| server.name == chosen.name) {
            return false;
        }
        order.rotate_left(answered);
        let rank = |server: &KnownServer| order.iter().position(|ranked| ranked.name == server.name);
        // Servers that were added meanwhile have no rank and stay at the end.
        self.servers.sort_by_key(|server| rank(server).unwrap_or(usize::MAX));
        true
    }

    fn pause(&self, nodes: usize, rng: &mut impl Rng) -> Duration {
        let least = REBALANCE_MIN + rng.random_range(Duration::ZERO..REBALANCE_JITTER);
        let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
        match u32::try_from(self.servers.len()) {
            Ok(servers @ 1..) => (REBALANCE_PER_NODE.saturating_mul(nodes) / servers).max(least),
            _ => least,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::{Ipv4Addr, SocketAddr};
    use std::time::Duration;

    use rand::SeedableRng as _;
    use rand::rngs::StdRng;
    use tokio::time::Instant;

    use super::{Contact, KnownServer, Order};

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
        let mut list = Order::new(Instant::now());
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
        let after = |contact, (was_alive, is_alive)| {
            let (mut list, mut rng) = knowing("", 1);
            let server = servers("a").remove(0);
            list.follow(vec![KnownServer { is_alive: was_alive, ..server.clone() }], &mut rng);
            list.set_contact(server.address, contact);
            list.follow(vec![KnownServer { is_alive, ..server }], &mut rng);
            list.servers()[0].contact
        };
        assert_eq!(after(Contact::Responds, (false, false)), Contact::Responds);
        assert_eq!(after(Contact::Responds, (true, false)), Contact::Unknown);
        assert_eq!(after(Contact::Silent, (true, false)), Contact::Silent);
        assert_eq!(after(Contact::Silent, (false, true)), Contact::Unknown);
    }

    #[test]
    fn a_new_order_starts_with_the_responding_server() {
        let (mut list, mut rng) = knowing("abcde", 1);
        let before = names(list.servers());
        let order = list.propose(Instant::now(), 5, &mut rng);
        assert_eq!(names(list.servers()), before, "nothing moves before a peer has answered");
        let proposed = names(&order);
        assert_ne!(proposed, before);
        // Meanwhile, one of the proposed servers is removed and another is added.
        let gone = &proposed[4..];
        list.follow(servers(&"abcdef".replace(gone, "")), &mut rng);
        assert!(list.settle(order, 2));
        assert_eq!(names(list.servers()), format!("{}{}f", &proposed[2..4], &proposed[..2]));
    }

    #[test]
    fn a_new_order_whose_first_is_gone_is_not_taken() {
        let (mut list, mut rng) = knowing("abc", 1);
        let order = list.propose(Instant::now(), 3, &mut rng);
        let left = "abc".replace(&order[0].name, "");
        list.follow(servers(&left), &mut rng);
        let before = names(list.servers());
        assert!(!list.settle(order.clone(), 0));
        assert!(!list.settle(order, 3), "no peer has answered");
        assert_eq!(names(list.servers()), before);
    }

    #[test]
    fn large_clusters_shuffle_more_rarely() {
        let now = Instant::now();
        let check = |known: &str, nodes: usize, least: u64, most: u64| {
            for seed in 0..50 {
                let (mut list, mut rng) = knowing(known, seed);
                list.propose(now, nodes, &mut rng);
                let pause = list.rebalance_at() - now;
                let range = Duration::from_secs(least)..=Duration::from_secs(most);
                assert!(range.contains(&pause), "{known} {nodes}: {pause:?}");
            }
        };
        check("", 10, 120, 180);
        check("abc", 10, 120, 180);
        check("abcde", 10_000, 120, 180);
        // Consul's values: about 5 minutes and about 26 minutes.
        check("abcde", 100_000, 312, 313);
        check("a", 99_995, 1562, 1563);
        check("a", usize::MAX, 1 << 20, u64::MAX / 2);
    }
}
