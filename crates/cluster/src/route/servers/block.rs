//! Tells a firewall's block that has ended from a server that is frozen or off.
//!
//! After a block, an old connection stays silent until the kernel repeats its data, which takes as long as the block again
//! at most. Only there does the port first drop new connections, and then take them.

use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;

use net::rpc::Port;
use tokio::time::sleep;

use super::{Pings, Servers};
use crate::rpc::RpcClient;

/// A server that has a slow call is pinged, so it is not silent for this long without a reason.
const SILENCE: Duration = Duration::from_millis(700);
const PROBE_TIMEOUT: Duration = Duration::from_millis(400);
/// If a leader has lost its power, this delays the failure of its writes.
const HURRIED_TIMEOUT: Duration = Duration::from_millis(100);
const PROBE_PAUSE: Duration = Duration::from_secs(1);

impl Pings {
    /// Returns if this server falls silent, and its port drops new connections.
    pub(crate) async fn until_dropping(&self, client: &RpcClient, server: SocketAddr) {
        loop {
            sleep(SILENCE).await;
            if client.pool.silence(server).is_some_and(|silence| silence >= SILENCE) {
                break;
            }
        }

        if Box::pin(self.port(client, server, PROBE_TIMEOUT)).await != Port::Silent {
            pending().await
        }
    }

    pub(crate) async fn takes_connections(&self, client: &RpcClient, server: SocketAddr) -> bool {
        self.port(client, server, HURRIED_TIMEOUT).await == Port::Open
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
