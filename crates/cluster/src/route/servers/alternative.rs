//! Keeps a running call at a server that gossip has given up, while there is nowhere better to go.
//!
//! That server may only be frozen, and so may the others. A call that stays is answered when they thaw.
//!
//! Invariants: the waiting calls share each probe.

use std::future::{pending, ready};
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use net::rpc::Port;
use tokio::time::sleep;

use super::Servers;
use super::per_server::Shared;
use crate::rpc::{self, RpcClient};

/// It includes a new connection to a busy server.
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// One packet may get lost.
const LISTENING_TIMEOUT: Duration = Duration::from_millis(1500);
/// A result is used for this long. It is also the pause after a round in vain.
const MEMORY: Duration = Duration::from_millis(300);
/// A frozen process accepts no connection, so each probe stays in the queue of its port.
const LISTENING_MEMORY: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Probes {
    has_other: Shared<bool>,
    port: Shared<Port>,
}

impl Servers {
    /// Returns when a known server other than this one has answered a ping.
    pub(crate) async fn until_other_answers(&self, client: &RpcClient, server: SocketAddr) {
        loop {
            let mut changes = self.changes();
            let others = self.addresses(|other| other.address != server);
            let pings: FuturesUnordered<_> =
                others.iter().map(|other| client.probe(*other, &rpc::PING, PING_TIMEOUT)).collect();

            let round = async {
                let any = pings.any(|answer| ready(answer.is_some()));
                let has_answer = self.0.alternative.has_other.run(server, MEMORY, any).await;
                if !has_answer {
                    sleep(MEMORY).await;
                }
                has_answer
            };
            tokio::select! {
                has_answer = round, if !others.is_empty() => if has_answer { return },
                _ = changes.changed() => {}
            }
        }
    }

    /// Returns when the port of this server takes no connection, but not before `grace` has passed.
    pub(crate) async fn until_out_of_reach(&self, client: &RpcClient, server: SocketAddr, grace: Duration) {
        sleep(grace).await;

        while self.port_of(client, server).await == Port::Open {
            sleep(LISTENING_MEMORY).await;
        }
    }

    /// Returns if a new connection to this server is still under way after `patience`, and its port is silent. The other
    /// ports are probed meanwhile, so that the next attempts of the call need not wait for them.
    pub(crate) async fn until_blocked(&self, client: &RpcClient, server: SocketAddr, patience: Duration) {
        sleep(patience).await;
        if !client.pool.is_connecting(server) {
            return pending().await;
        }

        let others = self.addresses(|other| other.address != server);
        let probes = join_all(others.into_iter().map(|other| self.port_of(client, other)));
        let (port, _) = tokio::join!(self.port_of(client, server), probes);

        if port != Port::Silent || !client.pool.is_connecting(server) {
            pending().await
        }
    }

    async fn port_of(&self, client: &RpcClient, server: SocketAddr) -> Port {
        self.0.alternative.port.run(server, LISTENING_MEMORY, client.pool.port_of(server, LISTENING_TIMEOUT)).await
    }
}
