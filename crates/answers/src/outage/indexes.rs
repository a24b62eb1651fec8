//! The index of an answer that this agent has corrected.
//!
//! Clients ignore an answer whose index has not changed. So each correction raises the index by one, and so does each
//! later change until the servers' index has overtaken it.
//!
//! Invariants: while the index is ahead, it never goes back, and another content gets a higher one.

use serde::{Deserialize, Serialize};
use state::Index;

/// After a crash, an index goes on this far above the saved one.
const RESERVE: u64 = 256;

/// An index that is ahead of the servers'.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shown {
    pub index: Index,
    /// A hash of the answer.
    content: u64,
}

impl Shown {
    /// What to save, if the index may rise before the next write.
    pub(crate) fn after_crash(shown: Option<Shown>, real: Index) -> Shown {
        let index = shown.map_or(real, |shown| shown.index.max(real));
        Shown { index: Index(index.0.saturating_add(RESERVE)), content: 0 }
    }

    pub(super) fn must_be_saved(self) -> bool {
        self.index.0.is_multiple_of(RESERVE / 2)
    }

    /// The state after showing an answer. `None` if it gets the index of the servers.
    pub(super) fn next(before: Option<Shown>, real: Index, content: u64, is_corrected: bool) -> Option<Shown> {
        let index = match before.filter(|before| real <= before.index) {
            Some(before) => before.index.0.saturating_add(u64::from(content != before.content)),
            None => real.0.saturating_add(u64::from(is_corrected)),
        };
        (index != real.0 || is_corrected).then_some(Shown { index: Index(index), content })
    }
}

#[cfg(test)]
mod tests {
    use super::{Index, Shown};

    /// Each answer is the servers' index and a content. Capital letters are corrected.
    fn indexes<const N: usize>(answers: [(u64, char); N]) -> [u64; N] {
        let mut shown = None;
        answers.map(|(real, content)| {
            shown = Shown::next(shown, Index(real), content.into(), content.is_uppercase());
            shown.map_or(real, |shown| shown.index.0)
        })
    }

    #[test]
    fn each_correction_gets_a_new_index() {
        assert_eq!(indexes([(10, 'a'), (10, 'B'), (10, 'B'), (10, 'a'), (10, 'a')]), [10, 11, 11, 12, 12]);
    }

    #[test]
    fn a_change_at_the_servers_is_not_hidden_behind_a_raised_index() {
        assert_eq!(indexes([(10, 'B'), (10, 'C'), (11, 'd'), (13, 'e'), (20, 'f')]), [11, 12, 13, 14, 20]);
        assert_eq!(indexes([(10, 'B'), (11, 'B'), (11, 'c')]), [11, 11, 12]);
    }

    #[test]
    fn a_restore_or_a_server_that_lags_does_not_take_the_index_back() {
        assert_eq!(indexes([(10, 'B'), (4, 'c'), (5, 'd')]), [11, 12, 13]);
    }
}
