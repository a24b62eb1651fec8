//! How long servers wait for each other.
//!
//! Invariants: a lease expires before any follower starts an election, provided that ticks are never faster than
//! specified here.

/// The interval of the regular heartbeats.
pub(crate) const HEARTBEAT_TICKS: u64 = 2;

/// The timeouts between servers, all derived from the length of a tick.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    tick_ns: i64,
}

impl Timing {
    /// Compat: `raft_multiplier` defaults to 5; 1 suits the fastest networks. Consul times out a leader after
    /// `multiplier` seconds, and starts an election after one to two times that.
    #[must_use]
    pub fn of_multiplier(multiplier: u32) -> Self {
        Timing { tick_ns: 75_000_000 * i64::from(multiplier.clamp(1, 10)) }
    }

    #[must_use]
    pub fn tick_ns(self) -> i64 {
        self.tick_ns
    }

    pub(crate) fn election_ticks(self) -> usize {
        10
    }

    pub(crate) fn heartbeat_ticks(self) -> usize {
        HEARTBEAT_TICKS as usize
    }

    /// A leader sends heartbeats this often.
    pub(crate) fn heartbeat_ns(self) -> i64 {
        self.tick_ns * HEARTBEAT_TICKS.cast_signed()
    }

    /// The maximum election timeout in ticks. The library allows up to twice the minimum.
    pub(crate) fn election_ticks_max(self) -> usize {
        16
    }

    /// A follower waits for at least nine whole ticks after it heard from a leader. A lease is a fifth shorter, because
    /// clocks may run at different speeds.
    pub(crate) fn lease_ns(self) -> i64 {
        self.tick_ns * 8 / 10 * 9
    }

    /// How long a server does not vote after its start. A lease that it helped to grant before is over by then, even if
    /// the leader's clock is slow.
    pub(crate) fn silence_ns(self) -> i64 {
        self.tick_ns * 10
    }

    /// The shortest time without a leader before an election.
    #[must_use]
    pub fn election_ns(self) -> i64 {
        self.tick_ns * 10
    }
}
