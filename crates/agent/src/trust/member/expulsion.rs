//! What a host does about its own expulsion.
//!
//! Invariants: an inquiry trusts only servers whose keys are known. One that cannot be reached changes nothing.

use std::collections::BTreeSet;
use std::future::{pending, ready};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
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
const REPORT_INTERVAL: Duration = Duration::from_secs(15);
/// A server without a leader holds the call for seconds.
const INQUIRY_WAIT: Duration = Duration::from_secs(10);

impl Membership {
    /// On a server: returns when another one says that this host was expelled.
    ///
    /// A lost majority that returns after a recovery can elect its own leader, which would renew its certificates.
    pub(super) async fn until_expelled_elsewhere(&self, agent: &Agent) {
        let Some(server) = agent.cluster().server() else { return pending().await };

        loop {
            let asked = to_ask(self.other_servers(server), &live_servers(agent), server.leader().is_some());
            if self.inquire(asked, server, &Bytes::new()).await.is_some() {
                return self.note_expulsion();
            }
            sleep(INQUIRY_INTERVAL).await;
        }
    }

    /// On an expelled server: tells the cluster about its log, for as long as that has writes which the cluster lacks.
    /// `seen` has the servers that gossip saw last.
    async fn report_writes(&self, server: &LocalServer, seen: Vec<SocketAddr>) {
        let Some(history) = server.stored_history().await.map(Bytes::from) else { return };
        let others: BTreeSet<_> = self.other_servers(server).into_iter().chain(seen).collect();

        loop {
            match self.inquire(others.iter().copied(), server, &history).await {
                Some(Refusal::Expelled) => return,
                Some(refusal) if !self.has_stranded_writes.swap(true, Ordering::Relaxed) => {
                    tracing::error!(target: LOG, "{refusal}");
                }
                _ => {}
            }
            sleep(REPORT_INTERVAL).await;
        }
    }

    fn other_servers(&self, own: &LocalServer) -> Vec<SocketAddr> {
        let stored = self.stored();
        let listed = stored.grant.servers.iter().map(|other| &other.addresses.rpc);
        listed.filter(|other| **other != own.config().address).filter_map(|other| other.parse().ok()).collect()
    }

    /// The first answer which says that this host was expelled.
    async fn inquire(
        &self,
        servers: impl IntoIterator<Item = SocketAddr>,
        own: &LocalServer,
        history: &Bytes,
    ) -> Option<Refusal> {
        let inquiries: FuturesUnordered<_> =
            servers.into_iter().map(|other| self.expulsion_at(other, own, history.clone())).collect();
        inquiries.filter_map(ready).next().await
    }

    async fn expulsion_at(&self, address: SocketAddr, own: &LocalServer, history: Bytes) -> Option<Refusal> {
        let stored = self.stored();
        let request = Enroll { is_inquiry: true, history, ..self.renewal_request(&stored) };

        // A certificate is not enough. A backup may have been restored at that address by mistake.
        let state = own.state();
        let mut tls = Members::default();
        tls.identity = self.tls.identity.clone();
        tls.set_list(move |key| match stored.grant.standing(&key_id(key), Some(&state)) {
            Standing::Server => Listing::Server,
            _ => Listing::Expelled,
        });

        match timeout(INQUIRY_WAIT, ask(&[address], &tls, self.host.source, &request)).await {
            Ok(Ok(Enrolled::Refused(refusal @ (Refusal::Expelled | Refusal::ExpelledWithWrites)))) => Some(refusal),
            _ => None,
        }
    }

    pub(super) fn note_expulsion(&self) {
        self.replace_stored(Arc::new(Stored { expelled: true, ..Stored::clone(&self.stored()) }));
    }

    /// An expelled host serves nothing more, even after a restart. It also stops gossiping, because a successor may need
    /// its name. It sends no leave, which others would apply to that successor.
    pub(super) async fn withdraw(&self, agent: &Agent) {
        tracing::error!(target: LOG, "{}", Refusal::Expelled);
        let seen = live_servers(agent);
        agent.stop_gossip();

        if let Some(server) = agent.cluster().server() {
            server.withhold_state();
        }
        if let Some(answers) = agent.cluster().client_answers() {
            answers.handle(answers::Input::Expelled);
            agent.shared.servers_changed.notify_one();
        }
        self.store(agent, self.stored()).await;

        if let Some(server) = agent.cluster().server() {
            tokio::select! {
                () = self.report_writes(server, seen) => {}
                () = agent.stopped() => {}
            }
        }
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
