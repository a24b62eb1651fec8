//! Where the other servers are. A copy of a disk has the node ID of its original, so an ID alone names no process.
//!
//! A member of Raft's configuration is at its configured address. It moves only to an address that our own gossip has
//! heard, and only while the configured one does not answer with its node ID. Messages go to that one address, and
//! count only if they come from there.
//!
//! Invariants: no message changes the address of a member. A server that has found its original takes no part in Raft.
//!
//! Not here: the probes themselves (`server::transport`), and storing a new address (`leader::raft_membership`).

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use state::State;

use crate::{Configuration, Error, Moment, Outgoing, PEERS_MAX, Peer, RaftMessage, Replica, number_of};

const SEARCH_INTERVAL_NS: i64 = 500_000_000;
/// An address from which a message has come within this time counts as answering. It covers two heartbeats.
const HEARD_NS: i64 = 3_000_000_000;
const FORGOTTEN_NS: i64 = 15_000_000_000;
/// A single copy stays silent for this long after its original has stopped, which may only restart. Gossip waits as long.
const COPY_SILENCE_NS: i64 = 30_000_000_000;
/// A server that has moved looks for its original at this interval, for a day after its start. The old machine may only be off.
const WATCH_INTERVAL_NS: i64 = 5_000_000_000;
const WATCH_NS: i64 = 24 * 3600 * 1_000_000_000;
const SENDERS_MAX: usize = 4 * PEERS_MAX;

/// The addresses at which to look for a server, best first. Report each result to [`Replica::take_search`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Search {
    pub number: u64,
    pub addresses: Vec<String>,
}

/// What the process at an address says about itself. All is empty if its release is older than 0.9.2.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Occupant {
    pub id: String,
    /// It differs from the address that was asked if that is an alias.
    pub address: String,
    pub cluster: u64,
    /// It has a leader, and has caught up.
    pub is_current: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Addresses {
    /// What gossip has heard. A server may have several.
    gossiped: Vec<(u64, String)>,
    moves: BTreeMap<u64, Move>,
    /// Where the last accepted message of each server has come from, and when.
    senders: BTreeMap<u64, (String, Moment)>,
    /// The members in whose name a message has come from elsewhere. The configured address may be an alias of that.
    doubted: Vec<u64>,
    searching: Vec<u64>,
    next_search: Moment,
    /// This server is a copy, and its original has answered at that time.
    original_seen: Option<Moment>,
    /// Other members were copied too. Such copies are meant as another cluster, and replace no original.
    has_fellow_copies: bool,
    next_watch: Moment,
    twins: Option<Twins>,
}

/// Two processes with the ID of one member, which have each had a leader.
#[derive(Debug)]
struct Twins {
    addresses: [String; 2],
    seen_at: Moment,
}

#[derive(Debug)]
struct Move {
    configured: String,
    to: String,
}

impl Addresses {
    /// `None` unless the server is a member.
    pub(crate) fn of_member<'a>(&'a self, number: u64, configuration: &'a Configuration) -> Option<&'a str> {
        let configured = &configuration.peers.get(&number)?.address;
        let moved = self.moves.get(&number).filter(|moved| moved.configured == *configured);

        Some(moved.map_or(configured, |moved| &moved.to))
    }

    pub(crate) fn last_sender(&self, number: u64) -> Option<&str> {
        self.senders.get(&number).map(|(address, _)| address.as_str())
    }

    pub(crate) fn set_gossiped(&mut self, gossiped: Vec<(u64, String)>) {
        self.gossiped = gossiped;
        self.next_search = Moment::default();
    }

    /// Whether a message in this server's name counts.
    pub(crate) fn admit(&mut self, number: u64, address: &str, configuration: &Configuration, now: Moment) -> bool {
        if self.of_member(number, configuration).is_some_and(|known| known != address) {
            if !self.doubted.contains(&number) {
                self.doubted.push(number);
            }
            return false;
        }

        let has_room = self.senders.len() < SENDERS_MAX;
        match self.senders.get_mut(&number) {
            Some((known, heard_at)) if known == address => *heard_at = now,
            None if !has_room => {}
            _ => drop(self.senders.insert(number, (address.to_owned(), now))),
        }
        true
    }

    /// The search for a member that may be elsewhere.
    pub(crate) fn search(&self, number: u64, configuration: &Configuration) -> Option<Search> {
        let configured = configuration.peers.get(&number)?.address.as_str();
        let gossiped = self.gossiped.iter().filter(|(of, _)| *of == number).map(|(_, address)| address.as_str());

        let mut addresses = vec![configured.to_owned()];
        for address in self.of_member(number, configuration).into_iter().chain(gossiped) {
            if !addresses.iter().any(|known| known == address) {
                addresses.push(address.to_owned());
            }
        }
        (addresses.len() > 1 || self.doubted.contains(&number)).then_some(Search { number, addresses })
    }

