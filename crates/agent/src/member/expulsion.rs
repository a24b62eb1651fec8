//! What a host does about its own expulsion.
//!
//! Invariants: an inquiry trusts only servers whose keys are known. One that cannot be reached changes nothing.

use std::future::{pending, ready};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster::LocalServer;
use cluster::features::member::{Enroll, Enrolled};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use net::tls::members::{Listing, Members};
use state::member::{Refusal, Standing, key_id};
use tokio::time::{sleep, timeout};

use super::renewal::{LOG, live_servers};
use super::{Membership, Stored, ask};
use crate::Agent;

const INQUIRY_INTERVAL: Duration = Duration::from_secs(5);
/// A server without a leader holds the call for seconds.
const INQUIRY_WAIT: Duration = Duration::from_secs(10);

impl Membership {
    /// On a server: returns when another one says that this host was expelled.
    ///
    /// A lost majority that returns after a recovery can elect its own leader, which would renew its certificates.
    pub(super) async fn until_expelled_elsewhere(&self, agent: &Agent) {
        let Some(server) = agent.cluster().server() else { return pending().await };

        loop {
            let stored = self.stored();
            let listed = stored.grant.servers.iter().map(|other| &other.addresses.rpc);
            let others = listed.filter(|other| **other != server.config().address);
            let others = others.filter_map(|other| other.parse().ok()).collect();
            let asked = to_ask(others, &live_servers(agent), server.leader().is_some());

            let inquiries: FuturesUnordered<_> =
                asked.into_iter().map(|other| self.is_expelled_at(other, server)).collect();
            if inquiries.any(ready).await {
                return self.note_expulsion();
            }
            sleep(INQUIRY_INTERVAL).await;
        }
    }

    async fn is_expelled_at(&self, address: SocketAddr, own: &LocalServer) -> bool {
        let stored = self.stored();
        let request = Enroll { is_inquiry: true, ..self.renewal_request(&stored) };

        // A certificate is not enough. A backup may have been restored at that address by mistake.
        let state = own.state();
        let mut tls = Members::default();
        tls.identity = self.tls.identity.clone();
        tls.set_list(move |key| match stored.grant.standing(&key_id(key), Some(&state)) {
            Standing::Server => Listing::Server,
            _ => Listing::Expelled,
        });

        let answer = timeout(INQUIRY_WAIT, ask(&[address], &tls, self.host.source, &request)).await;
        matches!(answer, Ok(Ok(Enrolled::Refused(Refusal::Expelled))))
    }

    pub(super) fn note_expulsion(&self) {
        self.replace_stored(Arc::new(Stored { expelled: true, ..Stored::clone(&self.stored()) }));
    }

    /// An expelled host serves nothing more, even after a restart. It also stops gossiping, because a successor may need
    /// its name. It sends no leave, which others would apply to that successor.
    pub(super) async fn withdraw(&self, agent: &Agent) {
        tracing::error!(target: LOG, "{}", Refusal::Expelled);
        agent.stop_gossip();

        if let Some(server) = agent.cluster().server() {
            server.withhold_state();
        }
        if let Some(answers) = agent.cluster().client_answers() {
            answers.handle(answers::Input::Expelled);
            agent.shared.servers_changed.notify_one();
        }
        self.store(agent, self.stored()).await;
    }
}

/// The servers that may know more than this one. Gossip goes on for a while after an expulsion, but the heartbeats do not.
fn to_ask(mut others: Vec<SocketAddr>, live: &[SocketAddr], has_leader: bool) -> Vec<SocketAddr> {
    others.retain(|other| !has_leader || !live.contains(other));
    others
}

#[cfg(test)]
mod tests {
    use super::{SocketAddr, to_ask};

    #[test]
    fn a_server_without_a_leader_also_asks_those_that_gossip_sees() {
        let [live, absent] = [1, 2].map(|port| SocketAddr::from(([10, 0, 0, 1], port)));

        assert_eq!(to_ask(vec![live, absent], &[live], true), [absent]);
        assert_eq!(to_ask(vec![live, absent], &[live], false), [live, absent]);
    }
}
