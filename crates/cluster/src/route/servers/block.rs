//! Tells a firewall's block that has ended from a server that is frozen or off.
//!
//! After a block, an old connection stays silent until the kernel repeats its data. That can take as long as the block did.
//! A block shows in a port that first drops new connections, and then takes them.

use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;

use net::rpc::Port;
use tokio::time::sleep;

use super::{Pings, Servers};
use crate::rpc::{self, RpcClient};

/// A call may wait this long on a silent session before its server is probed.
const SILENCE: Duration = Duration::from_millis(700);
const PROBE_TIMEOUT: Duration = Duration::from_millis(400);
/// If a leader has lost its power, this delays the failure of its writes.
const HURRIED_TIMEOUT: Duration = Duration::from_millis(100);
const PING_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_PAUSE: Duration = Duration::from_secs(1);

impl Pings {
    /// Returns if this server falls silent, and its port drops new connections.
    pub(crate) async fn until_dropping(&self, client: &RpcClient, server: SocketAddr) {
        until_session_is_silent(client, server).await;
        if Box::pin(self.port(client, server, PROBE_TIMEOUT)).await != Port::Silent {
            pending().await
        }
    }

    pub(crate) async fn takes_connections(&self, client: &RpcClient, server: SocketAddr) -> bool {
        self.port(client, server, HURRIED_TIMEOUT).await == Port::Open
    }

    pub(crate) async fn refuses_connections(&self, client: &RpcClient, server: SocketAddr) -> bool {
        self.port(client, server, HURRIED_TIMEOUT).await == Port::Closed
    }

    /// It has its own probes, because they may take longer than a write should wait for one.
    pub(crate) async fn reaches_follower(&self, client: &RpcClient, server: SocketAddr, timeout: Duration) -> bool {
        self.followers.run(server, HURRIED_TIMEOUT, client.pool.port_of(server, timeout)).await == Port::Open
    }

    /// Makes new calls leave a silent session if the server answers on a new connection. A follower needs this, because it
    /// has no other server to try. Client agents are too many: they would fill the queue of a frozen server's port.
    pub(crate) async fn replace_stuck_session(&self, client: &RpcClient, server: SocketAddr) -> Infallible {
        loop {
            until_session_is_silent(client, server).await;

            let probe = async {
                if client.probe(server, &rpc::PING, PROBE_TIMEOUT).await.is_some() {
                    return;
                }

                let separate = RpcClient { pool: client.pool.separate(), ..client.clone() };
                if separate.probe(server, &rpc::PING, PING_TIMEOUT).await.is_some() && is_silent(client, server) {
                    client.pool.forget(server);
                }
            };
            Box::pin(self.new_connections.run(server, PROBE_PAUSE, probe)).await;
        }
    }

    async fn port(&self, client: &RpcClient, server: SocketAddr, timeout: Duration) -> Port {
        self.ports.run(server, HURRIED_TIMEOUT, client.pool.port_of(server, timeout)).await
    }
}

impl Servers {
    /// When the block of a waiting call ends, the other servers get new connections, so that the call can move at once.
    pub(super) async fn reconnect_after_block(&self, client: &RpcClient, server: SocketAddr) -> Infallible {
        let pings = self.pings();
        pings.until_dropping(client, server).await;
        while Box::pin(pings.port(client, server, PROBE_TIMEOUT)).await != Port::Open {
            sleep(PROBE_PAUSE).await;
        }

        for other in self.addresses(|other| other.address != server) {
            if client.pool.silence(other).is_some_and(|silence| silence > SILENCE + PROBE_PAUSE) {
                client.pool.forget(other);
            }
        }
        pending().await
    }
}

fn is_silent(client: &RpcClient, server: SocketAddr) -> bool {
    client.pool.silence(server).is_some_and(|silence| silence >= SILENCE)
}

async fn until_session_is_silent(client: &RpcClient, server: SocketAddr) {
    loop {
        sleep(SILENCE).await;
        if is_silent(client, server) {
            return;
        }
    }
}