    /// Moves the member to the first address that has answered with its ID. `is_needed` says that the process in use is
    /// part of the only majority. An original that returns lacks what that one has acknowledged, so it must wait.
    pub(crate) fn settle(
        &mut self,
        Search { number, addresses }: &Search,
        occupants: &[Option<Occupant>],
        configuration: &Configuration,
        is_needed: bool,
        now: Moment,
    ) {
        let Some(configured) = configuration.peers.get(number).map(|peer| &peer.address) else { return };
        if addresses.first() != Some(configured) {
            return;
        }

        let current = self.of_member(*number, configuration).unwrap_or(configured);
        let sender = self.senders.get(number).filter(|(_, heard_at)| now.since_ns(*heard_at) < HEARD_NS);
        let is_heard = sender.is_some_and(|(address, _)| address == current);
        if is_heard && is_needed {
            return;
        }

        let answers = || addresses.iter().zip(occupants);
        let named = answers().find_map(|(address, occupant)| match occupant {
            Some(occupant) if number_of(&occupant.id) == *number => Some(&occupant.address),
            _ => (is_heard && address == current).then_some(address),
        });
        // Compat: an older release tells no ID, so gossip decides.
        let mut unnamed = answers().skip(1).filter(|(_, it)| it.as_ref().is_some_and(|it| it.id.is_empty()));

        match named.or_else(|| Some(unnamed.next_back()?.0)) {
            Some(to) if to == configured => drop(self.moves.remove(number)),
            Some(to) => drop(self.moves.insert(*number, Move { configured: configured.clone(), to: to.clone() })),
            None => {}
        }
    }

    /// A leader sends to one address for each ID, so two processes that are both current have different leaders.
    fn note_twins(&mut self, number: u64, occupants: &[Option<Occupant>], cluster: u64, now: Moment) {
        let is_twin = |it: &&Occupant| number_of(&it.id) == number && it.cluster == cluster && it.is_current;
        let mut addresses = occupants.iter().flatten().filter(is_twin).map(|it| &it.address);

        if let Some(one) = addresses.next()
            && let Some(other) = addresses.find(|other| *other != one)
        {
            self.twins = Some(Twins { addresses: [one.clone(), other.clone()], seen_at: now });
        }
    }

    fn note_original(&mut self, me: u64, configuration: &Configuration, now: Moment) {
        let is_elsewhere = |(number, address): &(u64, String)| {
            *number != me && configuration.peers.get(number).is_some_and(|peer| peer.address != *address)
        };

        self.original_seen = Some(now);
        self.has_fellow_copies |= self.gossiped.iter().any(is_elsewhere);
    }

    fn forget_silent_original(&mut self, now: Moment) {
        self.original_seen.take_if(|seen| !self.has_fellow_copies && now.since_ns(*seen) > COPY_SILENCE_NS);
    }

    fn is_copy(&self) -> bool {
        self.original_seen.is_some()
    }
}

impl Replica {
    /// Takes the servers that gossip has heard of, also those that it refuses because another one has their name.
    pub fn set_gossiped(&mut self, servers: Vec<Peer>) {
        let gossiped = servers.into_iter().map(|server| (number_of(&server.id), server.address));
        self.addresses.set_gossiped(gossiped.collect());
    }

    /// Whether a message from the process at this address counts. Call it before [`Replica::step`].
    pub fn admits(&mut self, parcel: &RaftMessage, address: &str, now: Moment) -> bool {
        let configuration = &self.node.store().configuration;
        !self.addresses.is_copy() && self.addresses.admit(parcel.message.from, address, configuration, now)
    }

    /// The members that are not at their configured addresses.
    #[must_use]
    pub fn moved_servers(&self) -> BTreeMap<u64, String> {
        let configuration = self.configuration();
        let moved = configuration.peers.iter().filter_map(|(number, peer)| {
            let is_own = *number == self.me;
            let address =
                if is_own { &self.settings.address } else { self.addresses.of_member(*number, configuration)? };

            (address != peer.address).then(|| (*number, address.to_owned()))
        });
        moved.collect()
    }

