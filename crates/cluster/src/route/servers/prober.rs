//! Sends the probes that a [`Detector`](super::Detector) asks for, and gives it the replies.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::OptionFuture;
use futures_util::stream::FuturesUnordered;
use net::rpc::{CallError, Port};
use tokio::time::{sleep, timeout};
use wire::msgpack;

use super::strays::peers_of;
use super::{Effect, Probe, Reply, Servers};
use crate::Error;
use crate::route::endpoint::Endpoint as _;
use crate::route::index::LeaderIndex;
use crate::rpc::{self, RpcClient};

/// Just under the timeout for connecting. A frozen process accepts no connection, so short probes would fill its port's queue.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(9);
/// One packet may get lost.
pub const PORT_TIMEOUT: Duration = Duration::from_millis(1500);
pub const FORWARD_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Prober {
    pub servers: Servers,
    pub client: RpcClient,
    /// The address of this server, if it probes its peers.
    pub own_address: Option<String>,
}

impl Prober {
    pub(crate) async fn run(self) -> Infallible {
        let Prober { servers, client, .. } = &self;
        let heard_at = |server| client.pool.heard_at(server).map(|at| at - servers.0.created);
        let mut running = FuturesUnordered::new();

        loop {
            let next_tick = servers.update(|detector, now| {
                let tick = detector.tick(now, heard_at);
                for effect in tick.effects {
                    match effect {
                        Effect::Send(server, probe) => running.push(self.send(server, probe)),
                        // The calls that wake up must find the old connection gone.
                        Effect::Reconnect(server) => client.pool.forget(server),
                        Effect::Suspect(address) => {
                            tracing::info!(target: "agent", %address, "the server in use does not answer; trying another");
                        }
                    }
                }
                tick.next
            });

            tokio::select! {
                biased;
                Some((server, reply)) = running.next() => {
                    servers.update(|detector, now| detector.take_reply(server, reply, now));
                    servers.select(|selector, now| selector.take_reply(server, reply, now));
                }
                () = servers.0.has_input.notified() => {}
                () = servers.sleep_until(next_tick) => {}
            }
        }
    }

    async fn send(&self, server: SocketAddr, probe: Probe) -> (SocketAddr, Reply) {
        let pool = &self.client.pool;
        let reply = match probe {
            Probe::Ping => timeout(PROBE_TIMEOUT, self.ping(server)).await.unwrap_or(Reply::PingTimedOut),
            Probe::Forward => Reply::Forward { has_answer: self.forwards(server).await },
            Probe::Port => Reply::Port { is_open: pool.port_of(server, PORT_TIMEOUT).await == Port::Open },
            Probe::NewConnection => {
                let separate = RpcClient { pool: pool.separate(), ..self.client.clone() };
                Reply::NewConnection { has_answer: separate.probe(server, &rpc::PING, PROBE_TIMEOUT).await.is_some() }
            }
        };

        if reply == Reply::PingTimedOut {
            tracing::debug!(target: "agent", address = %server, "a ping has timed out");
        }
        (server, reply)
    }

    /// An address does not say which server answers there. So the ping names the expected history.
    async fn ping(&self, server: SocketAddr) -> Reply {
        let history = self.servers.expected().history;
        let is_checked = history.is_some() || self.own_address.is_some();
        let peers = is_checked.then(|| peers_of(&self.client, server, history, 2 * PROBE_TIMEOUT));
        let (leader, peers) =
            tokio::join!(self.client.try_probe(server, &rpc::LEADER, 2 * PROBE_TIMEOUT), OptionFuture::from(peers));

        let leader = match leader {
            Ok(answer) => msgpack::from_slice::<String>(&answer).ok().and_then(|leader| leader.parse().ok()),
            Err(CallError::Remote(_)) => None,
            Err(_) => return Reply::PingRefused,
        };
        match (peers, history) {
            (None | Some(Err(CallError::Remote(_))), _) if self.own_address.is_none() => Reply::Pong { leader },
            (Some(Ok(peers)), Some(expected)) if peers.is_empty() => Reply::Stranger { expected },
            // A peer must list this server.
            (Some(Ok(peers)), _) if self.own_address.as_ref().is_none_or(|own| peers.contains(own)) => {
                Reply::Pong { leader }
            }
            _ => Reply::Pong { leader: None },
        }
    }

    /// The call has failed if a later ping overtakes it. On a slow link, both are late.
    async fn forwards(&self, server: SocketAddr) -> bool {
        if self.client.versions.runs_consul(server) {
            return true;
        }

        let overtaking = async {
            sleep(FORWARD_TIMEOUT).await;
            self.client.probe(server, &rpc::PING, FORWARD_TIMEOUT).await
        };
        tokio::select! {
            biased;
            answer = self.client.try_probe(server, &LeaderIndex::SPEC, PROBE_TIMEOUT) => {
                answer.map_err(Error::from) != Err(Error::NoLeader)
            }
            pong = overtaking => pong.is_none(),
        }
    }
}
