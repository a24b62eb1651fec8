//! Sends a restored archive through the log, so that all servers replace their state at the same entry.
//!
//! From [`Level::REPAIR`](state::Level::REPAIR) on, the entries carry the archive's `state.bin`, and each server builds the
//! new state while it applies them (`stream.rs`). Below that level and in a live migration, they carry the compressed
//! archive, which each server decodes at the last one. Indexes continue after the highest one of both states, so the
//! state's index may be ahead of raft's.
//!
//! Invariants:
//! - Entries count only in order, and within one restore. An incomplete restore changes nothing.
//! - An empty entry abandons a restore. Each term begins with one, and the leader writes one if a restore stalls.
//! - No snapshot is taken between the first entry and the last, since the entries are not in it.

mod apply;
mod loader;
mod stream;
#[cfg(test)]
pub(crate) mod tests;

use std::fmt::Display;
use std::io::Read;

use serde::{Deserialize, Serialize};
use state::kv::Octets;
use state::{Index, Limits, State};
use wire::archive;
use wire::msgpack;

use self::loader::Loader;
pub use self::stream::stream;
use self::stream::{STREAM, STREAMED_STATE_MAX, Step};
use crate::Moment;

/// The message type of the pieces of a compressed archive. Consul uses none above 43.
const RESTORE: u8 = 120;
/// Bytes of an archive in one entry.
pub const PIECE: usize = 512 << 10;
/// A larger archive cannot be sent in pieces: every server holds it in memory while it is restored.
pub const ARCHIVE_MAX: usize = 1 << 30;
/// The maximum decompressed size of such an archive.
pub(crate) const STATE_MAX: u64 = 16 << 30;
/// The longest pause between two entries of a restore. The HTTP server gives up on a silent client before that.
pub const PAUSE_MAX_NS: i64 = 90 * 1_000_000_000;
/// A whole restore may take this long, and [`NS_PER_BYTE`] for each of its bytes.
const GRACE_NS: i64 = 15 * 60 * 1_000_000_000;
/// One second for each megabyte.
const NS_PER_BYTE: i64 = 1000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Piece {
    /// Which restore it belongs to.
    #[serde(rename = "ID")]
    id: u64,
    /// Its offset in the archive.
    offset: u64,
    is_last: bool,
    data: Octets,
}

/// Splits a compressed archive into log entries that all levels know. `id` distinguishes this restore from others.
pub fn entries(id: u64, archive: &[u8]) -> impl Iterator<Item = Vec<u8>> + '_ {
    let count = archive.len().div_ceil(PIECE).max(1);
    (0..count).map(move |at| {
        let offset = at * PIECE;
        let data = Octets::copied(&archive[offset..archive.len().min(offset + PIECE)]);
        let piece = Piece { id, offset: offset as u64, is_last: at + 1 == count, data };
        let mut entry = vec![RESTORE];
        // Encoding numbers and bytes cannot fail.
        entry.extend(msgpack::to_vec(&piece).unwrap_or_default());
        entry
    })
}

/// Whether a log entry belongs to a restore.
#[must_use]
pub fn is_piece(entry: &[u8]) -> bool {
    matches!(entry.first(), Some(&(RESTORE | STREAM)))
}

/// Collects the entries of a restore.
#[derive(Debug, Default)]
pub struct Restoring {
    under_way: Option<UnderWay>,
    /// Raft's index of the newest entry of any restore that was applied since the start.
    pub(crate) last_entry: u64,
}

#[derive(Debug)]
struct UnderWay {
    id: u64,
    /// The number of bytes so far.
    length: u64,
    contents: Contents,
    began: Moment,
    /// When the leader abandons it. Applying an entry never depends on this.
    deadline: Moment,
}

#[derive(Debug)]
enum Contents {
    Archive(Vec<u8>),
    Loading(Box<Loader>),
    Loaded(Box<State>, Index),
}

/// What the entries of a complete restore have carried.
#[derive(Debug)]
pub enum Received {
    Archive(Vec<u8>),
    /// The state of an archive, and the archive's own index.
    State(Box<State>, Index),
}

impl UnderWay {
    fn new(id: u64, contents: Contents, now: Moment) -> Self {
        UnderWay { id, length: 0, contents, began: now, deadline: now }
    }

    fn advance(&mut self, bytes: usize, now: Moment) {
        self.length += bytes as u64;
        let earned = i64::try_from(self.length).unwrap_or(i64::MAX).saturating_mul(NS_PER_BYTE);
        self.deadline = now.after_ns(PAUSE_MAX_NS).min(self.began.after_ns(GRACE_NS).after_ns(earned));
    }
}

impl Restoring {
    /// Whether entries have arrived, but not the last one.
    #[must_use]
    pub fn is_under_way(&self) -> bool {
        self.under_way.is_some()
    }

    /// When the leader abandons the restore, unless it continues.
    pub(crate) fn deadline(&self) -> Option<Moment> {
        self.under_way.as_ref().map(|under_way| under_way.deadline)
    }

