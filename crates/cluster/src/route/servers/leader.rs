//! Finds the leader for a busy client agent, so that its calls need not be forwarded.
//!
//! Quiet agents stay with their own server. Otherwise the leader would have a connection to every agent of a fleet.
//!
//! Invariants: calls go straight to a server only after it has said itself that it leads. So an agent that cannot reach
//! the leader keeps using a follower.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};

use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::{PROBE_INTERVAL, Servers};
use crate::Route;
use crate::route::router::KnownServer;

/// An agent is busy while this many calls need the leader within one [`PROBE_INTERVAL`].
const BUSY_CALLS: u32 = 20;

/// Counts the calls that need the leader.
#[derive(Debug, Default)]
pub(super) struct Demand {
    calls: AtomicU32,
    reached: Notify,
}

impl Demand {
    /// Returns once the agent is busy.
    async fn busy(&self) {
        loop {
            let began = Instant::now();
            let reached = self.reached.notified();
            self.calls.store(0, Ordering::Relaxed);
            reached.await;
            if began.elapsed() <= PROBE_INTERVAL {
                return;
            }
        }
    }

    /// Waits for one interval, and says whether the agent was busy in it.
    async fn stays_busy(&self) -> bool {
        self.calls.store(0, Ordering::Relaxed);
        sleep(PROBE_INTERVAL).await;
        self.calls.load(Ordering::Relaxed) >= BUSY_CALLS
    }
}

impl Servers {
    pub(crate) fn count_leader_call(&self) {
        let Demand { calls, reached } = &self.0.demand;
        // Checking first keeps the calls of a busy agent from contending for the counter.
        if calls.load(Ordering::Relaxed) < BUSY_CALLS && calls.fetch_add(1, Ordering::Relaxed) + 1 == BUSY_CALLS {
            reached.notify_waiters();
        }
    }
}

impl Route {
    pub(super) async fn follow_leader(&self, servers: &Servers) {
        loop {
            servers.0.demand.busy().await;
            let (mut leader, mut is_busy) = (None, true);
            // An agent also becomes quiet if its calls hang at a frozen leader. So the last step is a check.
            loop {
                leader = self.find_leader(servers, leader).await.filter(|_| is_busy);
                servers.reorder(|order| order.set_leader(leader));
                if !is_busy {
                    break;
                }
                is_busy = servers.0.demand.stays_busy().await;
            }
        }
    }

    /// If the last leader does not answer, the calls that wait for it move to another server.
    async fn find_leader(&self, servers: &Servers, last: Option<SocketAddr>) -> Option<SocketAddr> {
        let asked = last.or_else(|| servers.pick())?;
        let Some(named) = self.leader_named_by(asked).await else {
            if last.is_some() {
                servers.failed(asked);
                servers.set_contact(asked, false);
            }
            return None;
        };
        let address =
            named.parse().ok().filter(|address| servers.addresses(KnownServer::is_healthy).contains(address))?;
        (address == asked || self.leader_named_by(address).await? == named).then_some(address)
    }
}
