//! Lets a server find out that it runs on a copy of another one's data directory.
//!
//! Both would have a vote under one node ID, so two leaders could be elected. A copy cannot be told from a server that
//! has moved, unless the original still answers at the address in Raft's configuration.
//!
//! Invariants: a server gives up its vote only while it has no leader. The original must have a leader, and have caught up.

use std::sync::Weak;
use std::time::Duration;

use super::Introduction;
use crate::{Inbox, Request, Shared};

const INTERVAL: Duration = Duration::from_millis(500);

impl Introduction {
    /// The old address may lead to this very process, or to another server by now.
    fn is_original_of(&self, own: &Introduction) -> bool {
        self.is_current && self.id == own.id && self.cluster == own.cluster && self.address != own.address
    }
}

/// Runs until the server is dropped. It asks only while this server has no leader, and is listed at another address.
pub(crate) async fn look_for_original(shared: Weak<Shared>, inbox: Inbox) {
    let Some(mut position) = shared.upgrade().map(|shared| shared.position.subscribe()) else { return };

    while position.wait_for(|position| position.leader.is_none()).await.is_ok() {
        tokio::time::sleep(INTERVAL).await;
        let Some(shared) = shared.upgrade() else { return };
        let Some(address) = other_address(&shared) else { continue };

        let own = Introduction::of(&shared);
        let dialer = shared.config.dialer.clone();
        drop(shared);

        if Introduction::ask(&address, &dialer).await.is_ok_and(|other| other.is_original_of(&own)) {
            inbox.offer(Request::OriginalRuns { address });
        }
    }
}

fn other_address(shared: &Shared) -> Option<String> {
    let position = shared.position.borrow();
    let listed = position.configuration.peer(&shared.config.node_id)?;

    (position.leader.is_none() && listed.address != shared.config.address).then(|| listed.address.clone())
}

#[cfg(test)]
mod tests {
    use super::Introduction;

    #[test]
    fn only_another_current_process_with_our_identity_is_an_original() {
        let own = Introduction { id: "a".into(), cluster: 7, address: "new".into(), ..Default::default() };
        let original = || Introduction { address: "old".into(), is_current: true, ..own.clone() };
        let answers = [
            original(),
            Introduction { id: "b".into(), ..original() },
            Introduction { cluster: 8, ..original() },
            Introduction { address: "new".into(), ..original() },
            Introduction { is_current: false, ..original() },
        ];

        assert_eq!(answers.map(|answer| answer.is_original_of(&own)), [true, false, false, false, false]);
    }
}
