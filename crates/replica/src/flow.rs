//! Decides what a leader may send to one peer, and when.
//!
//! Invariants:
//! - The entries under way exceed the peer's budget by at most one message.
//! - Silence repeats no entries. An empty append follows them, and the response shows whether they have arrived.
//! - A commit notice waits only while writes follow each other closely, and for at most [`NOTICE_DELAY_NS`].
//! - Each peer gets the regular heartbeats. Further ones take a small share of a link that carries a transfer.
//!
//! Not here: raft and its messages (`replication.rs`).

#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use crate::Moment;
use crate::timing::HEARTBEAT_TICKS;

/// The budget at first, and after a loss. It doubles with each round trip.
const BUDGET_MIN: u64 = 256 << 10;
/// This fills a link of 1 Gbit/s with a round trip of 130 ms.
const BUDGET_MAX: u64 = 16 << 20;
/// A later acknowledgement shrinks the budget. A loss wastes all entries that are queued behind it.
const LATE_NS: i64 = 2_000_000_000;
/// The approximate maximum size of an append.
const APPEND_BYTES_MAX: u64 = 1 << 20;
/// The maximum number of unacknowledged appends with entries.
const APPENDS_MAX: usize = 256;
/// This many bytes under way count as a transfer, until all of them are acknowledged.
pub(crate) const TRANSFER_BYTES: u64 = 16 << 10;
/// The longest pause between empty appends to a peer that answers only heartbeats.
const CHECK_TICKS_MAX: u64 = 10;
/// An idle peer gets an empty append this often, so that the next write finds an open connection.
const IDLE_TICKS: u64 = 40;
/// If the next entries are sent within this time after a commit, they can carry its notice.
const NOTICE_DELAY_NS: i64 = 1_000_000;
/// The notice waits once this many in a row were followed by entries that soon.
const CLOSE_WRITES_MIN: u32 = 8;
/// The maximum number of unanswered rounds. Later ones share the next heartbeat.
const ROUNDS_MAX: usize = 16;
/// During a transfer, this many bytes of entries pay for one more heartbeat.
const HEARTBEAT_PRICE: u64 = 4 << 10;
const CREDIT_MAX: u64 = 64 * HEARTBEAT_PRICE;
/// Unpaid heartbeats are this many round trips apart. That bounds their share of a link of any speed.
const REST_ROUND_TRIPS: i64 = 16;

/// How raft brings a peer up to date.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The leader does not know where the peer's log ends.
    #[default]
    Probe,
    Replicate,
    Snapshot,
}

/// What raft knows about a peer.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Position {
    pub mode: Mode,
    /// The last entry that it has acknowledged.
    pub matched: u64,
    /// The next entry to send.
    pub next: u64,
    pub votes: bool,
}

/// An append that is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Append {
    /// About this many bytes, and at least one entry if there is any.
    Entries(u64),
    /// The peer may refuse these entries, so they must stay below [`TRANSFER_BYTES`].
    Guess,
    Empty,
    /// It only carries the commit index, so the leader needs no response.
    CommitNotice,
}

/// An append with entries that is under way.
#[derive(Debug)]
struct Batch {
    last: u64,
    bytes: u64,
    sent: Moment,
    sent_in: u64,
}

/// The traffic from a leader to one peer, in one term.
#[derive(Debug, Default)]
pub(crate) struct Flow {
    position: Position,
    now: Moment,
    tick: u64,

    /// The budget is [`BUDGET_MIN`] plus this.
    growth: u64,
    batches: VecDeque<Batch>,
    bytes_under_way: u64,
    /// The last entry of the transfer. On a slow link, even its last few bytes take long.
    transfer_end: u64,
    /// The highest commit index that the peer can take from the appends so far.
    told_commit: u64,
    /// Since when the peer has lacked a commit index, if no entries were sent after that.
    news_since: Option<Moment>,
    /// When the waiting commit notice is due.
    notice_at: Option<Moment>,
    /// How many commits in a row were soon followed by entries.
    close_writes: u32,
    /// The notice for an entry up to this index must not wait.
    urgent_through: u64,
    appended_in: u64,
    /// Whether a probe was sent for this position.
    has_probed: bool,
    has_rejected: bool,
    is_prompted: bool,
    /// The checks since the last response to an append, and the first tick for another one.
    checks: u64,
    next_check: u64,

