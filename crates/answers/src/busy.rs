//! Has a server keep the answer to a busy name current, so that stale reads need not ask.
//!
//! Invariants: such an answer is used only while a call waits for its next change at a server, and that server has
//! answered another read within [`CONTACT_MAX`]. It is not used after a write of this agent, until a later call has
//! confirmed it. Each call but the first is paid for by reads that needed none.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use state::{Index, QueryMeta, ReadMode};

use crate::calls::Owner;
use crate::store::Class;
use crate::{Answers, Digest, Found, Now, Question, Serial};

/// After this time without an answer from the server, a read asks it again. So no heartbeat is needed.
const CONTACT_MAX: Duration = Duration::from_secs(1);
/// A name is busy once this many reads within [`WINDOW`] have got the same answer as the read before.
const REPEATS_MIN: u32 = 3;
const WINDOW: Duration = Duration::from_secs(10);
/// A call that waits costs a server about as much as this many reads.
const CALL_PRICE: u32 = 2;
/// A name that is no longer read gets a few more calls at most.
const CREDIT_MAX: u32 = 4 * CALL_PRICE;
/// How long a call waits for a change, and the pause after a server has declined one.
const WAIT: Duration = Duration::from_secs(60);
/// The calls of this many followers fit into one connection.
const FOLLOWERS_MAX: usize = 1000;
/// A follower that was not read for this long gives way to another.
const IDLE: Duration = Duration::from_secs(3);

/// The reads of one entry that have asked a server, and have got the same answer.
#[derive(Default)]
pub(crate) struct Demand {
    /// The start of that answer's hash, and the last write of this agent before them.
    state: (Option<[u8; 8]>, Serial),
    repeats: u32,
    /// No read counts before this time.
    since: Duration,
}

struct Follower {
    /// Only contact with this server shows that no change was missed.
    server: SocketAddr,
    digest: Digest,
    fetch: Serial,
    credit: u32,
    read_at: Duration,
}

/// The last stale read that a server with a leader has answered.
#[derive(Clone, Copy)]
struct Contact {
    server: SocketAddr,
    sent: Duration,
    last_contact: Duration,
}

pub(crate) struct Busy {
    followers: LruCache<Digest, Follower>,
    contact: Option<Contact>,
    pub last_write: Serial,
}

impl Default for Busy {
    fn default() -> Self {
        Busy { followers: LruCache::unbounded(), contact: None, last_write: 0 }
    }
}

impl Answers {
    pub(crate) fn busy_answer(&mut self, question: &Question, max_stale: Option<Duration>) -> Option<Found> {
        let Now { time, wall, .. } = self.now;
        let contact = self.busy.contact.filter(|contact| time < contact.sent + CONTACT_MAX)?;
        let follower = self.busy.followers.get_mut(&question.key).filter(|own| own.server == contact.server)?;
        self.tokens.expiry(&question.token).filter(|expires| wall < *expires)?;

        let kept = self.store.get(&question.key)?.kept.as_mut()?;
        let current_at = contact.sent.saturating_sub(contact.last_contact);
        let last_contact = time.saturating_sub(current_at);
        let is_current = kept.found.response.body.digest == follower.digest && kept.call > self.busy.last_write;
        if !is_current || max_stale.is_some_and(|max| last_contact > max) {
            return None;
        }

        follower.credit = CREDIT_MAX.min(follower.credit + 1);
        follower.read_at = time;
        kept.current_at = kept.current_at.max(current_at);

        let meta = QueryMeta { known_leader: true, last_contact, mode: ReadMode::Stale, ..kept.found.meta };
        Some(Found { response: Arc::clone(&kept.found.response), meta })
    }

    /// Counts a stale read that this server has answered.
    pub(crate) fn note_contact(
        &mut self,
        question: &Arc<Question>,
        server: SocketAddr,
        sent: Duration,
        last_contact: Duration,
    ) {
        let before = self.busy.contact.replace(Contact { server, sent, last_contact });
        let Some(entry) = self.store.get(&question.key).filter(|entry| entry.class == Class::Lasting) else { return };
        let Some(digest) = entry.kept.as_ref().map(|kept| kept.found.response.body.digest) else { return };

        let state = (digest.first_chunk().copied(), self.busy.last_write);
        let demand = &mut entry.demand;
        match self.busy.followers.peek(&question.key) {
            Some(follower) if follower.server != server => return self.stop_following(question.key),
            Some(_) => return,
            None if self.now.time < demand.since => return,
            None if demand.state != state || self.now.time >= demand.since + WINDOW => {
                *demand = Demand { state, repeats: 0, since: self.now.time };
            }
            // Without recent contact, this read would have asked anyway.
            None => demand.repeats += u32::from(before.is_some_and(|before| sent < before.sent + CONTACT_MAX)),
        }

        if demand.repeats >= REPEATS_MIN {
            *demand = Demand::default();
            if self.make_room_for_follower() {
                let fetch = self.wait_for_change(question, server, digest);
                self.busy.followers.put(question.key, Follower { server, digest, fetch, credit: 0, read_at: sent });
            }
        }
    }

    fn make_room_for_follower(&mut self) -> bool {
        let oldest = self.busy.followers.peek_lru().filter(|_| self.busy.followers.len() >= FOLLOWERS_MAX);
        if let Some((key, _)) = oldest.filter(|(_, follower)| follower.read_at + IDLE <= self.now.time) {
            self.stop_following(*key);
        }
        self.busy.followers.len() < FOLLOWERS_MAX
    }

    fn wait_for_change(&mut self, question: &Arc<Question>, server: SocketAddr, digest: Digest) -> Serial {
        // The index only marks the call as one that blocks.
        self.fetch(Owner::Follower(server, digest), question, ReadMode::Stale, Some((Index(1), self.now.time + WAIT)))
    }

    pub(crate) fn renew_follower(&mut self, question: &Arc<Question>, found: Option<Found>) {
        let paid = self.busy.followers.pop(&question.key).filter(|follower| follower.credit >= CALL_PRICE);
        let Some((follower, found)) = paid.zip(found) else { return };

        let digest = found.response.body.digest;
        let fetch = self.wait_for_change(question, follower.server, digest);
        self.busy
            .followers
            .put(question.key, Follower { digest, fetch, credit: follower.credit - CALL_PRICE, ..follower });
    }

    pub(crate) fn stop_following(&mut self, key: Digest) {
        if let Some(follower) = self.busy.followers.pop(&key) {
            self.cancel(follower.fetch);
        }
    }

    pub(crate) fn stop_all_following(&mut self) {
        while let Some((_, follower)) = self.busy.followers.pop_lru() {
            self.cancel(follower.fetch);
        }
    }

    /// The server has declined to follow the answer, and would do so again.
    pub(crate) fn rest(&mut self, key: Digest) {
        self.stop_following(key);
        if let Some(entry) = self.store.get(&key) {
            entry.demand.since = self.now.time + WAIT;
        }
    }
}
