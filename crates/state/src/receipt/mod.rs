//! Receipts: the outcomes of writes that their agents may still repeat. They make each write take effect once.
//!
//! The design follows section 6.3 of Ongaro's dissertation, and RIFL (SOSP 2015). Unlike there, an origin does not register.
//! Each write names an index from before its first attempt, and the table knows from which index on it is complete.
//!
//! Invariants:
//! - A write is applied only if the table proves that it has not been applied before.
//! - Sizes decide only whether a receipt keeps its outcome. They depend on the texts of errors, which releases may change.
//! - Archives have no receipts.
//!
//! Not here: naming and repeating a write (`cluster/src/route/receipt`).

mod id;
mod outcome;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::id::{OpenWrites, WriteId};
pub use self::outcome::Recalled;
use self::outcome::StoredResult;
use crate::{Index, Level, Outcome, State};

/// Origins and receipts together. Above it, the origins that have been idle longest are forgotten.
const ROWS_MAX: usize = 131_072;
const RECEIPTS_PER_ORIGIN_MAX: usize = 16_384;
const BYTES_MAX: usize = 32 << 20;
const BYTES_PER_ORIGIN_MAX: usize = 4 << 20;
/// The memory of an origin or a receipt, without its outcome.
const ROW_BYTES: usize = 256;

/// Why an attempt is not applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Skip {
    /// The write has a receipt.
    Applied,
    /// Its origin no longer waits for this attempt, or the table may have forgotten the write.
    Outdated,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    origins: imbl::OrdMap<u64, Arc<Origin>>,
    /// The last index at which a forgotten origin has written.
    forgotten: Index,
    rows: usize,
    bytes: usize,
}

/// The writes of one agent's process.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Origin {
    id: u64,
    /// Writes up to this index may be missing here.
    forgotten: Index,
    last_used: Index,
    open: OpenWrites,
    /// The number of the write that has brought `open`.
    open_as_of: u64,
    /// Sorted by number.
    receipts: VecDeque<Receipt>,
    #[serde(skip)]
    bytes: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Receipt {
    number: u64,
    caller: u64,
    /// Earlier attempts are refused.
    attempt: u32,
    /// `None` until an attempt is applied.
    result: Option<StoredResult>,
}

/// A part of the table in a snapshot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ReceiptRecord {
    Forgotten(Index),
    Origin(Arc<Origin>),
}

impl State {
    /// Consul's log has no room for identities, so a migration goes without them.
    #[must_use]
    pub fn keeps_receipts(&self) -> bool {
        self.level >= Level::RECEIPTS && self.migration.is_none()
    }

    /// An estimate of the table's memory.
    #[must_use]
    pub fn receipt_bytes(&self) -> usize {
        self.receipts.bytes + self.receipts.rows * ROW_BYTES
    }

    /// Decides whether the next entry of the log may apply this attempt.
    pub fn admit_write(&self, id: &WriteId) -> Result<(), Skip> {
        let origin = self.receipts.origins.get(&id.origin);
        let forgotten = origin.map_or(self.receipts.forgotten, |origin| origin.forgotten);
        // A higher index is from another cluster.
        let is_covered = self.keeps_receipts() && (forgotten.0..=self.applied.0).contains(&id.since);
        let is_open = origin.is_none_or(|origin| origin.open.contains(id.number));

        match origin.and_then(|origin| origin.receipt(id.number)) {
            Some(receipt) if receipt.caller != id.caller => Err(Skip::Outdated),
            Some(receipt) if receipt.result.is_some() => Err(Skip::Applied),
            Some(receipt) if id.attempt < receipt.attempt => Err(Skip::Outdated),
            _ if is_covered && is_open => Ok(()),
            _ => Err(Skip::Outdated),
        }
    }

    /// Records an admitted attempt, after its entry has been applied. Without an outcome, it only refuses earlier attempts.
    pub fn record_write(&mut self, id: WriteId, outcome: Option<&Outcome>) {
        self.receipts.record(id, outcome, self.applied);
    }

    /// Call it after [`State::restored_at`]. A write that the restore undoes has still happened, and keeps its result.
    /// Other origins may have written to the cluster that the archive is from. So may all, if that was ahead of this one.
    pub fn keep_receipts_of(&mut self, replaced: &State, archive: Index) {
        if archive <= replaced.applied {
            self.receipts = Table { forgotten: self.receipts.forgotten, ..replaced.receipts.clone() };
        }
    }

    /// The result of this write. `None` if it has not been applied, or if its result is no longer known.
    #[must_use]
    pub fn recall_write(&self, id: &WriteId) -> Option<Recalled> {
        let receipt = self.receipts.origins.get(&id.origin)?.receipt(id.number)?;
        if receipt.caller == id.caller { receipt.result.as_ref()?.recall() } else { None }
    }
}

