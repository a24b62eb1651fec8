//! The queue of broadcasts about members. They are sent along with gossip, each a limited number of times.
//!
//! Broadcasts sent least often go first, among these the longest that fits, then the newest. So new ones spread
//! fastest, and packets are filled (SWIM section 4.1; the order is Consul's).
//!
//! Invariants: the queue has at most one broadcast about each member, the newest; it is removed after `transmit_limit`
//! transmissions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::AnnouncementId;

#[derive(Debug, Default)]
pub(super) struct BroadcastQueue {
    /// By transmissions so far, length (longest first) and age (newest first).
    waiting: BTreeMap<Rank, Broadcast>,
    /// The key in `waiting` of the broadcast about a member.
    about: BTreeMap<String, Rank>,
    queued: u64,
}

type Rank = (u32, Reverse<usize>, Reverse<u64>);

#[derive(Debug)]
struct Broadcast {
    about: String,
    message: Bytes,
    tell: Option<AnnouncementId>,
}

/// How often each broadcast is sent in a pool of `members`.
pub(super) fn transmit_limit(mult: u32, members: usize) -> u32 {
    let mut digits = 0;
    let mut power = 1_usize;
    while power < members.saturating_add(1) {
        power = power.saturating_mul(10);
        digits += 1;
    }
    mult.saturating_mul(digits)
}

impl BroadcastQueue {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether the broadcast is still queued: not sent often enough yet, and not replaced by a newer one.
    pub(super) fn waits(&self, tell: AnnouncementId) -> bool {
        self.waiting.values().any(|piece| piece.tell == Some(tell))
    }

    pub(super) fn push(&mut self, about: &str, message: Bytes, tell: Option<AnnouncementId>) {
        if let Some(rank) = self.about.remove(about) {
            self.waiting.remove(&rank);
        }
        self.queued += 1;
        let rank = (0, Reverse(message.len()), Reverse(self.queued));
        self.insert(rank, Broadcast { about: about.to_owned(), message, tell });
    }

    fn insert(&mut self, rank: Rank, piece: Broadcast) {
        self.about.insert(piece.about.clone(), rank);
        self.waiting.insert(rank, piece);
    }

    /// Takes the broadcasts to send now. Each costs `overhead` bytes more than its length.
    pub(super) fn take(&mut self, overhead: usize, limit: usize, transmit_limit: u32) -> Vec<Bytes> {
        let mut taken = Vec::new();
        // Kept out until the end, so that nothing is taken twice.
        let mut again = Vec::new();
        let mut used = 0;
        let mut tier = self.waiting.first_key_value().map(|(rank, _)| rank.0);
        while let Some(transmits) = tier {
            let Some(free) = limit.checked_sub(used + overhead) else { break };
            let from = (transmits, Reverse(free), Reverse(u64::MAX));
            let Some((&rank, _)) = self.waiting.range(from..).next() else { break };
            if rank.0 > transmits {
                // Nothing in this tier fits; the entry found is the first of the next tier.
                tier = Some(rank.0);
                continue;
            }
            let Some(piece) = self.waiting.remove(&rank) else { break };
            used += overhead + piece.message.len();
            taken.push(piece.message.clone());
            if transmits + 1 < transmit_limit {
                again.push(((transmits + 1, rank.1, rank.2), piece));
            } else {
                self.about.remove(&piece.about);
            }
        }
        for (rank, piece) in again {
            self.insert(rank, piece);
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::{AnnouncementId, BroadcastQueue, Bytes, transmit_limit};

    fn news(pieces: &[(&str, &str)]) -> BroadcastQueue {
        let mut news = BroadcastQueue::default();
        for (about, text) in pieces {
            news.push(about, Bytes::copy_from_slice(text.as_bytes()), None);
        }
        news
    }

    fn take(news: &mut BroadcastQueue, limit: usize, transmit_limit: u32) -> Vec<String> {
        let taken = news.take(2, limit, transmit_limit);
        taken.into_iter().map(|message| String::from_utf8(message.to_vec()).unwrap()).collect()
    }

    #[test]
    fn the_limit_grows_with_the_logarithm_of_the_pool() {
        let check = |members, expect| assert_eq!(transmit_limit(4, members), expect, "{members}");
        check(0, 0);
        check(1, 4);
        check(9, 4);
        check(10, 8);
        check(99, 8);
        check(100, 12);
        check(usize::MAX, 80);
    }

    #[test]
    fn the_freshest_goes_first_then_the_longest_that_fits_then_the_newest() {
        let mut news = news(&[("a", "aaaa"), ("b", "bb"), ("c", "cc"), ("d", "dddddddd")]);
        assert_eq!(take(&mut news, 10, 9), ["dddddddd"]);
        assert_eq!(take(&mut news, 10, 9), ["aaaa", "cc"]);
        assert_eq!(take(&mut news, 10, 9), ["bb", "aaaa"]);
        assert_eq!(take(&mut news, 3, 9), Vec::<String>::new());
        assert_eq!(take(&mut news, 4, 9), ["cc"]);
        assert_eq!(take(&mut news, 1, 9), Vec::<String>::new());
        assert_eq!(news.len(), 4);
    }

    #[test]
    fn broadcast_is_sent_once_per_packet_until_the_transmit_limit() {
        let mut news = news(&[("a", "a"), ("b", "b")]);
        assert_eq!(take(&mut news, 100, 2), ["b", "a"]);
        assert_eq!(take(&mut news, 100, 2), ["b", "a"]);
        assert_eq!(take(&mut news, 100, 2), Vec::<String>::new());
        assert_eq!((news.len(), news.about.len()), (0, 0));
    }

    #[test]
    fn newer_broadcast_about_a_member_replaces_the_older() {
        let mut news = news(&[("a", "suspect a"), ("b", "suspect b")]);
        news.push("a", Bytes::from_static(b"alive a"), Some(AnnouncementId(1)));
        assert_eq!(take(&mut news, 100, 9), ["suspect b", "alive a"]);
        assert!(news.waits(AnnouncementId(1)));
        news.push("a", Bytes::from_static(b"dead a"), None);
        assert!(!news.waits(AnnouncementId(1)));
        assert_eq!(take(&mut news, 100, 9), ["dead a", "suspect b"]);
    }
}
