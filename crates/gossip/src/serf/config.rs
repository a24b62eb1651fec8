//! The configuration of a Serf member, with the defaults of Serf and of Consul.

use std::time::Duration;

use super::coalesce::Window;
use super::consul;
use super::member::{Member, Tags};

#[derive(Debug, Clone)]
pub struct Config {
    /// Unique in the pool.
    pub name: String,
    pub tags: Tags,
    /// Serf protocol, 2 to 5.
    pub protocol: u8,
    /// How long a leave or a removal waits for its broadcast to be sent.
    pub broadcast_timeout: Duration,
    /// How long a member still answers after it has left, for members that have not learned of it yet.
    pub leave_propagate_delay: Duration,
    /// For how long member events are combined; `None` delivers each at once.
    pub coalesce: Option<Window>,
    /// The same for user events that allow it.
    pub user_coalesce: Option<Window>,
    pub reap_interval: Duration,
    pub reconnect_interval: Duration,
    /// How long a failed member is remembered, and one that left.
    pub reconnect_timeout: Duration,
    pub tombstone_timeout: Duration,
    /// Adjusts either timeout for a member.
    pub timeout_of: fn(&Member, Duration) -> Duration,
    /// A member that fails and returns within this time is flapping.
    pub flap_timeout: Duration,
    pub queue_check_interval: Duration,
    pub queue_depth_warning: usize,
    /// How many messages of a kind may wait to be passed on.
    pub queue_depth_max: usize,
    /// If not 0, the limit is this or twice the number of members, whichever is greater, and `queue_depth_max` is
    /// ignored.
    pub queue_depth_min: usize,
    /// How long intents of unknown members are kept.
    pub recent_intent_timeout: Duration,
    /// A query is open for the gossip interval times this times the logarithm of the members.
    pub query_timeout_multiplier: u32,
    pub query_size_limit: usize,
    pub query_response_size_limit: usize,
    pub user_event_size_limit: usize,
    /// If two members have the same name, let the others vote on which one stays.
    pub resolve_name_conflicts: bool,
    /// Estimate round-trip times.
    pub coordinates: bool,
    pub rejoin_after_leave: bool,
    /// Try the members from before a restart only after a call of `Serf::rejoin`.
    pub defers_rejoin: bool,
}

impl Config {
    /// The defaults of the `serf` program.
    #[must_use]
    pub fn serf(name: impl Into<String>) -> Config {
        Config {
            name: name.into(),
            tags: Tags::new(),
            protocol: 4,
            broadcast_timeout: Duration::from_secs(5),
            leave_propagate_delay: Duration::from_secs(1),
            coalesce: None,
            user_coalesce: None,
            reap_interval: Duration::from_secs(15),
            reconnect_interval: Duration::from_secs(30),
            reconnect_timeout: Duration::from_secs(24 * 3600),
            tombstone_timeout: Duration::from_secs(24 * 3600),
            timeout_of: |_, timeout| timeout,
            flap_timeout: Duration::from_secs(60),
            queue_check_interval: Duration::from_secs(30),
            queue_depth_warning: 128,
            queue_depth_max: 4096,
            queue_depth_min: 0,
            recent_intent_timeout: Duration::from_secs(5 * 60),
            query_timeout_multiplier: 16,
            query_size_limit: 1024,
            query_response_size_limit: 1024,
            user_event_size_limit: 512,
            resolve_name_conflicts: true,
            coordinates: true,
            rejoin_after_leave: false,
            defers_rejoin: false,
        }
    }

    /// The defaults of a Consul agent, for both pools.
    #[must_use]
    pub fn consul(name: impl Into<String>, tags: Tags) -> Config {
        Config {
            tags,
            // Long enough for a leave to reach 99.99 % of 100,000 members.
            leave_propagate_delay: Duration::from_secs(3),
            reconnect_timeout: Duration::from_secs(72 * 3600),
            timeout_of: consul::reconnect_timeout,
            queue_depth_warning: 1_000_000,
            queue_depth_min: 4096,
            // A lost vote would shut the agent down, which no operator expects.
            resolve_name_conflicts: false,
            ..Config::serf(name)
        }
    }
}
