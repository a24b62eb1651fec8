//! Streaming watches: delivers changes to this agent's HTTP streams and, on a server, to other agents.
//!
//! A [`Subscription`] first catches up alone, from the state or the history of a server. Then it takes its changes from
//! a hub, which follows one source for all its members: the server in this process, or an upstream subscription on
//! another server. A subscription that cannot continue from its hub, for any reason, catches up alone again.
//!
//! Invariants: only servers decide what a token may see; streams share an upstream subscription only if they have the
//! same token; a hub never waits for a member.
//!
//! Not here: the rules for cursors and resets (`state::watch`), the text of events (`api`).

mod downstream;
mod feed;
mod hub;
mod permit;
mod subscription;
mod upstream;

use std::net::IpAddr;
use std::time::Duration;

use acl::Secret;
use cluster::Cluster;
use parking_lot::Mutex;
use server::ReadMode;
use tokio_util::sync::CancellationToken;

pub(crate) use self::downstream::answer;
pub use self::subscription::Subscription;
pub(crate) use self::upstream::WATCH;
use crate::Agent;

/// How often a subscription without changes reports its position and checks its token.
pub const HEARTBEAT: Duration = Duration::from_secs(5);

/// The datacenter, caller and consistency mode of a subscription.
#[derive(Clone)]
pub struct Origin {
    pub cluster: Cluster,
    pub token: Secret,
    /// `None` for a Unix socket.
    pub address: Option<IpAddr>,
    pub mode: ReadMode,
}

/// The streaming state of one agent.
#[derive(Default)]
pub(crate) struct Streams {
    hubs: feed::Hubs,
    downstream: downstream::Slots,
    usage: Mutex<permit::Usage>,
    ending: CancellationToken,
}

impl Agent {
    /// Ends all streams, so that the HTTP server does not wait for them at shutdown.
    pub fn end_streams(&self) {
        self.shared.streams.ending.cancel();
    }

    /// Returns once [`Agent::end_streams`] has been called.
    pub async fn streams_ended(&self) {
        self.shared.streams.ending.cancelled().await;
    }

    /// Sets the gauges of streaming watches. They expire unless they are set regularly.
    fn report_streams(&self) {
        self.shared.streams.usage.lock().report();
    }
}
