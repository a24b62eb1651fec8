//! How long servers wait for each other, as configured.
//!
//! Invariants: a lease expires before any follower that has granted it votes.
//!
//! Not here: the length of a tick in use, which may be shorter (`pace.rs`).

/// The interval of the regular heartbeats.
pub(crate) const HEARTBEAT_TICKS: u64 = 2;
/// A follower that has answered a heartbeat does not vote for this many of the leader's ticks.
pub(crate) const PLEDGE_TICKS: i64 = 5;
/// A lease is a fifth shorter, because clocks may run at different speeds.
pub(crate) const LEASE_TICKS: i64 = 4;

/// The tick of `raft_multiplier` 1.
const TICK_MIN_NS: i64 = 75_000_000;
const MULTIPLIER_MAX: u32 = 10;
pub(crate) const TICK_MAX_NS: i64 = TICK_MIN_NS * MULTIPLIER_MAX as i64;

/// The timeouts between servers, all derived from the length of a tick.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    tick_ns: i64,
    shortest_tick_ns: i64,
}

impl Timing {
    /// Compat: `raft_multiplier` defaults to 5; 1 suits the fastest networks. Consul times out a leader after
    /// `multiplier` seconds, and starts an election after one to two times that.
    #[must_use]
    pub fn of_multiplier(multiplier: u32) -> Self {
        let tick_ns = TICK_MIN_NS * i64::from(multiplier.clamp(1, MULTIPLIER_MAX));
        Timing { tick_ns, shortest_tick_ns: tick_ns }
    }

    /// Lets heartbeats and elections be as fast as with a multiplier of 1, while the network and the disks allow it.
    #[must_use]
    pub fn adaptive(self) -> Self {
        Timing { shortest_tick_ns: TICK_MIN_NS, ..self }
    }

    #[must_use]
    pub fn tick_ns(self) -> i64 {
        self.tick_ns
    }

    /// The allowed tick that is nearest to this one.
    pub(crate) fn bounded(self, tick_ns: i64) -> i64 {
        tick_ns.clamp(self.shortest_tick_ns, self.tick_ns)
    }

    pub(crate) fn election_ticks(self) -> usize {
        10
    }

    pub(crate) fn heartbeat_ticks(self) -> usize {
        HEARTBEAT_TICKS as usize
    }

    /// A leader sends heartbeats at least this often.
    pub(crate) fn heartbeat_ns(self) -> i64 {
        self.tick_ns * HEARTBEAT_TICKS.cast_signed()
    }

    /// The maximum election timeout in ticks. The library allows up to twice the minimum.
    pub(crate) fn election_ticks_max(self) -> usize {
        16
    }

    /// Compat: a leader that names no tick has a lease of 7.2 ticks, and counts on this pledge.
    pub(crate) fn older_pledge_ns(self) -> i64 {
        self.tick_ns * 9
    }

    /// How long a server does not vote after its start. A lease that it helped to grant before is over by then, even if
    /// the leader's clock is slow.
    pub(crate) fn silence_ns(self) -> i64 {
        self.tick_ns * 10
    }

    /// By then, a server without a leader may start an election.
    #[must_use]
    pub fn election_ns(self) -> i64 {
        self.tick_ns * 10
    }
}
