//! Sends a restored archive through the log, so that all servers replace their state at the same entry.
//!
//! An archive is split into pieces. The entry with the last piece replaces the state. Indexes continue after the
//! highest one of both states, so the state's index may be ahead of raft's.
//!
//! Invariants: pieces count only in order, and within one term and one restore; an incomplete restore changes nothing.
//! No snapshot is taken between the first piece and the last, since the pieces are not in it.

use serde::{Deserialize, Serialize};
use state::kv::Octets;
use state::{Index, Limits, State};
use wire::archive;
use wire::msgpack;

/// The message type of these entries. Consul uses none above 43.
const RESTORE: u8 = 120;
/// Bytes of an archive in one entry.
pub const PIECE: usize = 512 << 10;
/// A larger archive is refused: every server holds it in memory while it is restored.
pub const ARCHIVE_MAX: usize = 1 << 30;
/// The maximum decompressed size of an archive.
pub(crate) const STATE_MAX: u64 = 16 << 30;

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

/// Splits an archive into log entries. `id` distinguishes this restore from others.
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

/// Whether a log entry is a piece of an archive.
#[must_use]
pub fn is_piece(entry: &[u8]) -> bool {
    entry.first() == Some(&RESTORE)
}

/// A partially received archive.
#[derive(Debug, Default)]
pub struct Restoring {
    id: u64,
    archive: Vec<u8>,
    under_way: bool,
}

impl Restoring {
    /// Whether pieces have arrived, but not the last one.
    #[must_use]
    pub fn is_under_way(&self) -> bool {
        self.under_way
    }

    /// Drops the pieces. Their sender does not continue in another term.
    pub fn abandon(&mut self) {
        *self = Restoring::default();
    }

    /// Adds a piece. After the last one, returns the archive.
    pub fn take(&mut self, entry: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let Some(Ok(piece)) = entry.get(1..).map(msgpack::from_slice::<Piece>) else {
            return Err("failed to restore snapshot: a piece cannot be read".to_owned());
        };
        if piece.offset == 0 {
            *self = Restoring { id: piece.id, archive: Vec::new(), under_way: true };
        }
        let fits = self.archive.len() + piece.data.0.len() <= ARCHIVE_MAX;
        if !self.under_way || piece.id != self.id || piece.offset != self.archive.len() as u64 || !fits {
            return Err("failed to restore snapshot: another restore took over".to_owned());
        }
        self.archive.extend_from_slice(&piece.data.0);
        Ok(piece.is_last.then(|| std::mem::take(self).archive))
    }
}

/// The state that replaces `current` when the entry at `applied` completes an archive. Its index is above both that one
/// and the archive's.
pub fn replacement(archive: &[u8], applied: Index, current: &State) -> Result<State, String> {
    let (mut state, index) = read(archive, current.limits)?;
    state.restored_at(Index(index.0.max(applied.0) + 1), current.level());
    Ok(state)
}

/// The state of an archive, verified, with the archive's own index.
pub fn read(bytes: &[u8], limits: Limits) -> Result<(State, Index), String> {
    let mut body = Vec::new();
    let meta = archive::read(bytes, &mut body, STATE_MAX).map_err(|error| error.to_string())?;
    let state =
        crate::codec::read_state(&body[..], limits).map_err(|error| format!("failed to restore snapshot: {error}"))?;
    let index = state.applied().max(Index(meta.index));
    Ok((state, index))
}
