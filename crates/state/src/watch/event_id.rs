//! Turns batches into events, each with an ID from which a client can resume.
//!
//! Invariants: an ID counts only events that the client was sent, so it reveals nothing about hidden records.

use std::fmt;

use super::{Batch, Change, Cursor, Reset, Selection, Stage};
use crate::Index;

/// The position after an event. A `tag` combines the scope, the epoch and the selection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventId {
    /// `42.s7`: seven records of the state at index 42.
    InState { index: Index, count: u64 },
    /// `42.7-tag`: everything before index 42, and seven of its changes.
    InIndex { index: Index, count: u64, tag: u64 },
    /// `42-tag`, or `42` from an ordinary read: everything up to and including index 42.
    After { index: Index, tag: Option<u64> },
}

impl EventId {
    #[must_use]
    pub fn parse(text: &str) -> Option<EventId> {
        let (position, tag) = match text.split_once('-') {
            Some((position, tag)) => (position, Some(u64::from_str_radix(tag, 16).ok()?)),
            None => (text, None),
        };
        let Some((index, count)) = position.split_once('.') else {
            return Some(EventId::After { index: Index(position.parse().ok()?), tag });
        };
        let index = Index(index.parse().ok()?);
        Some(match tag {
            Some(tag) => EventId::InIndex { index, count: count.parse().ok()?, tag },
            None => EventId::InState { index, count: count.strip_prefix('s')?.parse().ok()? },
        })
    }

    #[must_use]
    pub fn index(self) -> Index {
        match self {
            EventId::InState { index, .. } | EventId::InIndex { index, .. } | EventId::After { index, .. } => index,
        }
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EventId::InState { index, count } => write!(f, "{index}.s{count}"),
            EventId::InIndex { index, count, tag } => write!(f, "{index}.{count}-{tag:016x}"),
            EventId::After { index, tag: Some(tag) } => write!(f, "{index}-{tag:016x}"),
            EventId::After { index, tag: None } => write!(f, "{index}"),
        }
    }
}

/// One event of a stream.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    Reset(Reset),
    Change(Change),
    /// The client has the whole state, or all changes that it had missed.
    Synced,
}

/// Assigns the IDs of one connection.
#[derive(Debug)]
pub struct Numbering {
    selection: u64,
    /// The index in which the client was interrupted, and how many of its changes the client has.
    received: Option<(Index, u64)>,
    /// How many records of the state, or changes of the current index, were numbered.
    count: u64,
    is_synced: bool,
    position: Option<EventId>,
}

impl Numbering {
    /// Also returns the cursor to read from, for a client whose last event had the given ID.
    #[must_use]
    pub fn new(selection: &Selection, last: Option<EventId>) -> (Numbering, Cursor) {
        let selection = selection.fingerprint();
        let after = |index, tag: Option<u64>| Cursor {
            stage: Stage::Complete,
            index,
            scope: tag.map(|tag| tag ^ selection),
            ..Cursor::default()
        };
        let (cursor, received) = match last {
            None | Some(EventId::After { index: Index(0), tag: None }) => (Cursor::default(), None),
            Some(EventId::InState { .. }) => (Cursor { stage: Stage::Partial, ..Cursor::default() }, None),
            Some(EventId::InIndex { index, count, tag }) => {
                (after(Index(index.0.saturating_sub(1)), Some(tag)), Some((index, count)))
            }
            Some(EventId::After { index, tag }) => (after(index, tag), None),
        };
        (Numbering { selection, received, count: 0, is_synced: false, position: None }, cursor)
    }

    /// The ID after the last batch. It advances with the log even if no selected record changes.
    #[must_use]
    pub fn position(&self) -> Option<EventId> {
        self.position
    }

    pub fn events(&mut self, batch: Batch) -> Vec<(EventId, Event)> {
        let Batch { reset, is_state, changes, cursor, has_more } = batch;
        let tag = cursor.origin().unwrap_or_default() ^ self.selection;
        let mut events = Vec::new();
        if let Some(reason) = reset {
            (self.received, self.count, self.is_synced) = (None, 0, false);
            events.push((EventId::InState { index: cursor.index, count: 0 }, Event::Reset(reason)));
        }
        let mut changes = changes.into_iter().peekable();
        while let Some((index, change)) = changes.next() {
            self.count += 1;
            let count = self.count;
            let id = if is_state {
                EventId::InState { index, count }
            } else if changes.peek().is_some_and(|(next, _)| *next == index) {
                EventId::InIndex { index, count, tag }
            } else {
                self.count = 0;
                EventId::After { index, tag: Some(tag) }
            };
            if self.received.is_none_or(|received| (index, count) > received) {
                events.push((id, Event::Change(change)));
            }
        }
        // A lagging server may not have reached the index in which the client was interrupted.
        let is_whole = cursor.stage == Stage::Complete && self.received.is_none_or(|(index, _)| index <= cursor.index);
        self.position = is_whole.then_some(EventId::After { index: cursor.index, tag: Some(tag) });
        if let Some(id) = self.position.filter(|_| !has_more && !self.is_synced) {
            (self.count, self.is_synced) = (0, true);
            events.push((id, Event::Synced));
        }
        events
    }
}
