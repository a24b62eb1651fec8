//! Server addresses from connections and from gossip. They let us reach a moved server before the raft configuration is
//! updated, and let a server without a configuration reply to its peers.
//!
//! Invariants: an address stays while messages arrive from it. So neither outdated gossip nor a copy of a running server
//! redirects its messages. If two servers have one ID, the one in the raft configuration wins, once a majority
//! answers without both.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::CONNECTIONS_MAX;

/// Twice the longest interval of heartbeats.
const SILENCE_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Default)]
pub(crate) struct PeerAddresses(Arc<Mutex<HashMap<u64, Known>>>);

#[derive(Debug)]
struct Known {
    address: String,
    /// When the last message has come over a connection that is still open.
    heard_at: Option<Instant>,
    /// Another address from which a message has come meanwhile, and when.
    claimant: Option<(String, Instant)>,
}

impl PeerAddresses {
    /// Notes an address that gossip tells.
    pub(crate) fn note(&self, number: u64, address: &str, now: Instant) {
        self.offer(number, address, None, now);
    }

    /// Notes a message from a server that claims this address.
    pub(super) fn hear(&self, number: u64, address: &str, now: Instant) {
        self.offer(number, address, Some(now), now);
    }

    pub(super) fn note_closed(&self, number: u64, address: &str) {
        if let Some(known) = self.0.lock().get_mut(&number) {
            known.heard_at.take_if(|_| known.address == address);
            known.claimant.take_if(|(claimed, _)| claimed == address);
        }
    }

    fn offer(&self, number: u64, address: &str, heard_at: Option<Instant>, now: Instant) {
        let mut all = self.0.lock();
        let has_room = all.len() < CONNECTIONS_MAX;

        match all.get_mut(&number) {
            Some(known) if known.address == address => known.heard_at = heard_at.or(known.heard_at),
            Some(known) if known.heard_at.is_some_and(|at| now < at + SILENCE_MAX) => {
                known.claimant = heard_at.map(|at| (address.to_owned(), at)).or(known.claimant.take());
            }
            None if !has_room => {}
            _ => drop(all.insert(number, Known { address: address.to_owned(), heard_at, claimant: None })),
        }
    }

    /// Where to reach a server that has this address in the raft configuration.
    pub(crate) fn address(&self, number: u64, configured: &str) -> String {
        let mut all = self.0.lock();
        let Some(known) = all.get(&number) else { return configured.to_owned() };
        let Some(&(_, claimed_at)) = known.claimant.as_ref().filter(|(address, _)| address == configured) else {
            return known.address.clone();
        };

        // The original lacks what its copy has acknowledged. Its repair needs a majority of the others.
        let answers = |(other, peer): &(&u64, &Known)| **other != number && peer.heard_at >= Some(claimed_at);
        if all.iter().filter(answers).count() < all.len() / 2 {
            return known.address.clone();
        }

        all.insert(number, Known { address: configured.to_owned(), heard_at: Some(claimed_at), claimant: None });
        configured.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, PeerAddresses, SILENCE_MAX};

    #[test]
    fn an_address_stays_while_messages_arrive_from_it() {
        let addresses = PeerAddresses::default();
        let now = Instant::now();
        let current = || addresses.address(1, "old");

        addresses.note(1, "old", now);
        addresses.hear(1, "new", now);
        addresses.note(1, "old", now);
        addresses.hear(1, "copy", now);
        assert_eq!(current(), "new");

        addresses.hear(1, "moved", now + SILENCE_MAX);
        assert_eq!(current(), "moved");

        addresses.note_closed(1, "moved");
        addresses.note(1, "gossiped", now + SILENCE_MAX);
        assert_eq!(current(), "gossiped");
    }

    #[test]
    fn the_server_of_the_configuration_displaces_its_copy() {
        let addresses = PeerAddresses::default();
        let now = Instant::now();
        let after = |heard| {
            addresses.hear(1, heard, now);
            addresses.address(1, "original")
        };

        assert_eq!(["copy", "original", "copy"].map(after), ["copy", "original", "original"]);
    }

    #[test]
    fn a_copy_stays_while_the_majority_needs_it() {
        let addresses = PeerAddresses::default();
        let now = Instant::now();
        let later = now + SILENCE_MAX / 10;

        addresses.hear(2, "lost leader", now);
        addresses.hear(1, "copy", now);
        addresses.hear(1, "original", later);
        assert_eq!(addresses.address(1, "original"), "copy");

        addresses.hear(2, "lost leader", later);
        assert_eq!(addresses.address(1, "original"), "original");
    }
}
