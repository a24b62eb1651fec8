//! `default` and `consistent` reads and all writes are linearizable, for each key: there is an order of the operations
//! that explains every response, in which an operation comes before all that began after it had ended.
//!
//! The checker is that of Wing and Gong ("Testing and Verifying Concurrent Objects", 1993), with Lowe's memory of
//! configurations that were tried ("Testing for linearizability", 2017). An operation whose response was lost may have
//! happened at any time after it began, or never.

use std::collections::{BTreeMap, HashSet};

use super::Verdict;
use crate::cluster::figures::{Counter, Figures};

/// What a client did to a key, and the response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// It read this value; `None` for an absent key.
    Read(Option<u64>),
    /// An unconditional write, or a deletion (`None`).
    Write(Option<u64>),
    /// A check-and-set; `done` is whether the client was told that it succeeded.
    Replace { expected: Option<u64>, new: Option<u64>, done: bool },
}

/// One operation. Times are the simulation's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    pub began: u64,
    /// `None`: the response was lost.
    pub ended: Option<u64>,
    pub action: Action,
}

/// The maximum number of operations on one key.
pub const LENGTH_MAX: usize = 64;

/// A key gets no new operations when fewer than this fit. They are reserved for pending ones, and for restored
/// archives, which write all keys.
const ROOM: usize = 16;

/// The operations of all clients, by key.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Linearizable {
    by_key: BTreeMap<String, Vec<Operation>>,
}

impl Linearizable {
    pub fn keys(&self) -> impl Iterator<Item = &String> {
        self.by_key.keys()
    }

    pub fn add(&mut self, key: &str, operation: Operation) {
        // A read without a response tells nothing.
        if operation.ended.is_some() || !matches!(operation.action, Action::Read(_)) {
            self.by_key.entry(key.to_owned()).or_default().push(operation);
        }
    }

    /// Whether clients may send more operations on this key.
    #[must_use]
    pub fn has_room(&self, key: &str) -> bool {
        self.by_key.get(key).is_none_or(|operations| operations.len() + ROOM < LENGTH_MAX)
    }

    /// Checks that there is such an order for each key.
    pub fn settled(&self, figures: &mut Figures) -> Verdict {
        // Only restores can make a history too long.
        let known = self.by_key.iter().filter(|(_, operations)| operations.len() <= LENGTH_MAX);
        for (key, operations) in known {
            figures.count_many(Counter::OperationsJudged, operations.len() as u64);
            if !is_linearizable(operations) {
                return Err(format!("{key} is not linearizable: {operations:?}"));
            }
        }
        Ok(())
    }
}

/// The value of the key after an operation; `None` if the operation is impossible at this point. A replacement whose
/// response was lost succeeds if the value matches.
fn step(value: Option<u64>, operation: &Operation) -> Option<Option<u64>> {
    let known = operation.ended.is_some();
    match &operation.action {
        Action::Read(read) => (*read == value).then_some(value),
        Action::Write(new) => Some(*new),
        Action::Replace { expected, new, done } => match (*expected == value, known, done) {
            (true, true, true) | (true, false, _) => Some(*new),
            (false, true, false) | (false, false, _) => Some(value),
            (true, true, false) | (false, true, true) => None,
        },
    }
}

/// Whether there is an order of the operations that explains every response. The key is absent at first.
///
/// # Panics
/// For a history longer than [`LENGTH_MAX`].
#[must_use]
pub fn is_linearizable(operations: &[Operation]) -> bool {
    assert!(operations.len() <= LENGTH_MAX, "the history is too long to be checked");
    let must: u64 = bits(operations, |operation| operation.ended.is_some());
    let mut tried = HashSet::new();
    let mut open = vec![(0_u64, None)];
    while let Some((taken, value)) = open.pop() {
        if taken & must == must {
            return true;
        }
        // An operation comes next only if it began before the first end of the remaining ones.
        let left = || operations.iter().enumerate().filter(|(at, _)| taken & (1 << at) == 0);
        let first_end = left().filter_map(|(_, operation)| operation.ended).min().unwrap_or(u64::MAX);
        for (at, operation) in left().filter(|(_, operation)| operation.began <= first_end) {
            let Some(next) = step(value, operation) else { continue };
            let configuration = (taken | (1 << at), next);
            if tried.insert(configuration) {
                open.push(configuration);
            }
        }
    }
    false
}

fn bits(operations: &[Operation], which: impl Fn(&Operation) -> bool) -> u64 {
    operations.iter().enumerate().filter(|(_, operation)| which(operation)).fold(0, |all, (at, _)| all | (1 << at))
}

#[cfg(test)]
mod tests {
    use super::{Action, Operation, is_linearizable};

    fn operation(began: u64, ended: u64, action: Action) -> Operation {
        Operation { began, ended: (ended > 0).then_some(ended), action }
    }

    #[test]
    fn a_read_sees_the_last_write() {
        let write = |began, ended, value| operation(began, ended, Action::Write(Some(value)));
        let read = |began, ended, value| operation(began, ended, Action::Read(value));
        assert!(is_linearizable(&[write(1, 2, 7), read(3, 4, Some(7))]));
        assert!(!is_linearizable(&[write(1, 2, 7), read(3, 4, None)]), "stale");
        assert!(is_linearizable(&[write(1, 5, 7), read(2, 3, None)]), "concurrent");
        assert!(!is_linearizable(&[write(1, 9, 7), read(2, 3, Some(7)), read(4, 5, None)]), "backwards");
        assert!(is_linearizable(&[write(1, 0, 7), read(9, 10, None), read(11, 12, Some(7))]), "lost, and late");
        assert!(is_linearizable(&[write(1, 0, 7), read(9, 10, None)]), "lost, and never");
        assert!(!is_linearizable(&[write(5, 0, 7), read(1, 2, Some(7))]), "before its time");
    }

    #[test]
    fn a_replacement_happens_once() {
        let replace = |began, ended, expected, new, done| {
            operation(began, ended, Action::Replace { expected, new: Some(new), done })
        };
        assert!(is_linearizable(&[replace(1, 2, None, 1, true), replace(3, 4, Some(1), 2, true)]));
        assert!(!is_linearizable(&[replace(1, 2, None, 1, true), replace(3, 4, None, 2, true)]));
        assert!(!is_linearizable(&[replace(1, 4, None, 1, true), replace(2, 3, None, 2, true)]));
        assert!(is_linearizable(&[replace(1, 4, None, 1, true), replace(2, 3, None, 2, false)]));
        assert!(!is_linearizable(&[replace(1, 2, None, 1, false)]));
        assert!(is_linearizable(&[replace(1, 0, None, 1, false), replace(3, 4, None, 2, true)]));
    }
}
