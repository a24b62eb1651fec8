//! The stored entries and their limits.
//!
//! Invariants: sizes are counted from the lengths of texts, so that all servers drop the same entries.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wire::time::GoTime;

use super::{Entry, folding};
use crate::byte_map::ByteMap;
use crate::catalog::{fold, key_of, under};
use crate::{Folded, Index};

pub(super) const PER_INSTANCE_MAX: usize = 20;
pub(super) const PER_SERVICE_MAX: usize = 1000;
pub(super) const BYTES_MAX: usize = 16 << 20;
/// What an entry counts without its texts.
const ENTRY_BYTES: usize = 512;
/// This part of a limit is freed at once, so that the table needs no index by age.
const FREED_PART: usize = 10;

#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    pub(super) coverage: Coverage,
    services: ByteMap<Arc<Head>>,
    /// By service name, node and ID.
    tracks: ByteMap<Arc<Track>>,
    pub(super) bytes: usize,
}

/// What all timelines lack.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Coverage {
    /// When this has last changed, or the total limit has dropped entries.
    pub index: Index,
    /// The time of the first entry.
    pub began: Option<GoTime>,
    /// The latest time among the services that have lost all their entries.
    pub dropped_until: Option<GoTime>,
    /// The time of the first entry after the last restore. It is zero until there is one.
    pub restored: Option<GoTime>,
}

/// A service that has entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Head {
    pub name: String,
    /// The latest time among its dropped entries.
    pub dropped_until: Option<GoTime>,
    /// The start and the end of the last outage in which it has changed.
    pub gap: Option<(GoTime, GoTime)>,
    #[serde(skip)]
    entries: usize,
}

/// The entries of one instance, oldest first. It is never empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Track {
    service: Arc<str>,
    entries: Vec<Arc<Entry>>,
}

/// A part of the table in a snapshot or an archive. Exactly one field is set. Heads come before tracks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TimelineRecord {
    #[serde(skip_serializing_if = "Option::is_none")]
    coverage: Option<Coverage>,
    #[serde(skip_serializing_if = "Option::is_none")]
    head: Option<Arc<Head>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    track: Option<Arc<Track>>,
}

impl TimelineRecord {
    /// The same record with the names of its nodes in lower case.
    #[must_use]
    pub fn with_folded_nodes(mut self) -> Self {
        for entry in self.track.iter_mut().flat_map(|track| &mut Arc::make_mut(track).entries) {
            let folded = fold(&entry.node);
            if *folded != *entry.node {
                Arc::make_mut(entry).node = (*folded).to_owned();
            }
        }
        self
    }
}

impl Table {
    pub(super) fn heads(&self) -> impl Iterator<Item = &Arc<Head>> {
        self.services.values()
    }