impl Table {
    /// A table that knows nothing about the writes up to this index.
    pub(crate) fn after(forgotten: Index) -> Self {
        Table { forgotten, ..Table::default() }
    }

    fn record(&mut self, id: WriteId, outcome: Option<&Outcome>, index: Index) {
        let origin = self.origins.entry(id.origin).or_insert_with(|| {
            self.rows += 1;
            Arc::new(Origin { id: id.origin, forgotten: self.forgotten, ..Origin::default() })
        });
        let origin = Arc::make_mut(origin);
        self.rows -= origin.receipts.len();
        self.bytes -= origin.bytes;

        origin.last_used = index;
        origin.close(id.open, id.number);

        let room = BYTES_MAX.saturating_sub(self.bytes).min(BYTES_PER_ORIGIN_MAX).saturating_sub(origin.bytes);
        let result = outcome.map(|outcome| StoredResult::new(outcome, id.note, room));
        origin.insert(Receipt { number: id.number, caller: id.caller, attempt: id.attempt, result });

        self.rows += origin.receipts.len();
        self.bytes += origin.bytes;
        if self.rows > ROWS_MAX {
            self.make_room();
        }
    }

    /// Frees a quarter of the rows at once, so that the table needs no index by age.
    fn make_room(&mut self) {
        let mut by_age: Vec<_> = self.origins.values().map(|origin| (origin.last_used, origin.rows())).collect();
        by_age.sort_unstable();

        let mut freed = 0;
        for (last_used, rows) in by_age {
            freed += rows;
            if freed >= ROWS_MAX / 4 {
                return self.forget_until(last_used);
            }
        }
    }

    /// Forgets the origins that have not written after this index.
    pub(crate) fn forget_until(&mut self, index: Index) {
        for origin in self.origins.clone().values().filter(|origin| origin.last_used <= index) {
            self.origins.remove(&origin.id);
            self.forgotten = self.forgotten.max(origin.last_used);
            self.rows -= origin.rows();
            self.bytes -= origin.bytes;
        }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = ReceiptRecord> + '_ {
        let forgotten = (!self.forgotten.is_zero()).then_some(ReceiptRecord::Forgotten(self.forgotten));
        forgotten.into_iter().chain(self.origins.values().cloned().map(ReceiptRecord::Origin))
    }

    pub(crate) fn restore(&mut self, record: ReceiptRecord) {
        match record {
            ReceiptRecord::Forgotten(index) => self.forgotten = index,
            ReceiptRecord::Origin(mut origin) => {
                Arc::make_mut(&mut origin).bytes = origin.receipts.iter().map(Receipt::bytes).sum();
                self.rows += origin.rows();
                self.bytes += origin.bytes;
                self.origins.insert(origin.id, origin);
            }
        }
    }
}

impl Origin {
    fn rows(&self) -> usize {
        1 + self.receipts.len()
    }

    fn position(&self, number: u64) -> usize {
        self.receipts.partition_point(|receipt| receipt.number < number)
    }

    fn receipt(&self, number: u64) -> Option<&Receipt> {
        self.receipts.get(self.position(number)).filter(|receipt| receipt.number == number)
    }

    /// Drops the receipts that the origin no longer needs. An older or a shorter list would open closed writes again.
    fn close(&mut self, bounds: Vec<u64>, as_of: u64) {
        let Some(open) = OpenWrites::from_bounds(bounds) else { return };
        if as_of <= self.open_as_of || open.all_open_from() < self.open.all_open_from() {
            return;
        }

        for closed in open.closed() {
            let first = self.position(closed.start);
            let dropped = self.receipts.drain(first..self.position(closed.end).max(first));
            self.bytes -= dropped.map(|receipt| receipt.bytes()).sum::<usize>();
        }
        self.open = open;
        self.open_as_of = as_of;
    }

    fn insert(&mut self, receipt: Receipt) {
        let position = self.position(receipt.number);
        self.bytes += receipt.bytes();
        match self.receipts.get_mut(position) {
            Some(earlier) if earlier.number == receipt.number => *earlier = receipt,
            _ => self.receipts.insert(position, receipt),
        }

        if self.receipts.len() > RECEIPTS_PER_ORIGIN_MAX {
            self.forgotten = self.last_used;
            self.receipts = VecDeque::new();
            self.bytes = 0;
        }
    }
}

impl Receipt {
    fn bytes(&self) -> usize {
        self.result.as_ref().map_or(0, StoredResult::bytes)
    }
}
