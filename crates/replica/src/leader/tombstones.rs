//! Removes the tombstones of deleted keys after some time, and the old lock-delays and receipts with them.

use std::collections::BTreeMap;

use state::tombstone::TombstoneRequest;
use state::{Command, Index};

use super::RETRY_NS;
use crate::Moment;

/// Tombstones are kept this long, so that watchers of a prefix notice deletions.
const TTL_NS: i64 = 15 * 60 * 1_000_000_000;
/// The granularity of tombstone removal, so that one log entry covers many deletions.
const STEP_NS: i64 = 30 * 1_000_000_000;

#[derive(Debug, Default)]
pub(super) struct Tombstones {
    /// When tombstones up to an index may be removed.
    remove_at: BTreeMap<Moment, Index>,
    /// Removal up to here is proposed and not applied yet.
    proposed: Option<Index>,
}

impl Tombstones {
    /// Records that tombstones were created at this index.
    pub(super) fn made(&mut self, index: Index, now: Moment) {
        if !index.is_zero() {
            self.remove_at.insert(step(now.after_ns(TTL_NS)), index);
        }
    }

    /// Records that tombstones up to this index were removed.
    pub(super) fn removed(&mut self, index: Index) {
        self.remove_at.retain(|_, due| *due > index);
    }

    /// The proposed removal was not stored: it is due again soon.
    pub(super) fn not_stored(&mut self, now: Moment) {
        if let Some(index) = self.proposed.take() {
            self.remove_at.insert(now.after_ns(RETRY_NS), index);
        }
    }

    pub(super) fn due(&mut self, now: Moment) -> Option<Command> {
        let later = self.remove_at.split_off(&Moment(now.0 + 1));
        let reap_index = std::mem::replace(&mut self.remove_at, later).into_values().max()?;
        self.proposed = Some(reap_index);
        Some(Command::Tombstone(TombstoneRequest { op: "reap".to_owned(), reap_index, ..TombstoneRequest::default() }))
    }

    pub(super) fn deadline(&self) -> Option<Moment> {
        self.remove_at.first_key_value().map(|(at, _)| *at)
    }
}

/// Rounds a time up to the next step.
fn step(moment: Moment) -> Moment {
    let step = u64::try_from(STEP_NS).unwrap_or(1);
    Moment(moment.0.div_ceil(step) * step)
}

#[cfg(test)]
mod tests {
    use state::{Command, Index};

    use super::Tombstones;
    use crate::leader::tests::at;

    #[test]
    fn tombstones_are_removed_in_steps_after_their_time() {
        let mut tombstones = Tombstones::default();
        tombstones.made(Index(5), at(1));
        tombstones.made(Index(6), at(2));
        assert_eq!(tombstones.deadline(), Some(at(930)));
        assert_eq!(tombstones.due(at(929)), None);
        let due = tombstones.due(at(930));
        assert!(matches!(&due, Some(Command::Tombstone(request)) if request.reap_index == Index(6)), "{due:?}");
        assert_eq!(tombstones.deadline(), None);
        tombstones.not_stored(at(930));
        assert_eq!(tombstones.deadline(), Some(at(931)));
    }
}
