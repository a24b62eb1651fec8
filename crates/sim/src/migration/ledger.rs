//! The invariants of a migration. Each write creates a key of its own, which is its number.

use std::collections::BTreeMap;

use bridge::{Configuration, Entry, Identity, Position};
use replica::codec;
use state::kv::{KvsRequest, Op};
use state::{Command, State};

/// A state: the index of each write, by its number.
pub(super) type Writes = BTreeMap<u64, u64>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Consul,
    Curule,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The entries that any server has committed.
    committed: BTreeMap<u64, Entry>,
    /// In the order of their acknowledgements.
    acknowledged: Vec<(u64, Side)>,
    /// For each write, how many were acknowledged when it was sent.
    sent: Vec<usize>,
    pub breaches: Vec<String>,
}

pub(super) fn command(number: u64) -> Command {
    let dir_ent = state::kv::Entry { key: number.to_string().as_str().into(), ..state::kv::Entry::default() };
    Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() })
}

pub(super) fn number_in(entry: &Entry) -> Option<u64> {
    match (entry.kind == Entry::COMMAND).then(|| codec::decode(&entry.data))? {
        Ok(Some(Command::Kvs(request))) => number_of(&request.dir_ent),
        _ => None,
    }
}

fn number_of(entry: &state::kv::Entry) -> Option<u64> {
    std::str::from_utf8(&entry.key).ok()?.parse().ok()
}

pub(super) fn writes_in(state: &State) -> Writes {
    let write = |record| match record {
        state::snapshot::Record::Kv(entry) => Some((number_of(&entry)?, entry.modify_index.0)),
        _ => None,
    };
    state.records().filter_map(write).collect()
}

impl Ledger {
    /// Returns the number of a new write.
    pub(super) fn send(&mut self) -> u64 {
        self.sent.push(self.acknowledged.len());
        self.sent.len() as u64 - 1
    }

    /// All servers commit the same entry at an index. So two sides never acknowledge writes at the same time.
    pub(super) fn commit(&mut self, server: &str, entry: &Entry) {
        let known = self.committed.entry(entry.index).or_insert_with(|| entry.clone());
        if known != entry {
            let terms = (entry.term, known.term);
            self.breaches
                .push(format!("{server} has committed another entry {} than others; terms {terms:?}", entry.index));
        }
    }

    /// The side that acknowledges a write has it, and all that were acknowledged before it was sent.
    pub(super) fn acknowledge(&mut self, number: u64, side: Side, state: &Writes) {
        let earlier = self.acknowledged[..self.sent[number as usize]].iter().copied();
        if let Some((lost, by)) = earlier.chain([(number, side)]).find(|(number, _)| !state.contains_key(number)) {
            self.breaches.push(format!("{side:?} has acknowledged write {number}, but lacks write {lost} of {by:?}"));
        }
        self.acknowledged.push((number, side));
    }

    pub(super) fn acknowledged_by(&self, side: Side) -> usize {
        self.acknowledged.iter().filter(|(_, by)| *by == side).count()
    }

    /// In the end, a server has every committed write at its index, and every acknowledged one.
    pub(super) fn settle(&mut self, server: &str, state: &Writes) {
        let expected: Writes =
            self.committed.values().filter_map(|entry| Some((number_in(entry)?, entry.index))).collect();
        if *state != expected || self.acknowledged.iter().any(|(number, _)| !state.contains_key(number)) {
            self.breaches.push(format!(
                "in the end, {server} has {} writes instead of {}",
                state.len(),
                expected.len()
            ));
        }
    }
}

/// One line about a server, for the report of a breach.
pub(super) fn describe(
    own: &Identity,
    term: u64,
    leads: bool,
    last: Position,
    configuration: &Configuration,
) -> String {
    let members: Vec<_> = configuration.members().map(|(member, votes)| (member.id, votes)).collect();
    format!("\n  {}: term {term}, leads: {leads}, {last:?}, votes at {}: {members:?}", own.id, configuration.index)
}
