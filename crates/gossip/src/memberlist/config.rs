//! The configuration of memberlist, and the three sets of defaults of Consul.
//!
//! Fields that an operator can set have the names that they have in Consul's `gossip_lan` and `gossip_wan`.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::budget;
use super::message::Versions;

/// The range of supported memberlist protocol versions, and the version in use.
pub const PROTOCOL_MIN: u8 = 1;
pub const PROTOCOL_MAX: u8 = 5;
pub const PROTOCOL: u8 = 2;

#[derive(Debug, Clone)]
pub struct Config {
    /// Unique in the pool.
    pub name: String,
    /// Where others reach this member.
    pub address: SocketAddr,
    /// Minimum, maximum and current protocol version of the layer above.
    pub delegate_versions: [u8; 3],
    /// Our incarnations are above this one. If an earlier run has reached a higher one, old news of its end can spread
    /// again, and hides this run until it hears that.
    pub last_incarnation: u32,

    /// How often a member is probed, and how long an ack over UDP may take.
    pub probe_interval: Duration,
    pub probe_timeout: Duration,
    /// How many others are asked to probe a member that did not answer.
    pub indirect_checks: usize,
    /// Whether to fall back to a TCP ping if a UDP ping gets no ack.
    pub tcp_pings: bool,
    /// The health score stays below this. The probe interval is multiplied by the score plus one.
    /// 1 turns local health awareness off.
    pub awareness_max_multiplier: u32,

    /// A suspicion without confirmations lasts `suspicion_mult` probe intervals times the logarithm of the number of
    /// members, times `suspicion_max_timeout_mult`. Confirmations shorten it, at most to the value without the last
    /// factor.
    pub suspicion_mult: u32,
    /// 1 turns dynamic suspicion off.
    pub suspicion_max_timeout_mult: u32,

    pub gossip_interval: Duration,
    /// How many members each round of gossip is sent to.
    pub gossip_nodes: usize,
    /// How long dead members still get gossip, so that one that is alive can refute its death. Then they are forgotten.
    pub gossip_to_the_dead_time: Duration,
    /// Each broadcast is sent this many times the logarithm of the number of members.
    pub retransmit_mult: u32,

    /// How often the full state is exchanged with another member. Less often if there are more than 32 members.
    pub push_pull_interval: Duration,
    pub tcp_timeout: Duration,

    /// Time after which another address may take the name of a dead member; never if zero.
    pub dead_node_reclaim_time: Duration,
    /// Members must have an address in one of these networks; any address if empty.
    pub allowed_networks: Vec<go::Cidr>,

    /// Maximum number of bytes in a packet, and how many of them `envelope` takes ([`budget::envelope`]).
    pub packet_max: usize,
    pub packet_overhead: usize,
    pub queue_check_interval: Duration,
}

impl Config {
    /// Defaults for members in one local network.
    #[must_use]
    pub fn lan(name: impl Into<String>, address: SocketAddr) -> Config {
        Config {
            name: name.into(),
            address,
            delegate_versions: [0, 0, 0],
            last_incarnation: 0,
            probe_interval: Duration::from_secs(1),
            probe_timeout: Duration::from_millis(500),
            indirect_checks: 3,
            tcp_pings: true,
            awareness_max_multiplier: 8,
            suspicion_mult: 4,
            suspicion_max_timeout_mult: 6,
            gossip_interval: Duration::from_millis(200),
            gossip_nodes: 3,
            gossip_to_the_dead_time: Duration::from_secs(30),
            retransmit_mult: 4,
            push_pull_interval: Duration::from_secs(30),
            tcp_timeout: Duration::from_secs(10),
            dead_node_reclaim_time: Duration::ZERO,
            allowed_networks: Vec::new(),
            packet_max: budget::PACKET_MAX,
            packet_overhead: budget::envelope(0, false),
            queue_check_interval: Duration::from_secs(30),
        }
    }

    /// Defaults for members in different locations.
    #[must_use]
    pub fn wan(name: impl Into<String>, address: SocketAddr) -> Config {
        Config {
            probe_interval: Duration::from_secs(5),
            probe_timeout: Duration::from_secs(3),
            suspicion_mult: 6,
            gossip_interval: Duration::from_millis(500),
            gossip_nodes: 4,
            gossip_to_the_dead_time: Duration::from_secs(60),
            push_pull_interval: Duration::from_secs(60),
            tcp_timeout: Duration::from_secs(30),
            ..Config::lan(name, address)
        }
    }

    /// Defaults for members on one machine.
    #[must_use]
    pub fn local(name: impl Into<String>, address: SocketAddr) -> Config {
        Config {
            probe_timeout: Duration::from_millis(200),
            indirect_checks: 1,
            suspicion_mult: 3,
            gossip_interval: Duration::from_millis(100),
            gossip_to_the_dead_time: Duration::from_secs(15),
            retransmit_mult: 2,
            push_pull_interval: Duration::from_secs(15),
            tcp_timeout: Duration::from_secs(1),
            ..Config::lan(name, address)
        }
    }

    pub(super) fn versions(&self) -> Versions {
        let [least, most, spoken] = self.delegate_versions;
        [PROTOCOL_MIN, PROTOCOL_MAX, PROTOCOL, least, most, spoken]
    }

    pub(super) fn allows(&self, address: IpAddr) -> bool {
        self.allowed_networks.is_empty() || self.allowed_networks.iter().any(|network| network.contains(address))
    }
}
