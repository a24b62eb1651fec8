//! The identity of a write, and the set of writes that their origin still waits for.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// A write tells about this many bounds. Above the last one, all numbers count as open.
const BOUNDS_MAX: usize = 129;

/// Names one attempt of a write. It is protobuf, because nearly every entry of the log has one.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct WriteId {
    /// Each process picks it at random. Only servers learn it, so other agents cannot use it.
    #[prost(fixed64, tag = 1)]
    pub origin: u64,
    /// Counts the origin's writes.
    #[prost(uint64, tag = 2)]
    pub number: u64,
    /// How many attempts have ended with an unknown outcome.
    #[prost(uint32, tag = 3)]
    pub attempt: u32,
    /// An index that was applied before the first attempt.
    #[prost(uint64, tag = 4)]
    pub since: u64,
    /// [`OpenWrites::bounds`] at the start of this write.
    #[prost(uint64, repeated, tag = 5)]
    pub open: Vec<u64>,
    /// The origin sends a nonce. The leader replaces it by a hash of the nonce, the method and the token.
    #[prost(fixed64, tag = 6)]
    pub caller: u64,
    /// What the leader needs for the response besides the outcome, such as an ID that it has generated.
    #[prost(bytes = "vec", tag = 7)]
    pub note: Vec<u8>,
}

/// The numbers of an origin's running and future writes. It is a list of rising bounds, at which the numbers turn from
/// closed to open and back. With `[3, 5, 8]`, the open ones are 3, 4, 8 and all above.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OpenWrites {
    bounds: Vec<u64>,
}

impl Default for OpenWrites {
    fn default() -> Self {
        OpenWrites { bounds: vec![0] }
    }
}

impl OpenWrites {
    pub(super) fn from_bounds(bounds: Vec<u64>) -> Option<Self> {
        let is_valid = bounds.len() % 2 == 1 && bounds.len() <= BOUNDS_MAX && bounds.is_sorted_by(|a, b| a < b);
        is_valid.then_some(OpenWrites { bounds })
    }

    #[must_use]
    pub fn bounds(&self) -> Vec<u64> {
        self.bounds[..self.bounds.len().min(BOUNDS_MAX)].to_vec()
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        self.bounds.partition_point(|bound| *bound <= number) % 2 == 1
    }

    /// Call it when a write has been answered or given up.
    pub fn close(&mut self, number: u64) {
        if !self.contains(number) {
            return;
        }

        for bound in [number, number + 1] {
            match self.bounds.binary_search(&bound) {
                Ok(position) => drop(self.bounds.remove(position)),
                Err(position) => self.bounds.insert(position, bound),
            }
        }
    }

    pub(super) fn all_open_from(&self) -> u64 {
        self.bounds.last().copied().unwrap_or_default()
    }

    pub(super) fn closed(&self) -> impl Iterator<Item = Range<u64>> {
        let starts = std::iter::once(&0).chain(self.bounds.iter().skip(1).step_by(2));
        starts.zip(self.bounds.iter().step_by(2)).map(|(start, end)| *start..*end)
    }
}
