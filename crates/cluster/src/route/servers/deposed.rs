//! Ends the calls that wait for a frozen leader, as soon as another server leads.
//!
//! Invariants: a call is given up only if its server is silent too. A leader that has handed over still answers.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use net::rpc::Port;
use tokio::time::{Instant, sleep, timeout};

use super::Servers;
use super::per_server::{PerServer, Shared};
use crate::Backoff;
use crate::rpc::{self, RpcClient};

/// A call may take this long before its server is pinged. The silence is then known when the election ends.
const PATIENCE: Duration = Duration::from_millis(300);
/// A server is silent if a ping takes this long.
const SILENCE: Duration = Duration::from_millis(400);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// For this long after an election, new calls may still go to the former leader.
const AFTERMATH: Duration = Duration::from_secs(3);
/// The pauses between the questions of a new agent for the leader.
const FIRST_LEADER: Backoff = Backoff::millis(500, 30_000);

/// The last ping of each server, and the last probes of `block.rs`.
#[derive(Debug, Default)]
pub(crate) struct Pings {
    last: PerServer<Ping>,
    pub(super) ports: Shared<Port>,
    pub(super) followers: Shared<Port>,
    pub(super) new_connections: Shared<()>,
}

#[derive(Debug, Default)]
struct Ping {
    /// The lock is held during a ping, so that slow calls share it.
    ended: tokio::sync::Mutex<Option<Instant>>,
    /// It is under way, or has ended without a response or an error.
    is_unanswered: AtomicBool,
}

impl Pings {
    /// Whether a further write should wait for a ping. After an idle time, one write goes ahead without that.
    pub(crate) fn doubts(&self, client: &RpcClient, server: SocketAddr) -> bool {
        let is_unanswered = self.last.is(server, |ping| ping.is_unanswered.load(Ordering::Relaxed));
        is_unanswered || client.pool.has_write_in_silence(server, PATIENCE)
    }

    /// Returns when `deposed` has, and the server is silent.
    pub(crate) async fn until_silent(&self, client: &RpcClient, server: SocketAddr, deposed: impl Future<Output = ()>) {
        let mut deposed = pin!(deposed);
        loop {
            sleep(PATIENCE).await;

            let silence = async {
                sleep(SILENCE).await;
                deposed.as_mut().await;
            };
            tokio::select! {
                biased;
                _ = Box::pin(self.ping(client, server)) => {}
                () = silence => return,
            }
        }
    }

    /// Returns `false` if the server is silent. A refused connection is an answer.
    pub(crate) async fn ping(&self, client: &RpcClient, server: SocketAddr) -> bool {
        let shared = self.last.entry(server, |_| false);

        let mut ended = shared.ended.lock().await;
        if ended.is_none_or(|at| at.elapsed() >= PATIENCE) {
            shared.is_unanswered.store(true, Ordering::Relaxed);
            let probed = timeout(PING_TIMEOUT, client.probe(server, &rpc::PING, 2 * PING_TIMEOUT)).await;
            shared.is_unanswered.store(probed.is_err(), Ordering::Relaxed);
            *ended = Some(Instant::now());
        }
        !shared.is_unanswered.load(Ordering::Relaxed)
    }
}

/// The last election that gossip has announced, or the leader that a server has named before that.
#[derive(Debug, Clone, Copy)]
pub(super) struct Election {
    at: Instant,
    leader: SocketAddr,
    /// `None` if this agent has not known the leader, or if that one follows by now.
    former: Option<SocketAddr>,
}

impl Election {
    fn has_deposed(&self, server: SocketAddr, call_began: Instant) -> bool {
        self.leader != server && self.former == Some(server) && call_began < self.at + AFTERMATH
    }

    /// Whether a write that has succeeded at this server shows that the former leader follows.
    fn is_accepted_by(&self, server: SocketAddr, write_began: Instant) -> bool {
        self.former == Some(server) && write_began > self.at
    }
}

impl Servers {
    pub(crate) fn pings(&self) -> &Pings {
        &self.0.pings
    }

