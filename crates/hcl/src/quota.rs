//! Limits the number of values in a text that a caller has sent. Two bytes of text can cost a hundred in the tree.

use crate::{Error, Position};

/// The number of values that even the shortest text may have.
const BASE_VALUES: usize = 32_768;
/// This many bytes allow one more value. The shortest useful rule has three values in about 24 bytes.
const BYTES_PER_VALUE: usize = 8;
const VALUES_MAX: usize = 262_144;

/// The number of entries and list elements that a parser may still create.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Quota(usize);

impl Quota {
    pub(crate) const UNLIMITED: Quota = Quota(usize::MAX);

    pub(crate) fn of(text: &str) -> Quota {
        Quota((BASE_VALUES + text.len() / BYTES_PER_VALUE).min(VALUES_MAX))
    }

    pub(crate) fn take(&mut self, count: usize, position: Position) -> Result<(), Error> {
        self.0 = self.0.checked_sub(count).ok_or_else(|| Error::at(position, "too many values in one text"))?;
        Ok(())
    }
}

/// Most objects have one entry, and a `Vec` would start with room for four.
pub(crate) fn push<T>(list: &mut Vec<T>, item: T) {
    if list.len() == list.capacity() {
        list.reserve_exact(list.len().max(1));
    }
    list.push(item);
}