    pub(super) fn entries_of(&self, service: &str) -> impl Iterator<Item = &Arc<Entry>> + use<'_> {
        under(&self.tracks, &[service]).flat_map(|track| &track.entries)
    }

    /// The same with the name under which each instance was registered. ACLs tell its spellings apart.
    pub(super) fn spelled_entries_of(&self, service: &str) -> impl Iterator<Item = (&str, &Entry)> + use<'_> {
        let tracks = under(&self.tracks, &[service]);
        tracks.flat_map(|track| track.entries.iter().map(|entry| (&*track.service, &**entry)))
    }

    /// The latest time at which this service may have had an entry that was dropped.
    pub(super) fn dropped_until(&self, service: &str) -> Option<GoTime> {
        self.services.get(&key_of(&[service])).map_or(self.coverage.dropped_until, |head| head.dropped_until)
    }

    /// The last entry of each instance, with its service.
    pub(crate) fn last_entries(&self) -> impl Iterator<Item = (&str, &Entry)> {
        self.tracks.values().filter_map(|track| Some((&*track.service, &**track.entries.last()?)))
    }

    pub(super) fn has_entries_on(&self, service: &str, node: &str) -> bool {
        under(&self.tracks, &[service, node]).next().is_some()
    }

    pub(super) fn gap(&self, service: &str) -> Option<(GoTime, GoTime)> {
        self.services.get(&key_of(&[service]))?.gap
    }

    pub(super) fn note_gap(&mut self, service: &str, start: GoTime, end: GoTime) {
        let key = key_of(&[service]);
        if let Some(head) = self.services.get(&key) {
            // Several agents report the same outage.
            let start = head.gap.filter(|known| start <= known.1).map_or(start, |known| known.0.min(start));
            let noted = Head { gap: Some((start, end)), ..Head::clone(head) };
            self.services.insert(&key, Arc::new(noted));
        }
    }

    /// Returns whether this has changed the timelines of other services too.
    pub(super) fn add(&mut self, service: &str, entry: Entry, keeps_tokens: bool) -> bool {
        let coverage = self.coverage;
        self.coverage.began.get_or_insert(entry.time);
        self.coverage.restored = coverage.restored.map(|time| if time.is_zero() { entry.time } else { time });

        let key = key_of(&[service, &entry.node, &entry.service_id]);
        let known = self.tracks.get(&key).map(|track| track.with_room());
        let mut track = known.unwrap_or_else(|| Track { service: service.into(), entries: Vec::new() });
        let now = entry.index;
        let dropped = track.push(entry, keeps_tokens);
        let entries = self.store(&key, track, dropped);

        if entries > PER_SERVICE_MAX {
            self.drop_oldest(&[service], now, PER_SERVICE_MAX / FREED_PART, |_, _| 1);
        }
        let is_full = self.bytes > BYTES_MAX;
        if is_full {
            self.drop_oldest(&[], now, self.bytes - BYTES_MAX + BYTES_MAX / FREED_PART, Track::bytes_of);
        }
        is_full || self.coverage != coverage
    }

    pub(super) fn note_change(&mut self, index: Index) {
        self.coverage.index = index;
    }

    pub(crate) fn note_restore(&mut self) {
        if self.coverage.began.is_some() {
            self.coverage.restored = Some(GoTime::ZERO);
        }
    }

    /// Replaces or removes a track. Returns the number of its service's entries if that has changed, and else zero.
    fn store(&mut self, key: &[u8], track: Track, dropped: Option<GoTime>) -> usize {
        let service = Arc::clone(&track.service);
        let added = track.entries.len();
        self.bytes += track.bytes();
        let old = if added == 0 { self.tracks.remove(key) } else { self.tracks.insert(key, Arc::new(track)) };
        self.bytes -= old.as_ref().map_or(0, |old| old.bytes());

        let removed = old.map_or(0, |old| old.entries.len());
        if added == removed && dropped.is_none() {
            return 0;
        }

        let key = key_of(&[&service]);
        let known = self.services.get(&key).map(|head| Head::clone(head));
        let new = || Head { name: service.to_string(), dropped_until: self.coverage.dropped_until, ..Head::default() };
        let mut head = known.unwrap_or_else(new);
        head.entries = head.entries + added - removed;
        head.dropped_until = head.dropped_until.max(dropped);

        let entries = head.entries;
        if entries == 0 {
            self.coverage.dropped_until = self.coverage.dropped_until.max(head.dropped_until);
            self.services.remove(&key);
        } else {
            self.services.insert(&key, Arc::new(head));
        }
        entries
    }

    /// Drops the oldest entries of one service or of all, until their sizes add up to `amount`.
    ///
    /// An entry's age counts once for each entry of its service from then on. So busy services give way to quiet ones.
    fn drop_oldest(&mut self, service: &[&str], now: Index, amount: usize, size: fn(&Track, &Entry) -> usize) {
        let tracks: Vec<Arc<Track>> = under(&self.tracks, service).cloned().collect();
        let mut by_age = Vec::new();
        for (position, track) in tracks.iter().enumerate() {
            by_age.extend(track.entries.iter().map(|entry| (entry.index, position, size(track, entry))));
        }
        by_age.sort_by_key(|(index, position, _)| Reverse((*index, *position)));

        let mut depths: BTreeMap<Folded, u64> = BTreeMap::new();
        let mut by_weight = Vec::new();
        for (index, position, size) in by_age {
            let depth = depths.entry(Folded::from(&*tracks[position].service)).or_default();
            *depth += 1;
            by_weight.push((now.0.saturating_sub(index.0).saturating_add(1).saturating_mul(*depth), position, size));
        }
        by_weight.sort_by_key(|(weight, position, _)| (Reverse(*weight), *position));

        let mut doomed = vec![0; tracks.len()];
        let mut freed = 0;
        for (_, position, size) in by_weight {
            if freed >= amount {
                break;
            }
            doomed[position] += 1;
            freed += size;
        }

        for (track, count) in tracks.iter().zip(doomed).filter(|(_, count)| *count > 0) {
            let (dropped, kept) = track.entries.split_at(count);
            let rest = Track { service: Arc::clone(&track.service), entries: kept.to_vec() };
            self.store(&track.key(), rest, dropped.iter().map(|entry| entry.time).max());
        }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = TimelineRecord> + '_ {
        let empty = TimelineRecord::default;
        let coverage = self.coverage.began.map(|_| TimelineRecord { coverage: Some(self.coverage), ..empty() });
        let heads = self.heads().map(move |head| {
            let stored = Head { entries: 0, ..Head::clone(head) };
            TimelineRecord { head: Some(Arc::new(stored)), ..empty() }
        });
        let tracks = self.tracks.values().map(move |track| TimelineRecord { track: Some(track.clone()), ..empty() });
        coverage.into_iter().chain(heads).chain(tracks)
    }

    pub(crate) fn restore(&mut self, TimelineRecord { coverage, head, track }: TimelineRecord) {
        if let Some(coverage) = coverage {
            self.coverage = coverage;
        }
        if let Some(head) = head.filter(|head| self.services.get(&key_of(&[&head.name])).is_none()) {
            self.services.insert(&key_of(&[&head.name]), head);
        }
        if let Some(track) = track.filter(|track| !track.entries.is_empty()) {
            self.store(&track.key(), Arc::unwrap_or_clone(track), None);
        }
    }
}