    /// Drops what has arrived.
    pub fn abandon(&mut self) {
        self.under_way = None;
    }

    /// Adds an entry. After the last one, returns what is to replace `current`.
    pub fn take(&mut self, entry: &[u8], current: &State, now: Moment) -> Result<Option<Received>, String> {
        let garbled = || unreadable("a piece cannot be read");
        match entry.split_first().ok_or_else(garbled)? {
            (&STREAM, _) if current.migration().is_some() => Err(unreadable("a migration has begun")),
            (&STREAM, body) => self.take_step(msgpack::from_slice(body).map_err(|_| garbled())?, current, now),
            (_, body) => self.take_piece(&msgpack::from_slice(body).map_err(|_| garbled())?, now),
        }
    }

    fn take_piece(&mut self, piece: &Piece, now: Moment) -> Result<Option<Received>, String> {
        if piece.offset == 0 {
            self.under_way = Some(UnderWay::new(piece.id, Contents::Archive(Vec::new()), now));
        }
        let under_way = self.continued(piece.id, piece.offset)?;
        let Contents::Archive(archive) = &mut under_way.contents else { return Err(out_of_turn()) };
        if archive.len() + piece.data.0.len() > ARCHIVE_MAX {
            return Err(out_of_turn());
        }
        archive.extend_from_slice(&piece.data.0);
        if piece.is_last {
            let archive = std::mem::take(archive);
            self.abandon();
            return Ok(Some(Received::Archive(archive)));
        }
        under_way.advance(piece.data.0.len(), now);
        Ok(None)
    }

    fn take_step(&mut self, step: Step, current: &State, now: Moment) -> Result<Option<Received>, String> {
        match step {
            Step::Data { id, offset, data } => {
                if offset == 0 {
                    let loader = Box::new(Loader::new(current.limits));
                    self.under_way = Some(UnderWay::new(id, Contents::Loading(loader), now));
                }
                let under_way = self.continued(id, offset)?;
                let Contents::Loading(loader) = &mut under_way.contents else { return Err(out_of_turn()) };
                loader.push(&data.0);
                under_way.advance(data.0.len(), now);
                Ok(None)
            }
            Step::End { id, length, archive_index } => {
                let ended = self.under_way.take_if(|under_way| (under_way.id, under_way.length) == (id, length));
                let Some(UnderWay { contents: Contents::Loading(loader), began, deadline, .. }) = ended else {
                    return Err(out_of_turn());
                };
                let state = loader.finish().map_err(unreadable)?;
                let (needed, level) = (state.level(), current.level());
                if needed > level {
                    return Err(unreadable(format!(
                        "it needs feature level {needed}, and the cluster is at level {level}"
                    )));
                }
                let index = state.applied().max(archive_index);
                let contents = Contents::Loaded(Box::new(state), index);
                self.under_way = Some(UnderWay { id, length, contents, began, deadline });
                Ok(None)
            }
            Step::Replace { id } => match self.under_way.take_if(|under_way| under_way.id == id) {
                Some(UnderWay { contents: Contents::Loaded(state, index), .. }) => {
                    Ok(Some(Received::State(state, index)))
                }
                _ => Err(out_of_turn()),
            },
        }
    }

    /// The restore that an entry continues.
    fn continued(&mut self, id: u64, offset: u64) -> Result<&mut UnderWay, String> {
        let under_way = self.under_way.as_mut();
        under_way.filter(|under_way| (under_way.id, under_way.length) == (id, offset)).ok_or_else(out_of_turn)
    }
}

fn unreadable(cause: impl Display) -> String {
    format!("failed to restore snapshot: {cause}")
}

fn out_of_turn() -> String {
    unreadable("the archive arrived too slowly, the leader changed, or another restore took over")
}

/// The state that replaces `current` when the entry at `applied` completes a restore. Its index is above both that one
/// and the archive's.
pub fn replacement(received: Received, applied: Index, current: &State) -> Result<State, String> {
    let (mut state, index) = match received {
        Received::Archive(archive) => read_at_most(&archive[..], STATE_MAX, current.limits)?,
        Received::State(state, index) => (*state, index),
    };
    state.restored_at(Index(index.0.max(applied.0) + 1), current.level());
    state.keep_members_of(current);
    state.keep_receipts_of(current, index);
    Ok(state)
}

/// The state of an archive, verified, with the archive's own index.
pub fn read(archive: impl Read, limits: Limits) -> Result<(State, Index), String> {
    read_at_most(archive, STREAMED_STATE_MAX, limits)
}

fn read_at_most(archive: impl Read, bytes_max: u64, limits: Limits) -> Result<(State, Index), String> {
    let mut loader = Loader::new(limits);
    let meta = archive::read(archive, &mut loader, bytes_max).map_err(|error| error.to_string())?;
    let state = loader.finish().map_err(unreadable)?;
    let index = state.applied().max(Index(meta.index));
    Ok((state, index))
}
