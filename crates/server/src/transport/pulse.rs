//! Finds out whether the leader's process runs, by a question on a new connection. Its replica's thread is not involved.
//!
//! Invariants: silence is reported as nothing, so only the election timeout decides about a frozen leader.

use std::io::{self, ErrorKind};

use replica::{Peer, number_of};

use super::{CONNECT_WAIT, Handshake, RaftReceiver, exchange, within};
use crate::Request;

impl RaftReceiver {
    /// A closed connection alone may come from a firewall or an idle timeout.
    pub(super) async fn check_after_close(&self, peer: &Handshake) {
        if self.links.last_leader_is(&peer.id)
            && !self.is_from_copy(peer)
            && self.take_pulse(&peer.address).await.is_err_and(|error| error.kind() != ErrorKind::TimedOut)
        {
            self.inbox.offer(Request::Gone { number: number_of(&peer.id) });
        }
    }

    pub(crate) async fn check_silent(self, leader: Peer) {
        let number = number_of(&leader.id);
        let address = self.view.borrow().address_of(&leader).to_owned();
        if self.take_pulse(&address).await.is_ok() {
            self.inbox.offer(Request::Runs { number });
        }
    }

    async fn take_pulse(&self, address: &str) -> io::Result<()> {
        within(CONNECT_WAIT, exchange(address, &Handshake::question(), &self.dialer)).await.map(drop)
    }
}
