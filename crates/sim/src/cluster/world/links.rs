//! The bandwidth between servers.
//!
//! Invariants: each channel sends its messages in order. The busy channels of a link get equal shares, as TCP
//! connections do.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use replica::Channel;

use super::{Delivery, MILLISECOND, World};

/// The headers of the frame, TLS, TCP, IP and Ethernet.
const HEADERS: u64 = 96;

struct Queued {
    bytes_left: u64,
    delay_ns: u64,
    delivery: Delivery,
}

/// One direction between two servers.
#[derive(Default)]
pub(super) struct Link {
    /// Replaces the bandwidth of the plan.
    pub bytes_per_ms: Option<u64>,
    /// With a fixed delay, messages are neither reordered nor duplicated.
    pub delay_ms: Option<u64>,
    /// All bytes that the sender has handed over.
    pub sent: u64,
    channels: BTreeMap<Channel, VecDeque<Queued>>,
}

impl Link {
    /// Queues a message. Its delay begins once its last byte is sent.
    pub(super) fn push(&mut self, delivery: Delivery, bytes: usize, delay_ns: u64) {
        let bytes_left = bytes as u64 + HEADERS;
        self.sent += bytes_left;

        let channel = self.channels.entry(Channel::of(&delivery.parcel.message)).or_default();
        channel.push_back(Queued { bytes_left, delay_ns, delivery });
    }

    /// Sends up to `bytes`, and adds the messages that are complete to `done`.
    fn transmit(&mut self, mut bytes: u64, done: &mut Vec<Queued>) {
        while bytes > 0 && !self.channels.is_empty() {
            let share = bytes.div_ceil(self.channels.len() as u64);
            self.channels.retain(|_, queue| {
                let Some(first) = queue.front_mut() else { return false };
                let taken = share.min(bytes).min(first.bytes_left);
                first.bytes_left -= taken;
                bytes -= taken;

                done.extend(queue.pop_front_if(|first| first.bytes_left == 0));
                !queue.is_empty()
            });
        }
    }
}

impl World {
    /// Lets all links work for the millisecond that has just passed.
    pub(super) fn transmit(&mut self) {
        let mut done = Vec::new();
        for link in self.links.values_mut() {
            link.transmit(link.bytes_per_ms.unwrap_or(self.plan.bytes_per_ms), &mut done);
        }

        for Queued { delay_ns, delivery, .. } in done {
            self.next_delivery += 1;
            self.deliveries.insert(self.next_delivery, delivery);
            self.due.push(Reverse((self.now - MILLISECOND + delay_ns, self.next_delivery)));
        }
    }
}
