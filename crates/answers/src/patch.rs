//! A response that a server changes one chunk at a time. An agent with a recent version gets only the edits.
//!
//! Invariants: versions are named as in `chunks.rs`, so the agent can check the result of a patch.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use state::kv::Octets;

use crate::Digest;
use crate::chunks::{Piece, Positions, hash};

/// The kept edits take at most this much, and no more than the response.
const LOG_BYTES_MAX: usize = 512 << 10;
/// Each edit counts with this much more, which also limits their number.
const EDIT_OVERHEAD: usize = 512;

/// Inserts, replaces or removes one chunk.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Edit {
    pub at: usize,
    pub removes: bool,
    pub inserts: Option<Octets>,
}

impl Edit {
    /// Edits a list with one item for each chunk. `None` if it is too short.
    pub(crate) fn apply<T>(&self, list: &mut Vec<T>, item: impl FnOnce(&Bytes) -> T) -> Option<()> {
        let end = self.at.checked_add(self.removes.into()).filter(|end| *end <= list.len())?;
        list.splice(self.at..end, self.inserts.as_ref().map(|new| item(&new.0)));
        Some(())
    }

    fn cost(&self) -> usize {
        EDIT_OVERHEAD + self.inserts.as_ref().map_or(0, |new| new.0.len())
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Patch {
    /// The hash of the version that it changes.
    pub base: Octets,
    pub edits: Vec<Edit>,
}

impl Patch {
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.edits.iter().map(Edit::cost).sum()
    }
}

/// The current version of a response, and the edits that have led to it.
#[derive(Debug)]
pub struct Versions {
    chunks: Vec<Bytes>,
    digests: Vec<Digest>,
    digest: Digest,
    bytes: usize,
    /// Each earlier version with the edits that followed it, the newest last.
    log: VecDeque<(Digest, Vec<Edit>)>,
    log_bytes: usize,
}

impl Versions {
    #[must_use]
    pub fn new(chunks: Vec<Bytes>) -> Self {
        let digests: Vec<_> = chunks.iter().map(|chunk| hash(chunk)).collect();
        let bytes = chunks.iter().map(Bytes::len).sum();
        Versions { digest: hash(digests.as_flattened()), chunks, digests, bytes, log: VecDeque::new(), log_bytes: 0 }
    }

    #[must_use]
    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// The size of the current version.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    #[must_use]
    pub fn memory(&self) -> usize {
        self.bytes + self.log_bytes
    }

    /// Makes the next version.
    pub fn edit(&mut self, edits: Vec<Edit>) {
        for edit in &edits {
            let applied =
                edit.apply(&mut self.chunks, Bytes::clone).and(edit.apply(&mut self.digests, |new| hash(new)));
            applied.expect("the edits were made for this version");
            self.log_bytes += edit.cost();
        }
        self.log.push_back((self.digest, edits));
        self.digest = hash(self.digests.as_flattened());
        self.bytes = self.chunks.iter().map(Bytes::len).sum();

        while self.log_bytes > LOG_BYTES_MAX.min(self.bytes)
            && let Some((_, oldest)) = self.log.pop_front()
        {
            self.log_bytes -= oldest.iter().map(Edit::cost).sum::<usize>();
        }
    }

    /// The edits since the newest of these versions. `None` if all are too old.
    #[must_use]
    pub fn patch(&self, held: &[Digest]) -> Option<Patch> {
        let first = self.log.iter().rposition(|(base, _)| held.contains(base))?;
        let edits = self.log.range(first..).flat_map(|(_, edits)| edits).cloned().collect();
        Some(Patch { base: Octets::copied(&self.log[first].0), edits })
    }

    /// The current version, for a receiver that has these chunks.
    #[must_use]
    pub fn pieces(&self, known: &Positions<'_>) -> Vec<Piece> {
        self.digests.iter().zip(&self.chunks).map(|(digest, chunk)| known.piece(digest, || chunk.clone())).collect()
    }
}
