//! One encoded health response that follows the state. This module is pure.
//!
//! Invariants: its bytes are those of the query's own response. The first chunk is the head, and each row is one more.

use std::collections::BTreeSet;

use acl::Authorizer;
use answers::patch::{Edit, Versions};
use bytes::Bytes;
use state::catalog::CheckServiceNode;
use state::health::{RowKey, Rows};
use state::kv::Octets;
use state::watch::{Epoch, History};
use state::{Index, ReadSet, State};
use wire::msgpack;

/// An edit moves the rows behind it. With more of them, building the view again is cheaper.
const EDITS_MAX: usize = 256;
/// The memory of a row besides its bytes, and that of an empty view.
const ROW_OVERHEAD: usize = 256;
const VIEW_OVERHEAD: usize = 2048;

pub(crate) struct View {
    pub versions: Versions,
    /// The index of the response.
    pub index: Index,
    /// What the last update has cost, as the bytes of the rows that it looked at.
    pub work_bytes: usize,
    /// Sorted by key. They share their records with the state.
    rows: Vec<(RowKey, CheckServiceNode)>,
    restricted_rows: usize,
    /// The state that it shows. The epoch tells this log from one that has replaced it.
    applied: Index,
    epoch: Epoch,
}

impl View {
    pub(super) fn new(query: &Rows, state: &State, history: &History) -> Result<Self, msgpack::Error> {
        let rows: Vec<_> = query.keys(state).filter_map(|key| query.row(state, &key).map(|row| (key, row))).collect();
        let chunks = [Ok(head(rows.len()))].into_iter().chain(rows.iter().map(|(_, row)| encode(row)));
        let versions = Versions::new(chunks.collect::<Result<_, _>>()?);

        Ok(View {
            work_bytes: versions.bytes(),
            versions,
            index: query.index(state, &mut ReadSet::default()),
            restricted_rows: rows.iter().filter(|(_, row)| query.is_restricted(row)).count(),
            rows,
            applied: state.applied(),
            epoch: history.epoch_at(state.applied()),
        })
    }

    pub(super) fn updated(mut self, query: &Rows, state: &State, history: &History) -> Result<Self, msgpack::Error> {
        let index = query.index(state, &mut ReadSet::default());
        let keys = self.keys_to_compare(query, index, state, history);
        self.work_bytes = keys.len() * self.versions.bytes() / self.rows.len().max(1);

        let mut edits = Vec::new();
        for key in keys {
            let row = query.row(state, &key);
            edits.extend(self.set_row(query, key, row)?);
            if edits.len() > EDITS_MAX {
                return View::new(query, state, history);
            }
        }
        if !edits.is_empty() {
            edits.push(Edit { at: 0, removes: true, inserts: Some(Octets(head(self.rows.len()))) });
            self.versions.edit(edits);
        }
        Ok(View { index, applied: state.applied(), epoch: history.epoch_at(state.applied()), ..self })
    }

    fn keys_to_compare(&self, query: &Rows, index: Index, state: &State, history: &History) -> BTreeSet<RowKey> {
        if self.applied <= state.applied() && history.epoch_at(self.applied) == self.epoch {
            if index == self.index {
                return BTreeSet::new();
            }
            if let Some(commits) = history.between(self.applied, state.applied()) {
                return commits.flat_map(|commit| &commit.changes).filter_map(|change| query.key_of(change)).collect();
            }
        }
        self.rows.iter().map(|(key, _)| key.clone()).chain(query.keys(state)).collect()
    }

    /// Returns no edit if the row is unchanged.
    fn set_row(
        &mut self,
        query: &Rows,
        key: RowKey,
        new: Option<CheckServiceNode>,
    ) -> Result<Option<Edit>, msgpack::Error> {
        let at = self.rows.partition_point(|(known, _)| *known < key);
        let old = self.rows.get(at).filter(|(known, _)| *known == key).map(|(_, row)| row);
        if old == new.as_ref() {
            return Ok(None);
        }

        let removes = old.is_some();
        let inserts = new.as_ref().map(encode).transpose()?.map(Octets);
        self.restricted_rows += usize::from(new.as_ref().is_some_and(|row| query.is_restricted(row)));
        self.restricted_rows -= usize::from(old.is_some_and(|row| query.is_restricted(row)));

        self.rows.splice(at..at + usize::from(removes), new.map(|row| (key, row)));
        Ok(Some(Edit { at: 1 + at, removes, inserts }))
    }

    pub(super) fn is_open_to(&self, query: &Rows, may: &dyn Authorizer) -> bool {
        may.allows_everything() || self.restricted_rows == 0 && query.are_open_to(may)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(super) fn memory(&self) -> usize {
        VIEW_OVERHEAD + self.rows.len() * ROW_OVERHEAD + self.versions.memory()
    }
}

/// The copy has no spare capacity.
fn encode(row: &CheckServiceNode) -> Result<Bytes, msgpack::Error> {
    Ok(Bytes::copy_from_slice(&msgpack::to_vec(row)?))
}

/// `{"Nodes": [` in msgpack, where an array begins with its length.
fn head(rows: usize) -> Bytes {
    let length = match (rows as u32).to_be_bytes() {
        [0, 0, 0, low @ ..16] => vec![0x90 | low],
        [0, 0, high, low] => vec![0xdc, high, low],
        all => [&[0xdd], &all[..]].concat(),
    };
    [b"\x81\xa5Nodes", &length[..]].concat().into()
}
