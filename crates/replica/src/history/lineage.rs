//! Which leaders have written which parts of a log.
//!
//! Raft takes two logs for equal if they have an entry with the same index and term. That is false once a server has
//! led from an old disk image, because it repeats a term. An epoch (`state::watch::Epoch`) has a random number too. If
//! two logs have an index in the same epoch, they are equal up to that index.
//!
//! Invariants: a lineage may not know the epoch of an index, but it never names a wrong one.

use serde::{Deserialize, Serialize};
use state::State;

use crate::leadership::mix;

/// Each leader adds two spans. Older ones are forgotten.
const SPANS_MAX: usize = 128;
/// The epoch of entries that this server has not seen.
const UNKNOWN: u64 = 0;

/// The epochs of a log. It outlives the entries that snapshots replace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Lineage {
    /// The first index and the epoch of each span, in order.
    spans: Vec<(u64, u64)>,
    /// The last index of the last span.
    pub(crate) through: u64,
    /// No later entry is a client's write.
    pub(crate) written: u64,
}

/// The end of a lineage: an index and its epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tip(pub u64, pub u64);

/// How two logs compare.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Relation {
    /// One is a prefix of the other.
    Same,
    Parted,
    Unknown,
}

/// The epoch of the last entry that a state has applied. A state without a random number has only the term.
pub(crate) fn epoch_of(state: &State, term: u64) -> u64 {
    mix(state.epoch(term).0 ^ term).max(UNKNOWN + 1)
}

impl Lineage {
    pub(crate) fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    pub(crate) fn is_sound(&self) -> bool {
        self.spans.len() <= SPANS_MAX
            && self.spans.is_sorted_by(|one, next| one.0 < next.0)
            && self.spans.iter().all(|(first, _)| (1..=self.through).contains(first))
    }

    pub(crate) fn tip(&self) -> Tip {
        Tip(self.through, self.spans.last().map_or(UNKNOWN, |(_, epoch)| *epoch))
    }

    /// The tip that this lineage had at an earlier index.
    pub(crate) fn tip_at(&self, index: u64) -> Tip {
        Tip(index, self.epoch_at(index).unwrap_or(UNKNOWN))
    }

    fn epoch_at(&self, index: u64) -> Option<u64> {
        let span = self.spans.partition_point(|(first, _)| *first <= index).checked_sub(1)?;
        Some(self.spans[span].1).filter(|epoch| *epoch != UNKNOWN && index <= self.through)
    }

    /// Records an entry, or the last entry of a snapshot. Entries that are skipped count as writes of clients.
    pub(crate) fn note(&mut self, index: u64, epoch: u64, is_write: bool) {
        if self.epoch_at(index).is_some_and(|known| known != epoch) {
            // A sole voter has lost the end of its log, and writes it again.
            self.truncate(index - 1);
        }
        if index <= self.through {
            return;
        }

        let skips = index > self.through + 1;
        if self.tip().1 != epoch {
            self.spans.extend(skips.then_some((self.through + 1, UNKNOWN)));
            self.spans.push((index, epoch));
            self.spans.drain(..self.spans.len().saturating_sub(SPANS_MAX));
        }
        self.through = index;
        if is_write || skips {
            self.written = index;
        }
    }

    /// Records entries up to this index that cannot be looked at.
    pub(crate) fn note_unknown(&mut self, index: u64) {
        if index > self.through {
            self.note(index, UNKNOWN, true);
        }
    }

    pub(crate) fn truncate(&mut self, last: u64) {
        self.spans.retain(|(first, _)| *first <= last);
        self.through = self.through.min(last);
        self.written = self.written.min(last);
    }

    /// `None` if the other log has gone on to a later epoch. Only its lineage can tell then.
    pub(crate) fn compare_tip(&self, Tip(index, epoch): Tip) -> Option<Relation> {
        match self.epoch_at(index.min(self.through)).filter(|_| epoch != UNKNOWN) {
            None => Some(Relation::Unknown),
            Some(own) if own == epoch => Some(Relation::Same),
            Some(_) => (index <= self.through).then_some(Relation::Parted),
        }
    }

    pub(crate) fn compare(&self, other: &Lineage) -> Relation {
        self.compare_tip(other.tip()).or_else(|| other.compare_tip(self.tip())).unwrap_or(Relation::Unknown)
    }

    /// The last index up to which both logs are known to be equal.
    pub(crate) fn common(&self, other: &Lineage) -> u64 {
        let starts = self.spans.iter().chain(&other.spans).map(|(first, _)| *first);
        let agree_at = |index: u64| Some(self.epoch_at(index)? == other.epoch_at(index)?);

        // Two leaders with one term share an epoch until they write their numbers. That does not undo an earlier difference.
        let parting = starts.clone().filter(|index| agree_at(*index) == Some(false)).min().unwrap_or(u64::MAX);

        let ends = starts.map(|first| first - 1).chain([self.through, other.through]);
        ends.filter(|index| *index < parting && agree_at(*index) == Some(true)).max().unwrap_or(0)
    }

    /// Whether this log may have a client's write that the other lacks.
    pub(crate) fn has_writes_beyond(&self, other: &Lineage) -> bool {
        self.written > self.common(other)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::{Lineage, Relation, SPANS_MAX};

    /// Each letter is an entry of that epoch. A capital is a client's write, and `_` is skipped.
    pub(in crate::history) fn lineage(entries: &str) -> Lineage {
        let mut lineage = Lineage::default();
        for (index, entry) in (1..).zip(entries.bytes()).filter(|(_, entry)| *entry != b'_') {
            lineage.note(index, entry.to_ascii_lowercase().into(), entry.is_ascii_uppercase());
        }
        assert!(lineage.is_sound());
        lineage
    }

    #[track_caller]
    fn check(one: &str, other: &str, relation: Relation, common: u64) {
        for [one, other] in [[one, other], [other, one]].map(|pair| pair.map(lineage)) {
            assert_eq!((one.compare(&other), one.common(&other)), (relation, common));
        }
    }

    #[test]
    fn logs_are_compared_at_the_end_of_the_shorter_one() {
        check("aab", "aabbc", Relation::Same, 3);
        check("aab", "aacc", Relation::Parted, 2);
        check("aaa", "aabb", Relation::Parted, 2);
        check("aa", "bb", Relation::Parted, 0);
        check("", "aa", Relation::Unknown, 0);
    }

    #[test]
    fn skipped_entries_are_unknown_unless_their_epoch_goes_on() {
        check("aab", "a___c", Relation::Unknown, 1);
        check("aab", "a___a", Relation::Parted, 2);
        check("aabbcc", "a___c", Relation::Same, 5);
        assert_eq!([lineage("aAa").written, lineage("a__aa").written], [2, 4]);
    }

    #[test]
    fn a_repeated_epoch_hides_no_earlier_write() {
        assert!(lineage("aAb").has_writes_beyond(&lineage("abbc")));
    }

    #[test]
    fn oldest_epochs_are_forgotten() {
        check("x", &format!("x{}", "ab".repeat(SPANS_MAX)), Relation::Unknown, 0);
    }

    #[test]
    fn replayed_entry_changes_nothing_and_another_entry_replaces_the_rest() {
        let mut known = lineage("AAB");
        known.note(2, b'a'.into(), true);
        assert_eq!(known, lineage("AAB"));

        known.note(2, b'c'.into(), false);
        assert_eq!(known, lineage("Ac"));
    }
}
