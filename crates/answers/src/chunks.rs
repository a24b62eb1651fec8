//! Splits a response into chunks, so that a new version is sent as the chunks that have changed.
//!
//! The ends of chunks depend on the content. So a row that is added or removed changes only the chunks around it.
//!
//! Invariants: the receiver keeps the chunks as they arrive, and checks their joint hash.

use std::collections::BTreeMap;

use bytes::Bytes;
use fastcdc::v2020::FastCDC;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use state::kv::Octets;

use crate::Digest;
use crate::patch::Edit;

/// Responses up to this size are one chunk, and are sent whenever the agent lacks them.
pub const SMALL_BYTES_MAX: usize = 16 << 10;
/// The least, the usual and the greatest size of a chunk. Rows have much in common, which makes chunks longer than usual.
const CHUNK_BYTES: (usize, usize, usize) = (1 << 10, 2 << 10, 16 << 10);

/// A response in chunks.
#[derive(Debug)]
pub struct Chunked {
    pub bytes: Bytes,
    /// Names the response: the hash of `digests`.
    pub digest: Digest,
    digests: Vec<Digest>,
    /// Where each chunk ends.
    ends: Vec<usize>,
}

/// One chunk of a new version.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Piece {
    /// Its position among the chunks that the receiver has.
    #[serde(skip_serializing_if = "Option::is_none")]
    old: Option<usize>,
    #[serde(skip_serializing_if = "is_empty")]
    new: Octets,
}

fn is_empty(octets: &Octets) -> bool {
    octets.0.is_empty()
}

/// The positions of the chunks that a receiver has.
pub struct Positions<'a>(BTreeMap<&'a Digest, usize>);

impl<'a> Positions<'a> {
    /// Reads what [`Chunked::list`] has written.
    pub fn of(list: &'a [u8]) -> Self {
        Positions(list.as_chunks().0.iter().zip(0..).collect())
    }

    pub(crate) fn piece(&self, digest: &Digest, chunk: impl FnOnce() -> Bytes) -> Piece {
        match self.0.get(digest) {
            Some(position) => Piece { old: Some(*position), new: Octets::default() },
            None => Piece { old: None, new: Octets(chunk()) },
        }
    }
}

pub(crate) fn hash(bytes: &[u8]) -> Digest {
    Sha256::digest(bytes).into()
}

impl Chunked {
    pub fn split(bytes: &Bytes) -> Self {
        let ends: Vec<usize> = if bytes.len() <= SMALL_BYTES_MAX {
            vec![bytes.len()]
        } else {
            let (min, usual, max) = CHUNK_BYTES;
            FastCDC::new(bytes, min, usual, max).map(|chunk| chunk.offset + chunk.length).collect()
        };
        let starts = std::iter::once(&0).chain(&ends);
        let digests = starts.zip(&ends).map(|(start, end)| hash(&bytes[*start..*end])).collect();
        Chunked::new(bytes.clone(), digests, ends)
    }

    /// For a response that no server names by its hash.
    pub fn whole(bytes: Bytes) -> Self {
        let digests = vec![hash(&bytes)];
        let ends = vec![bytes.len()];
        Chunked::new(bytes, digests, ends)
    }

    fn new(bytes: Bytes, digests: Vec<Digest>, ends: Vec<usize>) -> Self {
        Chunked { bytes, digest: hash(digests.as_flattened()), digests, ends }
    }

    pub fn is_large(&self) -> bool {
        self.bytes.len() > SMALL_BYTES_MAX
    }

    /// The hashes of all chunks.
    pub fn list(&self) -> &[u8] {
        self.digests.as_flattened()
    }

    fn chunk(&self, at: usize) -> Option<Bytes> {
        let end = *self.ends.get(at)?;
        Some(self.bytes.slice(at.checked_sub(1).map_or(0, |before| self.ends[before])..end))
    }

    /// This response, for a receiver that has these chunks.
    pub fn pieces(&self, known: &Positions<'_>) -> Vec<Piece> {
        let piece = |(at, digest)| known.piece(digest, || self.chunk(at).unwrap_or_default());
        self.digests.iter().enumerate().map(piece).collect()
    }

    /// The version after these edits. `None` if one of them is out of range.
    pub fn edited(&self, edits: &[Edit]) -> Option<Self> {
        let mut pieces: Vec<_> = (0..self.ends.len()).map(|at| Piece { old: Some(at), ..Piece::default() }).collect();
        for edit in edits {
            edit.apply(&mut pieces, |new| Piece { old: None, new: Octets(new.clone()) })?;
        }
        Chunked::join(&pieces, Some(self))
    }

    /// Puts a response together. `None` if a piece refers to a chunk that `old` lacks.
    pub fn join(pieces: &[Piece], old: Option<&Chunked>) -> Option<Self> {
        let chunk = |piece: &Piece| match piece.old {
            Some(at) => Some((old?.chunk(at)?, old?.digests[at])),
            None => Some((piece.new.0.clone(), hash(&piece.new.0))),
        };
        let (chunks, digests): (Vec<Bytes>, Vec<Digest>) = pieces.iter().map(chunk).collect::<Option<_>>()?;
        let ends = chunks.iter().scan(0, |end, chunk| {
            *end += chunk.len();
            Some(*end)
        });
        let ends = ends.collect();
        Some(Chunked::new(chunks.concat().into(), digests, ends))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rows that differ in a few bytes, as those of a service do.
    fn rows(ids: impl Iterator<Item = usize>) -> Chunked {
        let text: String =
            ids.map(|id| format!("{{Node: node-{id}, ID: web-{id}, {}}}", "Port: 80, ".repeat(60))).collect();
        Chunked::split(&text.into())
    }

    #[test]
    fn a_changed_row_costs_a_few_chunks() {
        let old = rows(0..1000);
        for new in [rows((0..1000).filter(|id| *id != 3)), rows((0..500).chain([7777]).chain(500..1000)), rows(0..1001)]
        {
            let pieces = new.pieces(&Positions::of(old.list()));
            let sent: usize = pieces.iter().map(|piece| piece.new.0.len()).sum();
            assert!(sent < new.bytes.len() / 15, "{sent} of {} bytes", new.bytes.len());
            let joined = Chunked::join(&pieces, Some(&old)).unwrap();
            assert_eq!((&joined.bytes, joined.digest, joined.list()), (&new.bytes, new.digest, new.list()));
        }
    }

    #[test]
    fn pieces_for_another_version_are_noticed() {
        let (old, new) = (rows(0..100), rows(0..101));
        let pieces = new.pieces(&Positions::of(old.list()));
        assert!(Chunked::join(&pieces, None).is_none());
        assert!(Chunked::join(&pieces, Some(&rows(0..1))).is_none());
        assert_ne!(Chunked::join(&pieces, Some(&rows(1..200))).unwrap().digest, new.digest);
    }
}
