//! The stored form of a write's result. It holds no pointer into the state, so its size is what it costs.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use wire::msgpack;

use crate::txn::TxnResponse;
use crate::{Error, Outcome};

/// A result of this size is always kept, so large transactions cannot crowd out IDs.
const SMALL_BYTES: usize = 64;

/// The result of a write that has been applied before.
#[derive(Debug, Clone, PartialEq)]
pub struct Recalled {
    pub outcome: Outcome,
    /// See [`super::WriteId::note`].
    pub note: Bytes,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct StoredResult {
    kind: OutcomeKind,
    body: Bytes,
    note: Bytes,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
enum OutcomeKind {
    /// There was no room for the outcome.
    #[default]
    Dropped,
    Done,
    True,
    False,
    Created,
    Txn,
    RolledBack,
    Invalid,
    Failed,
    NotFound,
    Denied,
}

impl StoredResult {
    /// `room` is in bytes.
    pub(super) fn new(outcome: &Outcome, note: Vec<u8>, room: usize) -> Self {
        match encode(outcome, room) {
            Some((kind, body)) if body.len() + note.len() <= room.max(SMALL_BYTES) => {
                StoredResult { kind, body: body.into_boxed_slice().into(), note: note.into_boxed_slice().into() }
            }
            _ => StoredResult::default(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.body.len() + self.note.len()
    }

    pub(super) fn recall(&self) -> Option<Recalled> {
        let text = || String::from_utf8_lossy(&self.body).into_owned();
        let outcome = match self.kind {
            OutcomeKind::Dropped => return None,
            OutcomeKind::Done => Outcome::Done,
            OutcomeKind::True => Outcome::Decided(true),
            OutcomeKind::False => Outcome::Decided(false),
            OutcomeKind::Created => Outcome::Created(text()),
            OutcomeKind::Txn => Outcome::Txn(msgpack::from_slice(&self.body).ok()?),
            OutcomeKind::RolledBack => Outcome::RolledBack(msgpack::from_slice(&self.body).ok()?),
            OutcomeKind::Invalid => Outcome::Failed(Error::invalid(text())),
            OutcomeKind::Failed => Outcome::Failed(Error::failed(text())),
            OutcomeKind::NotFound => Outcome::Failed(Error::not_found(text())),
            OutcomeKind::Denied => Outcome::Failed(acl::Denied::quoted(text()).into()),
        };
        Some(Recalled { outcome, note: self.note.clone() })
    }
}

fn encode(outcome: &Outcome, room: usize) -> Option<(OutcomeKind, Vec<u8>)> {
    Some(match outcome {
        Outcome::Done => (OutcomeKind::Done, Vec::new()),
        Outcome::Decided(true) => (OutcomeKind::True, Vec::new()),
        Outcome::Decided(false) => (OutcomeKind::False, Vec::new()),
        Outcome::Created(id) => (OutcomeKind::Created, id.clone().into_bytes()),
        Outcome::Txn(response) if least_bytes(response) <= room => (OutcomeKind::Txn, msgpack::to_vec(response).ok()?),
        Outcome::Txn(_) | Outcome::Skipped(_) => return None,
        Outcome::RolledBack(keys) => (OutcomeKind::RolledBack, msgpack::to_vec(keys).ok()?),
        Outcome::Failed(error) => {
            let kind = match error {
                Error::Invalid(_) => OutcomeKind::Invalid,
                Error::Failed(_) => OutcomeKind::Failed,
                Error::NotFound(_) => OutcomeKind::NotFound,
                Error::Denied(_) => OutcomeKind::Denied,
            };
            (kind, error.to_string().into_bytes())
        }
    })
}

/// A transaction can read the whole store. That must not be encoded only to be dropped.
fn least_bytes(response: &TxnResponse) -> usize {
    let entries = response.results.iter().flatten().filter_map(|result| result.kv.as_ref());
    entries.map(|entry| SMALL_BYTES + entry.key.len() + entry.value.0.len()).sum()
}
