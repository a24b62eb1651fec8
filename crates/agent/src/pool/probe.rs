//! Finds out sooner than gossip that a server has stopped.

use std::net::SocketAddr;
use std::time::Duration;

/// The interval and the time limit of a probe.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// After a recovery, gossip takes many seconds to give up the lost servers. Only a refused connection shows sooner that
/// a server has stopped: silence does not.
pub(crate) async fn has_stopped(server: SocketAddr) -> bool {
    net::dial::tcp(&server.to_string(), Some(PROBE_INTERVAL)).await.is_err_and(|error| error.is_refused())
}