    /// The round of the heartbeat that waits. Zero stands for a heartbeat without a round.
    held: Option<u64>,
    heartbeat_in: Option<u64>,
    unanswered: VecDeque<(u64, Moment)>,
    credit: u64,
    rests_until: Option<Moment>,
    answered_in: Option<u64>,
}

impl Flow {
    /// Takes the time and the peer's position. Call this before asking what is due.
    pub(crate) fn observe(&mut self, position: Position, now: Moment, tick: u64) {
        let before = std::mem::replace(&mut self.position, position);
        self.now = now;
        self.tick = tick;

        while let Some(batch) = self.batches.pop_front_if(|batch| batch.last <= position.matched) {
            self.bytes_under_way -= batch.bytes;
            self.growth = if now.since_ns(batch.sent) < LATE_NS {
                (self.growth + batch.bytes).min(BUDGET_MAX - BUDGET_MIN)
            } else {
                self.growth.saturating_sub(batch.bytes / 2)
            };
        }

        let has_moved = position.next < before.next || position.mode == Mode::Probe && position.next != before.next;
        if has_moved || position.mode != before.mode {
            self.start_over();
        }
    }

    fn start_over(&mut self) {
        self.batches.clear();
        self.bytes_under_way = 0;
        self.transfer_end = 0;
        self.growth = 0;
        self.credit = 0;
        self.told_commit = self.told_commit.min(self.position.matched);
        self.has_probed = false;
        self.has_rejected &= self.position.mode == Mode::Probe;
        self.checks = 0;
        self.next_check = 0;
    }

    /// Takes the next append that is due. `last` and `committed` describe the leader's log.
    pub(crate) fn take_append(&mut self, last: u64, committed: u64) -> Option<Append> {
        let budget = BUDGET_MIN + self.growth;
        let entries = Append::Entries((budget / 4).min(APPEND_BYTES_MAX));
        let Position { mode, matched, next, .. } = self.position;
        self.notice_at = None;

        match mode {
            Mode::Snapshot => None,
            Mode::Probe if self.has_probed => self.take_check().then_some(Append::Empty),
            Mode::Probe => {
                self.has_probed = std::mem::take(&mut self.is_prompted);
                self.has_probed.then_some(if self.has_rejected { entries } else { Append::Guess })
            }
            Mode::Replicate if next <= last && self.bytes_under_way < budget && self.batches.len() < APPENDS_MAX => {
                Some(entries)
            }
            Mode::Replicate => {
                self.is_prompted &= matched + 1 < next;
                let has_news = self.told_commit < committed.min(next - 1) && !self.is_backed_up();
                let is_idle = self.tick >= self.appended_in + IDLE_TICKS;
                if self.take_check() || is_idle {
                    return Some(Append::Empty);
                }
                (has_news && self.is_notice_due()).then_some(Append::CommitNotice)
            }
        }
    }

    fn is_notice_due(&mut self) -> bool {
        let since = *self.news_since.get_or_insert(self.now);
        if self.now.since_ns(since) >= NOTICE_DELAY_NS || self.told_commit < self.urgent_through {
            self.close_writes = 0;
        }

        self.notice_at = (self.close_writes >= CLOSE_WRITES_MIN).then(|| since.after_ns(NOTICE_DELAY_NS));
        self.notice_at.is_none()
    }

    pub(crate) fn set_urgent_through(&mut self, index: u64) {
        self.urgent_through = index;
    }

    /// Whether to check for a loss now. Checks queue up behind a large entry, so their pauses grow.
    fn take_check(&mut self) -> bool {
        if !self.is_prompted || self.tick < self.next_check {
            return false;
        }
        self.checks += 1;
        self.next_check = self.tick + self.checks.min(CHECK_TICKS_MAX);
        true
    }

