//! Ends streams of proxies without an agent while this server has more than its share. `xds::spread` has the rule.

use std::sync::Arc;
use std::time::Duration;

use cluster::LocalServer;
use tokio::sync::{Notify, watch};

const INTERVAL: Duration = Duration::from_secs(1);

/// The streams that may be ended.
#[derive(Default)]
pub(crate) struct Spread {
    /// Each stream holds a receiver.
    streams: watch::Sender<()>,
    has_streams: Notify,
    ends: Notify,
}

impl Spread {
    /// Counts a stream while it runs. Returns when that stream should move to another server.
    pub(crate) async fn until_surplus(&self) {
        let _counted = self.streams.subscribe();
        self.has_streams.notify_one();
        self.ends.notified().await;
    }

    pub(crate) async fn run(self: Arc<Self>, server: LocalServer) {
        loop {
            if self.streams.is_closed() {
                self.has_streams.notified().await;
            }
            tokio::time::sleep(INTERVAL).await;
            let (state, streams) = (server.state(), self.streams.receiver_count());
            let servers = state.live_servers();
            // Counting the proxies takes a walk over the catalog, and can only lower the result.
            if xds::spread::streams_to_end(streams, 0, servers) > 0 {
                (0..xds::spread::streams_to_end(streams, state.agentless_proxies(), servers))
                    .for_each(|_| self.ends.notify_one());
            }
        }
    }
}