    /// Asks for the leader until it is known. Gossip announces only the winner of an election, not whom it has deposed.
    pub(super) async fn learn_first_leader(&self, client: &RpcClient) {
        let mut failures = 0;
        while self.0.election.borrow().is_none() {
            self.any().await;
            let named = OptionFuture::from(self.pick().map(|server| client.leader_named_by(server, PING_TIMEOUT)));
            if let Some(leader) = named.await.flatten().and_then(|named| named.parse().ok()) {
                return self.0.election.send_modify(|last| {
                    last.get_or_insert(Election { at: Instant::now(), leader, former: None });
                });
            }

            failures += 1;
            sleep(FIRST_LEADER.pause(failures, rand::random())).await;
        }
    }

    /// Call this when gossip announces a new leader. The old one may be our server, and frozen or cut off.
    pub fn note_election(&self, leader_name: &str) {
        let (leader, followed) = self.with(|servers| {
            let leader = servers.iter().find(|server| server.name == leader_name);
            (
                leader.map(|server| server.address),
                servers.iter().find(|server| server.leads).map(|server| server.address),
            )
        });

        self.0.election.send_modify(|last| {
            let former = followed.filter(|followed| Some(*followed) != leader).or(last.map(|last| last.leader));
            *last = leader.map(|leader| Election { at: Instant::now(), leader, former });
        });
        self.doubt_leader();
    }

    /// A former leader that has named its successor is a follower like any other.
    pub(super) fn note_follower(&self, server: SocketAddr) {
        self.0.election.send_if_modified(|last| {
            last.as_mut().is_some_and(|last| last.former.take_if(|former| *former == server).is_some())
        });
    }

    /// Call this when a write has succeeded. After an election, only the server in use is asked for its leader.
    pub(crate) fn note_write(&self, server: SocketAddr, began: Instant) {
        let is_follower = self.0.election.borrow().is_some_and(|last| last.is_accepted_by(server, began));
        if is_follower {
            self.note_follower(server);
        }
    }

    /// Returns when a call that begins now should leave this server. Other calls then avoid it too.
    #[inline(never)]
    pub(crate) fn until_deposed<'a>(&'a self, client: &'a RpcClient, server: SocketAddr) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let began = Instant::now();
            let deposed = async {
                let is_deposed = |last: &Option<Election>| last.is_some_and(|last| last.has_deposed(server, began));
                // The sender lives as long as this list.
                let _ = self.0.election.subscribe().wait_for(is_deposed).await;
            };
            tokio::select! {
                () = self.0.pings.until_silent(client, server, deposed) => {}
                never = self.watch_for_stall(client, server) => match never {},
                never = self.reconnect_after_block(client, server) => match never {},
            }

            self.failed(server);
            self.set_contact(server, false);
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{AFTERMATH, Election, Instant, SILENCE, SocketAddr};

    #[test]
    fn an_election_concerns_only_the_former_leader_and_the_calls_of_that_time() {
        let server = |port| SocketAddr::from(([10, 0, 0, 1], port));
        let at = Instant::now();
        let deposed = |former: Option<u16>, began| {
            let election = Election { at, leader: server(1), former: former.map(server) };
            [1, 2, 3].map(|port| election.has_deposed(server(port), began))
        };

        assert_eq!(deposed(Some(2), at), [false, true, false]);
        assert_eq!(deposed(None, at), [false; 3]);
        assert_eq!(deposed(Some(2), at + AFTERMATH), [false; 3]);
    }

    #[test]
    fn only_a_write_that_began_after_the_election_clears_the_former_leader() {
        let server = |port| SocketAddr::from(([10, 0, 0, 1], port));
        let before = Instant::now();
        let election = Election { at: before + SILENCE, leader: server(1), former: Some(server(2)) };
        let clears = |began| [1, 2, 3].map(|port| election.is_accepted_by(server(port), began));

        assert_eq!(clears(before + AFTERMATH), [false, true, false]);
        assert_eq!(clears(before), [false; 3]);
    }
}
