//! The addresses of a pool that this member has refused to merge with.
//!
//! That pool may still list this member. If its probes were answered, it would do so for ever, and each probe and ack
//! would carry news and events across.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use super::message::MEMBERS_MAX;
use crate::delegate::Node;
use crate::io::Now;

/// Long enough for a large pool to declare this member dead, and to stop gossiping to it.
const LIFETIME: Duration = Duration::from_mins(3);

#[derive(Debug, Default)]
pub(super) struct Strangers {
    /// Each address has the time until which it is ignored.
    addresses: BTreeMap<SocketAddr, Now>,
    /// A member that the last refusal was about. If a rumor of it is allowed, the reason for that refusal has ended.
    witness: Option<Node>,
}

impl Strangers {
    pub(super) fn add(&mut self, now: Now, addresses: impl Iterator<Item = SocketAddr>, witness: Option<Node>) {
        self.addresses.retain(|_, until| now < *until);

        let room = MEMBERS_MAX.saturating_sub(self.addresses.len());
        self.addresses.extend(addresses.take(room).map(|address| (address, now + LIFETIME)));
        self.witness = witness;
    }

    pub(super) fn remove(&mut self, address: SocketAddr) {
        self.addresses.remove(&address);
        self.witness.take_if(|witness| witness.address == address);
    }

    pub(super) fn witness(&self) -> Option<&Node> {
        self.witness.as_ref()
    }

    pub(super) fn contains(&self, now: Now, address: SocketAddr) -> bool {
        // A socket that listens on `::` reports IPv4 senders as mapped addresses.
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        self.addresses.get(&address).is_some_and(|until| now < *until)
    }
}