    /// Sends a message. The address of `peer` is used only for a server that is no member, and has sent nothing.
    pub(crate) fn post(&mut self, number: u64, mut peer: Peer, parcel: RaftMessage, state: Option<State>) {
        if self.addresses.is_copy() {
            return;
        }

        let known = self.addresses.of_member(number, self.configuration());
        if let Some(address) = known.or_else(|| self.addresses.last_sender(number)) {
            address.clone_into(&mut peer.address);
        }
        self.outbox.send(Outgoing { peer, number, parcel, state });
    }

    /// The searches that are due. Each server has at most one under way.
    pub(crate) fn start_searches(&mut self, now: Moment) -> Vec<Search> {
        if now < self.addresses.next_search {
            return Vec::new();
        }

        let for_original = self.search_for_original(now);
        let configuration = &self.node.store().configuration;
        let others = configuration.peers.keys().filter(|number| **number != self.me);
        let searches = others.filter_map(|number| self.addresses.search(*number, configuration));
        let mut searches: Vec<_> = searches.chain(for_original).collect();
        searches.retain(|search| !self.addresses.searching.contains(&search.number));

        let addresses = &mut self.addresses;
        addresses.next_search = now.after_ns(SEARCH_INTERVAL_NS);
        addresses.searching.extend(searches.iter().map(|search| search.number));
        addresses.doubted.clear();

        let is_configured = |number: &u64, moved: &mut Move| {
            configuration.peers.get(number).is_some_and(|peer| peer.address == moved.configured)
        };
        addresses.moves.retain(is_configured);
        addresses.senders.retain(|_, (_, heard_at)| now.since_ns(*heard_at) < FORGOTTEN_NS);
        addresses.twins.take_if(|twins| now.since_ns(twins.seen_at) > FORGOTTEN_NS);
        addresses.forget_silent_original(now);
        searches
    }

    /// A copy cannot tell itself from a server that has moved, unless the original still answers.
    fn search_for_original(&mut self, now: Moment) -> Option<Search> {
        let own = &self.node.store().configuration;
        let configured = &own.peers.get(&self.me)?.address;
        let search = |address: &String| Some(Search { number: self.me, addresses: vec![address.clone()] });
        if *configured != self.settings.address {
            return search(configured).filter(|_| self.leader().is_none());
        }

        let is_watching = now.since_ns(self.started) < WATCH_NS || self.addresses.twins.is_some();
        let former = own.moved_from.get(&self.me).filter(|_| is_watching && self.addresses.next_watch <= now)?;
        self.addresses.next_watch = now.after_ns(WATCH_INTERVAL_NS);
        search(former)
    }

    /// The addresses of a server and its copy, if both have a leader. The copies have started while the originals were off.
    #[must_use]
    pub fn serving_twins(&self) -> Option<&[String; 2]> {
        self.addresses.twins.as_ref().map(|twins| &twins.addresses)
    }

    /// Takes what has answered at each address of a search.
    pub fn take_search(&mut self, search: &Search, occupants: &[Option<Occupant>], now: Moment) -> Result<(), Error> {
        self.addresses.searching.retain(|number| *number != search.number);
        if search.number == self.me {
            return self.meet_occupant_of_own_address(occupants.iter().flatten().next(), now);
        }

        self.addresses.note_twins(search.number, occupants, self.node.store().configuration.cluster, now);
        let is_needed = self.needs_for_majority(search.number, HEARD_NS, now);
        self.addresses.settle(search, occupants, &self.node.store().configuration, is_needed, now);
        Ok(())
    }

    fn meet_occupant_of_own_address(&mut self, occupant: Option<&Occupant>, now: Moment) -> Result<(), Error> {
        let own = &self.node.store().configuration;
        let original = occupant.filter(|it| {
            number_of(&it.id) == self.me && it.cluster == own.cluster && it.address != self.settings.address
        });
        let original = original.filter(|it| it.is_current || self.addresses.is_copy());
        let Some(original) = original else { return Ok(()) };
        let has_leader = self.leader().is_some();

        // A move that the configuration has is final. An election must not turn the server into a copy.
        if own.peers.get(&self.me).is_none_or(|peer| peer.address == self.settings.address) {
            let addresses = [self.settings.address.clone(), original.address.clone()];
            self.addresses.twins = has_leader.then_some(Twins { addresses, seen_at: now });
            return Ok(());
        }
        if has_leader || own.is_sole_voter(self.me) {
            return Ok(());
        }

        self.addresses.note_original(self.me, own, now);
        self.meet_original(&original.address, now)
    }

    /// Whether this server has found its original, and so takes no part in Raft.
    pub(crate) fn is_copy(&self) -> bool {
        self.addresses.is_copy()
    }
}
