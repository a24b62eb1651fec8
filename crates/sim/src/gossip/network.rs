//! The simulated network between members.
//!
//! Packets may be lost, delayed, duplicated or reordered. Streams are as reliable as TCP: packet loss only delays them,
//! and a blocked direction makes them fail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;

/// The number of a member.
pub type MemberIndex = usize;

#[derive(Debug, Clone)]
pub struct Network {
    /// The probability that a packet is lost, and that it is duplicated.
    pub loss: f64,
    pub duplication: f64,
    /// The range of packet delays. The variation reorders packets.
    pub delay: (Duration, Duration),
    /// The probability of a much longer delay, and its maximum.
    pub straggling: f64,
    pub straggle: Duration,
    /// Additional loss of packets to a member.
    deaf: BTreeMap<MemberIndex, f64>,
    /// Members that cannot open or accept streams.
    streamless: BTreeSet<MemberIndex>,
    /// Blocked directions, from one member to another.
    blocked: BTreeSet<(MemberIndex, MemberIndex)>,
}

impl Default for Network {
    /// A good network in one location.
    fn default() -> Network {
        Network {
            loss: 0.0,
            duplication: 0.0,
            delay: (Duration::from_micros(200), Duration::from_millis(2)),
            straggling: 0.0,
            straggle: Duration::ZERO,
            deaf: BTreeMap::new(),
            streamless: BTreeSet::new(),
            blocked: BTreeSet::new(),
        }
    }
}

impl Network {
    /// A network that only loses packets.
    #[must_use]
    pub fn losing(loss: f64) -> Network {
        Network { loss, ..Network::default() }
    }

    /// A network that loses, duplicates and delays packets.
    #[must_use]
    pub fn bad(loss: f64) -> Network {
        Network {
            loss,
            duplication: 0.05,
            delay: (Duration::from_millis(1), Duration::from_millis(80)),
            straggling: 0.02,
            straggle: Duration::from_millis(800),
            ..Network::default()
        }
    }

    pub fn deafen(&mut self, place: MemberIndex, loss: f64) {
        self.deaf.insert(place, loss);
    }

    pub fn cut_streams(&mut self, place: MemberIndex) {
        self.streamless.insert(place);
    }

    /// Nothing gets from any of `from` to any of `to`.
    pub fn block(&mut self, from: &[MemberIndex], to: &[MemberIndex]) {
        self.blocked.extend(from.iter().flat_map(|&from| to.iter().map(move |&to| (from, to))));
    }

    pub fn partition(&mut self, one: &[MemberIndex], other: &[MemberIndex]) {
        self.block(one, other);
        self.block(other, one);
    }

    pub fn heal(&mut self) {
        self.blocked.clear();
        self.deaf.clear();
        self.streamless.clear();
    }

    /// The delays after which a packet arrives: none if it is lost, two if it is duplicated.
    pub fn carry(&self, rng: &mut SmallRng, from: MemberIndex, to: MemberIndex) -> Vec<Duration> {
        if self.blocked.contains(&(from, to)) {
            return Vec::new();
        }
        let deaf = self.deaf.get(&to).copied().unwrap_or(0.0);
        let copies = if rng.random_bool(self.duplication) { 2 } else { 1 };
        let mut arrivals = Vec::with_capacity(copies);
        for _ in 0..copies {
            if !rng.random_bool(self.loss) && !rng.random_bool(deaf) {
                arrivals.push(self.latency(rng));
            }
        }
        arrivals
    }

    fn latency(&self, rng: &mut SmallRng) -> Duration {
        let (least, most) = self.delay;
        let straggle = if rng.random_bool(self.straggling) { self.straggle } else { Duration::ZERO };
        least + (most.saturating_sub(least) + straggle).mul_f64(rng.random())
    }

    /// The delay of data on a stream; `None` if there can be no stream.
    pub fn stream(&self, rng: &mut SmallRng, from: MemberIndex, to: MemberIndex) -> Option<Duration> {
        let cut = [from, to].iter().any(|place| self.streamless.contains(place));
        if cut || self.blocked.contains(&(from, to)) || self.blocked.contains(&(to, from)) {
            return None;
        }
        // Every lost segment is sent again after 200 ms.
        let mut latency = self.latency(rng);
        while rng.random_bool(self.loss.min(0.9)) {
            latency += Duration::from_millis(200);
        }
        Some(latency)
    }
}
