//! Brings a client from its cursor to the current state: with the changes since then if the history has them, and
//! otherwise with the whole state.

use acl::Authorizer;
use serde::{Deserialize, Serialize};

use super::{Change, Epoch, History, Selection};
use crate::{Error, Index, State};

/// A batch ends once it has this size, except that the changes of one index stay together.
const BATCH_BYTES: usize = if cfg!(test) { 1 << 10 } else { 256 << 10 };

/// How much of the state a client has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    #[default]
    Empty,
    Partial,
    Complete,
}

/// The position of a client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Cursor {
    pub stage: Stage,
    pub index: Index,
    /// The [`Source::scope`] that the client's data came from; `None` if the client gave only an index.
    pub scope: Option<u64>,
    /// The epoch of `index`, or a later one of the same log. In a cursor from an event's ID, it is mixed into `scope`.
    pub epoch: Epoch,
}

impl Cursor {
    /// The scope and the epoch as one number.
    pub(super) fn origin(&self) -> Option<u64> {
        self.scope.map(|scope| scope ^ self.epoch.0)
    }

    /// Whether the client's data has the source's scope and is from its log. Older agents pass on no epoch.
    fn is_from(&self, source: &Source<'_>) -> bool {
        self.origin().map(|origin| Epoch(origin ^ source.scope)).is_none_or(|epoch| {
            epoch == Epoch::default() || source.history.epochs_from(self.index).any(|known| known == epoch)
        })
    }
}

/// Why a client must discard its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reset {
    /// It has received only a part of the state.
    Incomplete,
    /// Its data is from another log, for another selection or for other permissions.
    Scope,
    /// A snapshot was restored.
    Restore,
    /// The history does not include its index.
    History,
}

/// One step of a stream.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Batch {
    /// Comes before the changes.
    pub reset: Option<Reset>,
    /// Whether `changes` are records of the state at the cursor's index.
    pub is_state: bool,
    pub changes: Vec<(Index, Change)>,
    /// The position after this batch.
    pub cursor: Cursor,
    /// Whether the state or the missed changes continue in the next batch.
    pub has_more: bool,
}

/// A server's data, as one token sees it.
pub struct Source<'a> {
    pub state: &'a State,
    /// Must be at least as new as the state.
    pub history: &'a History,
    pub may: &'a dyn Authorizer,
    /// A hash of the cluster's identity and the token's read permissions.
    pub scope: u64,
    /// The token may have had other permissions before this index.
    pub readable_since: Index,
}

impl Source<'_> {
    fn cursor(&self, stage: Stage, index: Index) -> Cursor {
        Cursor { stage, index, scope: Some(self.scope), epoch: self.history.epoch_at(index) }
    }
}

/// Produces the batches of one client.
#[derive(Debug)]
pub struct Reader {
    cursor: Cursor,
    /// The rest of the state that is being sent. These are pointers to the selected records, so that a slow client does
    /// not keep a whole old state alive.
    unsent: Option<std::vec::IntoIter<Change>>,
    /// The scope for which the selection was authorized.
    authorized: Option<u64>,
}

impl Reader {
    #[must_use]
    pub fn new(cursor: Cursor) -> Self {
        Reader { cursor, unsent: None, authorized: None }
    }

    /// Returns the next batch, which is empty if the client is up to date.
    pub fn read(&mut self, selection: &Selection, source: &Source<'_>) -> Result<Batch, Error> {
        if self.authorized != Some(source.scope) {
            selection.authorize(source.may)?;
            self.authorized = Some(source.scope);
        }
        let (Cursor { stage, index, .. }, applied) = (self.cursor, source.state.applied());
        let reset = match stage {
            Stage::Empty => None,
            // In these two cases, the history may not know the client's epoch.
            Stage::Complete if index < source.state.restored => Some(Reset::Restore),
            Stage::Complete if !source.history.reaches(index) => Some(Reset::History),
            _ if !self.cursor.is_from(source) => Some(Reset::Scope),
            Stage::Partial if self.unsent.is_some() => return Ok(self.read_state(source.may)),
            Stage::Partial => Some(Reset::Incomplete),
            Stage::Complete if index > applied => Some(Reset::History),
            Stage::Complete => match self.read_history(selection, source) {
                Ok(batch) => return Ok(batch),
                Err(reset) => Some(reset),
            },
        };
        self.cursor = source.cursor(Stage::Partial, applied);
        self.unsent = Some(selection.records(source.state).into_iter());
        Ok(Batch { reset, ..self.read_state(source.may) })
    }

    fn read_state(&mut self, may: &dyn Authorizer) -> Batch {
        let (mut changes, mut bytes) = (Vec::new(), 0);
        for record in self.unsent.iter_mut().flatten().filter(|record| record.is_readable(may)) {
            bytes += record.bytes();
            changes.push((self.cursor.index, record.shown_to(may)));
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        let has_more = bytes >= BATCH_BYTES;
        if !has_more {
            (self.cursor.stage, self.unsent) = (Stage::Complete, None);
        }
        Batch { reset: None, is_state: true, changes, cursor: self.cursor, has_more }
    }

    fn read_history(&mut self, selection: &Selection, source: &Source<'_>) -> Result<Batch, Reset> {
        let applied = source.state.applied();
        let (mut changes, mut bytes, mut index) = (Vec::new(), 0, applied);
        for commit in source.history.between(self.cursor.index, applied).ok_or(Reset::History)? {
            for change in &commit.changes {
                if selection.matches(change) && change.is_readable(source.may) {
                    if commit.index < source.readable_since {
                        return Err(Reset::Scope);
                    }
                    bytes += change.bytes();
                    changes.push((commit.index, change.clone().shown_to(source.may)));
                }
            }
            if bytes >= BATCH_BYTES {
                index = commit.index;
                break;
            }
        }
        self.cursor = source.cursor(Stage::Complete, index);
        Ok(Batch { changes, cursor: self.cursor, has_more: index < applied, ..Batch::default() })
    }
}
