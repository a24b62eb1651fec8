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
mod subscription;
mod upstream;

use std::time::Duration;

use acl::Secret;
use cluster::{Cluster, Error};
use metrics::gauge;
use parking_lot::Mutex;
use server::ReadMode;
use state::watch::{Selection, Selector};
use tokio_util::sync::CancellationToken;

pub(crate) use self::downstream::answer;
pub use self::subscription::Subscription;
pub(crate) use self::upstream::WATCH;
use crate::Agent;

/// How often a subscription without changes reports its position and checks its token.
pub const HEARTBEAT: Duration = Duration::from_secs(5);
/// The maximum number of subscriptions on one agent, including those of other agents.
const SUBSCRIPTIONS_MAX: usize = 100_000;
/// The maximum memory of the selectors of all subscriptions.
const SELECTOR_BYTES_MAX: usize = 512 << 20;
/// The estimated memory of a selector in a selection and a hub, without its name.
const SELECTOR_BYTES: usize = 200;

/// The datacenter, token and consistency mode of a subscription.
#[derive(Clone)]
pub struct Origin {
    pub cluster: Cluster,
    pub token: Secret,
    pub mode: ReadMode,
}

/// The streaming state of one agent.
#[derive(Default)]
pub(crate) struct Streams {
    hubs: feed::Hubs,
    downstream: downstream::Slots,
    usage: Mutex<Usage>,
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// An HTTP stream of this agent.
    Stream,
    /// A subscription of another agent on this server.
    Downstream,
    /// A shared subscription of this agent on a server.
    Upstream,
}

#[derive(Default)]
struct Usage {
    /// By [`Purpose`].
    counts: [usize; 3],
    selector_bytes: usize,
}

impl Usage {
    fn report(&self) {
        let names = ["curule.watch.streams", "curule.watch.downstreams", "curule.watch.upstreams"];
        for (name, count) in names.into_iter().zip(self.counts) {
            gauge!(name).set(count as f64);
        }
    }
}

/// A subscription's share of the limits, which is returned on drop.
struct Permit {
    agent: Agent,
    purpose: Purpose,
    selector_bytes: usize,
}

impl Permit {
    fn acquire(agent: &Agent, purpose: Purpose, selection: &Selection) -> Result<Permit, Error> {
        let selector_bytes = selection.selectors().map(|Selector(_, name)| SELECTOR_BYTES + name.len()).sum();
        let mut usage = agent.shared.streams.usage.lock();
        let count: usize = usage.counts.iter().sum();
        if count >= SUBSCRIPTIONS_MAX || usage.selector_bytes + selector_bytes > SELECTOR_BYTES_MAX {
            return Err(Error::TooManyStreams);
        }
        usage.counts[purpose as usize] += 1;
        usage.selector_bytes += selector_bytes;
        usage.report();
        Ok(Permit { agent: agent.clone(), purpose, selector_bytes })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut usage = self.agent.shared.streams.usage.lock();
        usage.counts[self.purpose as usize] -= 1;
        usage.selector_bytes -= self.selector_bytes;
        usage.report();
    }
}
