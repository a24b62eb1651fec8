//! Asks the peers of a deposed leader where its term has ended. A firewall may keep the next leader from telling it.

use std::time::Duration;

use replica::{Peer, UNDECIDED_NS};

use super::{Introduction, RaftReceiver};
use crate::Request;

const INTERVAL: Duration = Duration::from_millis(100);

impl RaftReceiver {
    /// Runs until the peer knows the end, or the proposals have stopped waiting for it.
    pub(crate) async fn ask_for_term_end(self, peer: Peer, cluster: u64, term: u64) {
        let address = self.view.borrow().address_of(&peer).to_owned();
        let knows = |told: &Introduction| told.id == peer.id && told.cluster == cluster && told.term_end.term == term;
        let asking = async {
            loop {
                if let Some(told) = Introduction::ask(&address, &self.dialer).await.ok().filter(knows) {
                    return told.term_end;
                }
                tokio::time::sleep(INTERVAL).await;
            }
        };

        if let Ok(end) = tokio::time::timeout(Duration::from_nanos(UNDECIDED_NS.unsigned_abs()), asking).await {
            self.inbox.offer(Request::TermEnded(end));
        }
    }
}
