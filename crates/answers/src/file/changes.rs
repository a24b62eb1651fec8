//! A small second file with the answers in use that have changed since the whole file was written.
//!
//! Tokens and names that come and go make the whole file large, and use up its budget. This one has its own.
//!
//! Invariants: it counts only together with the whole file that it names.

use std::cmp::Reverse;

use super::Saved;
use crate::store::Entry;
use crate::{Answers, Digest, Now};

const ROWS_MAX: usize = 128;
const BODY_BYTES_MAX: usize = 1 << 20;

impl Answers {
    /// What that file should have now. `whole` is the [`Saved::id`] of the last whole one.
    #[must_use]
    pub fn changes(&self, now: Now, whole: u64) -> Saved {
        Saved { id: whole, ..self.snapshot_of(self.changed_entries().into_iter(), BODY_BYTES_MAX, now, false) }
    }

    /// Those that have been read for the longest time come first, so short jobs push none out.
    fn changed_entries(&self) -> Vec<(&Digest, &Entry)> {
        let mut changed: Vec<_> = self.saved_entries().filter(|(_, entry)| self.is_unsaved_and_in_use(entry)).collect();

        changed.sort_by_key(|(_, entry)| Reverse(entry.time_in_use()));
        changed.truncate(ROWS_MAX);
        changed
    }
}

impl Saved {
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Does nothing if they belong to another whole file.
    pub fn apply(&mut self, mut changes: Saved) {
        if changes.id != self.id || changes.cluster != self.cluster {
            return;
        }

        self.answers.retain(|row| changes.answers.iter().all(|changed| changed.key != row.key));
        let later_s = changes.at.saturating_sub(self.at).try_into().unwrap_or(0);
        self.answers.iter_mut().for_each(|row| row.age_s = row.age_s.saturating_add(later_s));
        self.at = changes.at;

        changes.answers.iter_mut().for_each(|row| row.body = row.body.saturating_add(self.responses.len()));
        self.answers.splice(..0, changes.answers);
        self.responses.extend(changes.responses);
        self.forms.extend(changes.forms);
        self.rules.extend(changes.rules);
        self.sightings = changes.sightings;
    }
}