    /// Records an append that ends at the index `last`, and has `bytes` of entries.
    pub(crate) fn appended(&mut self, last: u64, bytes: u64, committed: u64) {
        self.told_commit = committed.min(last);
        self.appended_in = self.tick;
        self.is_prompted = false;
        if bytes == 0 {
            return;
        }

        if let Some(since) = self.news_since.take() {
            let is_close = self.now.since_ns(since) < NOTICE_DELAY_NS;
            self.close_writes = if is_close { self.close_writes.saturating_add(1) } else { 0 };
        }

        self.batches.push_back(Batch { last, bytes, sent: self.now, sent_in: self.tick });
        self.bytes_under_way += bytes;
        if self.bytes_under_way >= TRANSFER_BYTES {
            self.transfer_end = last;
        }
        if self.position.mode == Mode::Replicate {
            self.position.next = last + 1;
            self.credit = (self.credit + bytes).min(CREDIT_MAX);
        }
        if !self.has_transfer() {
            self.next_check = 0;
        }
    }

    /// Records that raft wants to probe the peer.
    pub(crate) fn prompt(&mut self) {
        self.is_prompted = true;
    }

    pub(crate) fn append_answered(&mut self, is_rejected: bool) {
        self.answered_in = Some(self.tick);
        self.has_rejected = is_rejected;
        self.checks = 0;
    }

    /// Records that raft wants to send a heartbeat. The newest round stands for all earlier ones.
    pub(crate) fn hold_heartbeat(&mut self, round: u64) {
        self.held = self.held.max(Some(round));
    }

    /// Lets the next heartbeat pass at once.
    pub(crate) fn hurry(&mut self) {
        self.heartbeat_in = None;
    }

    /// Takes the round of the waiting heartbeat, if it may be sent now.
    pub(crate) fn take_heartbeat(&mut self) -> Option<u64> {
        let round = self.held?;
        let is_regular = self.heartbeat_in.is_none_or(|last| self.tick >= last + HEARTBEAT_TICKS);
        if !is_regular && !self.afford_heartbeat() {
            return None;
        }

        self.held = None;
        self.heartbeat_in = Some(self.tick);
        if round != 0 {
            self.rests_until = None;
            self.unanswered.truncate(ROUNDS_MAX - 1);
            self.unanswered.push_back((round, self.now));
        }
        Some(round)
    }

    /// Whether the peer may get a heartbeat between the regular ones. Pays for it if that is needed.
    fn afford_heartbeat(&mut self) -> bool {
        if !self.position.votes || self.unanswered.len() >= ROUNDS_MAX {
            return false;
        }
        let keeps_up = self.position.mode == Mode::Replicate && !self.has_transfer();
        if keeps_up || self.rests_until.is_some_and(|end| end <= self.now) {
            return true;
        }

        let Some(left) = self.credit.checked_sub(HEARTBEAT_PRICE) else { return false };
        self.credit = left;
        true
    }

    pub(crate) fn heartbeat_answered(&mut self, round: u64, now: Moment) {
        self.answered_in = Some(self.tick);
        self.is_prompted = true;

        let oldest = self.unanswered.front().map(|(_, sent)| *sent);
        self.unanswered.retain(|(other, _)| *other > round);
        if let Some(sent) = oldest.filter(|_| self.unanswered.is_empty()) {
            self.rests_until = Some(sent.after_ns(now.since_ns(sent).saturating_mul(REST_ROUND_TRIPS)));
        }
    }

    /// When a waiting heartbeat or commit notice may be sent without a tick or a response.
    pub(crate) fn deadline(&self) -> Option<Moment> {
        let heartbeat = self.rests_until.filter(|_| self.held.is_some() && self.position.votes);
        heartbeat.into_iter().chain(self.notice_at).min()
    }

    /// Whether a transfer is under way, and the peer has answered within this many ticks.
    pub(crate) fn is_receiving(&self, ticks: u64) -> bool {
        self.has_transfer() && self.answered_in.is_some_and(|answered| self.tick <= answered + ticks)
    }

    /// Whether a heartbeat is likely to arrive before an append that is sent now.
    fn is_backed_up(&self) -> bool {
        self.has_transfer() && self.batches.front().is_some_and(|oldest| self.tick >= oldest.sent_in + HEARTBEAT_TICKS)
    }

    fn has_transfer(&self) -> bool {
        self.position.mode == Mode::Snapshot || self.position.matched < self.transfer_end
    }
}