impl Track {
    /// A copy with room for one more entry.
    fn with_room(&self) -> Track {
        let mut entries = Vec::with_capacity(self.entries.len() + 1);
        entries.extend_from_slice(&self.entries);
        Track { service: Arc::clone(&self.service), entries }
    }

    fn key(&self) -> Vec<u8> {
        key_of(&[&self.service, &self.entries[0].node, &self.entries[0].service_id])
    }

    fn bytes(&self) -> usize {
        self.entries.iter().map(|entry| self.bytes_of(entry)).sum()
    }

    fn bytes_of(&self, entry: &Entry) -> usize {
        let check =
            entry.check.as_ref().map_or(0, |check| check.check_id.len() + check.name.len() + check.output.len());
        let names = self.service.len() + entry.node.len() + entry.service_id.len();
        let author = entry.agent.len() + entry.accessor_id.len() + entry.token_name.len();
        ENTRY_BYTES
            + names
            + entry.address.len()
            + entry.previous_address.len()
            + entry.first_output.len()
            + check
            + author
            + entry.other_tokens.iter().map(String::len).sum::<usize>()
    }

    /// Returns the time of the entry that had to be dropped.
    fn push(&mut self, entry: Entry, keeps_tokens: bool) -> Option<GoTime> {
        self.entries.push(Arc::new(entry));
        folding::fold_latest(&mut self.entries, keeps_tokens);

        let has_room = self.entries.len() <= PER_INSTANCE_MAX || folding::fold_oldest(&mut self.entries);
        (!has_room).then(|| self.entries.remove(0).time)
    }
}
