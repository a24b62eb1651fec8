//! The length of a tick. The leader derives it from the delays that it sees, and names it in its heartbeats.
//!
//! Invariants: the tick stays within the bounds of [`Timing`]. A wrong tick can cause an election, but no second lease:
//! followers pledge by the tick that each heartbeat names.

use crate::{Moment, Timing};

/// The election timeout of ten ticks is this many times the longest recent delay.
const DELAYS_PER_ELECTION: i64 = 6;
const DELAY_HALF_LIFE_NS: i64 = 60_000_000_000;
const ALARM_HALF_LIFE_NS: i64 = 600_000_000_000;
/// After this many ticks without a leader, the elections themselves may need more time.
const LEADERLESS_TICKS: i64 = 40;

/// The highest recent value. It halves after each half-life.
#[derive(Debug)]
struct Peak {
    value: i64,
    at: Moment,
    half_life_ns: i64,
}

impl Peak {
    fn new(half_life_ns: i64) -> Self {
        Peak { value: 0, at: Moment(0), half_life_ns }
    }

    fn get(&self, now: Moment) -> i64 {
        self.value >> (now.since_ns(self.at) / self.half_life_ns).clamp(0, 62)
    }

    fn raise(&mut self, value: i64, now: Moment) {
        if value >= self.get(now) {
            self.value = value;
            self.at = now;
        }
    }
}

#[derive(Debug)]
pub(crate) struct Pace {
    timing: Timing,
    tick_ns: i64,
    /// The last term in which a leader has named its tick.
    named_in: u64,
    /// The tick that the delays call for.
    needed: Peak,
    /// The tick that this server asks for, because it was deposed while it ran.
    wished: Peak,
}

impl Pace {
    pub(crate) fn new(timing: Timing) -> Self {
        Pace {
            timing,
            tick_ns: timing.tick_ns(),
            named_in: 0,
            needed: Peak::new(DELAY_HALF_LIFE_NS),
            wished: Peak::new(ALARM_HALF_LIFE_NS),
        }
    }

    pub(crate) fn tick_ns(&self) -> i64 {
        self.tick_ns
    }

    /// Records how long a majority took to answer this leader, or how late its own tick was.
    pub(crate) fn note_delay(&mut self, delay_ns: i64, now: Moment) {
        self.note_wish(delay_ns.saturating_mul(DELAYS_PER_ELECTION) / 10, now);
    }

    pub(crate) fn note_wish(&mut self, tick_ns: i64, now: Moment) {
        self.needed.raise(self.timing.bounded(tick_ns), now);
    }

    /// This server has lost its leadership, although it runs and did not hand over.
    pub(crate) fn note_false_alarm(&mut self, led_tick_ns: i64, now: Moment) {
        self.wished.raise(self.timing.bounded(2 * led_tick_ns), now);
    }

    pub(crate) fn wish_ns(&self, now: Moment) -> i64 {
        self.wished.get(now)
    }

    pub(crate) fn lead(&mut self, now: Moment) {
        self.tick_ns = self.timing.bounded(self.needed.get(now).max(self.wish_ns(now)));
    }

    /// The next leader begins with the same tick, because it probably has the same network and disks.
    pub(crate) fn follow(&mut self, named_ns: i64, term: u64, now: Moment) {
        self.tick_ns = self.timing.bounded(named_ns);
        self.named_in = term;
        self.needed = Peak { value: self.tick_ns, at: now, ..self.needed };
    }

    /// Call it for each tick of a follower with a leader. One that names no tick may be an older release.
    pub(crate) fn await_heartbeat(&mut self, term: u64) {
        if self.named_in != term {
            self.be_patient();
        }
    }

    /// The leader's process runs, so its disk may only be slow. Its next heartbeat ends this.
    pub(crate) fn await_busy_leader(&mut self) {
        self.named_in = 0;
        self.be_patient();
    }

    pub(crate) fn is_patient(&self) -> bool {
        self.tick_ns == self.timing.tick_ns()
    }

    /// Call it for each tick without a leader.
    pub(crate) fn await_election(&mut self, heard: Option<Moment>, now: Moment) {
        if heard.is_none_or(|heard| now.since_ns(heard) > LEADERLESS_TICKS * self.tick_ns) {
            self.be_patient();
        }
    }

    pub(crate) fn be_patient(&mut self) {
        self.tick_ns = self.timing.tick_ns();
    }
}
