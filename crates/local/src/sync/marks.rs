//! The records that the catalog may lack, and what the outcome of a write means for them.
//!
//! A mark says only that a record may differ. What is written is taken from the current state: a record that exists
//! is registered, and one that does not is removed.
//!
//! Invariants: a mark goes only after the catalog has confirmed the latest change, or a comparison with the leader has
//! shown the same record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use state::health::PASSING;
use state::{Folded, Index};

use super::call::{Item, Outcome};
use crate::change::Touch;
use crate::records::Basis;
use crate::{Local, LocalCheck, LocalService};

/// How often a write is tried while other clients keep changing the tags of its service.
const CONFLICTS_MAX: u8 = 4;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Ready,
    Sent,
    /// It is written after the next comparison, which starts at once.
    AwaitsComparison,
    /// The catalog has refused it. It is tried again after the next comparison, or when it changes.
    Blocked,
}

#[derive(Debug, Default)]
pub(super) struct Mark {
    /// The ID as it was last spelled.
    pub id: String,
    pub stage: Stage,
    /// The versions of the first and the last change that the catalog may lack. `None` if no answer needs to wait.
    pub since: Option<u64>,
    latest: u64,
    /// The version at which it has last become different. A repeated registration or a new output does not count.
    changed: u64,
    /// The catalog has refused it since its last change.
    was_refused: bool,
    /// A write of it may still be executed.
    pub is_doubtful: bool,
    /// A client has registered it.
    is_requested: bool,
    /// The catalog may have another service under this ID, which the token of ours may not replace.
    pub replaces_other: bool,
    /// Replacing the catalog's record was denied, so the agent removes it first.
    pub removes_first: bool,
    /// Of a service: our tags replace the catalog's, even with `enable_tag_override`.
    pub has_new_tags: bool,
    /// Of a service: the `ModifyIndex` that a comparison has found, zero if the service was not there.
    pub index: Option<Index>,
    /// Of a service: the catalog has had it, and has lost it.
    pub is_lost: bool,
    conflicts: u8,
    /// Of a service: its checks that were removed. They go with it.
    pub lost_checks: BTreeSet<Folded>,
    /// Of a check: the services that may have it in the catalog.
    pub homes: BTreeSet<Folded>,
    /// Of a check: the catalog may not have it under its service.
    pub is_new: bool,
}

impl Mark {
    /// Whether the catalog has this check under another service than the one that the write gives it.
    fn is_moved(&self, item: &Item, sent: &Sent) -> bool {
        let is_elsewhere = |home| !self.homes.is_empty() && !self.homes.contains(home);
        matches!(item, Item::Check(_)) && sent.home.as_ref().is_some_and(is_elsewhere)
    }
}

/// A write that is under way.
#[derive(Debug)]
pub(super) struct Sent {
    pub item: Item,
    /// The checks that are written or removed with a service.
    pub riders: Vec<Folded>,
    pub version: u64,
    /// The service under which checks are written. `None` for a removal.
    pub home: Option<Folded>,
}

impl Sent {
    pub(super) fn checks(&self) -> impl Iterator<Item = &Folded> {
        let own = if let Item::Check(id) = &self.item { Some(id) } else { None };
        self.riders.iter().chain(own)
    }

    pub(super) fn items(&self) -> impl Iterator<Item = Item> {
        [self.item.clone()].into_iter().chain(self.riders.iter().cloned().map(Item::Check))
    }
}

/// What follows from the outcome of a write.
pub(super) enum Verdict {
    Nothing,
    /// The catalog no longer has these records.
    Removed(Vec<Item>),
    /// The reason for the failure may pass before the next regular comparison.
    RetryLater,
}

#[derive(Debug, Default)]
pub(super) struct Marks {
    pub all: BTreeMap<Item, Mark>,
    version: u64,
    /// The search for the next write goes on behind this record, so that none starves.
    pub cursor: Option<Item>,
    /// The node's name may belong to another live machine, whose services we must not replace.
    pub is_node_rejected: bool,
    wishes_to_compare: bool,
}

impl Marks {
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Whether the catalog may lack a change of a service or check up to this version.
    pub(super) fn lack_change_until(&self, version: u64) -> bool {
        self.all.iter().any(|(item, mark)| *item != Item::Node && mark.since.is_some_and(|since| since <= version))
    }

    pub(super) fn take_wish_to_compare(&mut self) -> bool {
        std::mem::take(&mut self.wishes_to_compare)
    }

    pub(super) fn awaits_comparison(&self) -> bool {
        self.all.values().any(|mark| mark.stage == Stage::AwaitsComparison)
    }

    pub(super) fn has_doubts(&self) -> bool {
        self.all.values().any(|mark| mark.is_doubtful)
    }

    /// Call this when no earlier write can still be executed.
    pub(super) fn end_doubts(&mut self) {
        self.all.values_mut().for_each(|mark| mark.is_doubtful = false);
    }

    /// Call this after a comparison.
    pub(super) fn resume(&mut self) {
        for mark in self.all.values_mut() {
            mark.stage = Stage::Ready;
        }
        (self.is_node_rejected, self.wishes_to_compare) = (false, false);
    }

    /// Marks a record that differs from the catalog's.
    pub(super) fn mark(&mut self, item: Item, id: &str) -> &mut Mark {
        self.version += 1;
        let mark = self.all.entry(item).or_default();
        id.clone_into(&mut mark.id);
        mark.since.get_or_insert(self.version);
        mark.latest = self.version;
        mark.changed = self.version;
        mark
    }

    /// Marks a record that has changed here. The catalog may accept what it has refused before.
    fn mark_changed(&mut self, item: Item, id: &str) -> &mut Mark {
        let mark = self.mark(item, id);
        (mark.was_refused, mark.conflicts) = (false, 0);
        if mark.stage == Stage::Blocked {
            mark.stage = Stage::Ready;
        }
        mark
    }

    /// Marks a record that a client has registered. If nothing has changed, the write only makes sure that the catalog
    /// still has it.
    fn mark_registered(&mut self, item: Item, id: &str, is_repeated: bool) -> &mut Mark {
        let before = self.all.get(&item).map(|mark| (mark.since, mark.changed)).unwrap_or_default();
        let mark = self.mark_changed(item, id);
        if is_repeated {
            (mark.since, mark.changed) = before;
        }
        mark
    }

    /// Whether this record is written without having changed.
    pub(super) fn is_repeated(&self, item: &Item) -> bool {
        self.all.get(item).is_some_and(|mark| mark.since.is_none() && mark.stage != Stage::Blocked)
    }

    /// Whether a record of this write has become different since it was made.
    pub(super) fn has_changed_since(&self, sent: &Sent) -> bool {
        sent.items().any(|item| self.all.get(&item).is_some_and(|mark| mark.changed > sent.version))
    }

    pub(super) fn note_node(&mut self) {
        self.mark_changed(Item::Node, "");
    }

    pub(super) fn note_service(&mut self, id: &str, before: &Local, after: &Local, is_registered: bool) {
        let (key, item) = (Folded::from(id), Item::service(id));
        let (old, new) = (before.catalog_service(&key), after.catalog_service(&key));
        let Some(new) = new else {
            self.note_removal(item, id, after);
            return;
        };
        let is_same = |old: &LocalService| {
            old.written == new.written && old.service.proxy == new.service.proxy && old.token == new.token
        };
        let is_unchanged = old.is_some_and(is_same);
        if !is_registered && is_unchanged {
            return;
        }
        // The catalog may still have what was removed here, and its tags must not come back.
        let was_removed = before.removed.contains_key(&item);
        let mark = self.mark_registered(item.clone(), id, is_unchanged);
        mark.has_new_tags |= was_removed || old.is_some_and(|old| old.has_other_tags_than(&new.written));
        mark.replaces_other |= was_removed || old.is_some_and(|old| old.written.service != new.written.service);
        mark.is_lost = false;
        mark.is_requested |= before.startup.is_none() && after.startup.is_none();
        if mark.stage != Stage::Sent {
            self.rest(&item, after);
        }
    }

    /// Marks a removal, unless it is not remembered.
    fn note_removal(&mut self, item: Item, id: &str, after: &Local) -> Option<&mut Mark> {
        if after.removed.contains_key(&item) {
            return Some(self.mark_changed(item, id));
        }
        self.all.remove(&item);
        None
    }

    /// Returns `true` if only the output has changed. That is not marked.
    pub(super) fn note_check(&mut self, id: &str, before: &Local, after: &Local, touch: Touch) -> bool {
        let (key, item) = (Folded::from(id), Item::check(id));
        let (old, new) = (before.catalog_check(&key), after.catalog_check(&key));
        let Some(new) = new else {
            let is_news = old.is_some() || before.removed.get(&item) != after.removed.get(&item);
            let home = after.removed.get(&item).map(|removal| Folded::from(&*removal.service_id));
            if let Some((mark, home)) = is_news.then(|| self.note_removal(item, id, after)).flatten().zip(home) {
                mark.homes.insert(home.clone());
                self.note_lost_check(home, key);
            }
            return false;
        };
        let is_defined = |old: &&LocalCheck| old.initial == new.initial && old.token == new.token;
        if let Some(old) = old.filter(|old| touch != Touch::Registered && is_defined(old)) {
            if Arc::ptr_eq(&old.check, &new.check) || old.check.same_content(&new.check) {
                return false;
            }
            let is_same_status = old.check.status == new.check.status && old.basis != Basis::Awaited;
            let is_first_reason =
                new.check.status != PASSING && old.check.output.is_empty() && !new.check.output.is_empty();
            if is_same_status && !is_first_reason && !after.settings.check_update_interval.is_zero() {
                // A new name or new tags are written with the service.
                return old.check.output != new.check.output;
            }
        }
        let is_unmarked = !self.all.contains_key(&item);
        let is_unchanged = old.filter(is_defined).is_some_and(|old| old.check.same_content(&new.check));
        let mark = self.mark_registered(item, id, is_unchanged);
        mark.homes.extend(old.filter(|_| is_unmarked).map(|old| Folded::from(&*old.check.service_id)));
        mark.is_new |= old.is_none_or(|old| old.check.service_id != new.check.service_id);
        false
    }

    pub(super) fn note_lost_check(&mut self, service_id: Folded, check_id: Folded) {
        if let Some(service) = self.all.get_mut(&Item::Service(service_id)) {
            service.lost_checks.insert(check_id);
        }
    }

    /// Marks a check whose new output is due. No answer waits for that.
    pub(super) fn note_output(&mut self, id: Folded, local: &Local) {
        if let Some(own) = local.catalog_check(&id) {
            self.version += 1;
            self.entry_of_check(id, own).latest = self.version;
        }
    }

    /// The mark of a check that may be unchanged.
    pub(super) fn entry_of_check(&mut self, id: Folded, own: &LocalCheck) -> &mut Mark {
        self.all.entry(Item::Check(id)).or_insert_with(|| Mark {
            id: own.check.check_id.clone(),
            homes: BTreeSet::from([Folded::from(&*own.check.service_id)]),
            ..Mark::default()
        })
    }

    /// Whether the catalog's tags replace those of this service.
    pub(super) fn is_overridden(&self, own: &LocalService) -> bool {
        own.service.enable_tag_override
            && !self.all.get(&Item::service(&own.service.id)).is_some_and(|mark| mark.has_new_tags)
    }

    /// Makes a record wait for its next write. A service whose tags belong to the catalog needs a comparison first.
    fn rest(&mut self, item: &Item, local: &Local) {
        let is_overridden = match item {
            Item::Service(id) => local.catalog_service(id).is_some_and(|own| self.is_overridden(own)),
            _ => false,
        };
        let Some(mark) = self.all.get_mut(item) else { return };
        let waits = is_overridden && mark.index.is_none();
        mark.stage = if waits { Stage::AwaitsComparison } else { Stage::Ready };
        self.wishes_to_compare |= waits;
    }

    /// Applies the outcome of a write.
    pub(super) fn settle(&mut self, sent: Sent, outcome: Outcome, local: &Local) -> Verdict {
        if outcome == Outcome::Done || (outcome == Outcome::UnknownRecord && sent.home.is_none()) {
            return Verdict::Removed(sent.items().filter(|item| self.confirm(item, &sent, local)).collect());
        }
        for item in sent.items() {
            let Some(mark) = self.all.get_mut(&item) else { continue };
            mark.stage = Stage::Ready;
            if matches!(outcome, Outcome::NoResponse | Outcome::Rejected) {
                mark.is_doubtful = true;
                mark.homes.extend(sent.home.clone());
            }
        }
        // A newer change gets its own attempt.
        let is_outdated = self.all.get(&sent.item).is_none_or(|mark| mark.latest > sent.version);
        if outcome.is_transient() || is_outdated {
            self.rest(&sent.item, local);
            return Verdict::Nothing;
        }
        match outcome {
            Outcome::Conflict if self.retries_conflict(&sent, local) => Verdict::Nothing,
            Outcome::Conflict | Outcome::Denied if self.clears_the_way(&sent) => Verdict::Nothing,
            _ => self.refuse(&sent.item, outcome),
        }
    }

    /// Returns `true` if the catalog now lacks a record that does not exist here either.
    fn confirm(&mut self, item: &Item, sent: &Sent, local: &Local) -> bool {
        let Some(mark) = self.all.get_mut(item) else { return false };
        let was_first_step = std::mem::take(&mut mark.removes_first) && sent.home.is_none();
        if mark.latest <= sent.version && !was_first_step {
            self.all.remove(item);
            return sent.home.is_none();
        }
        mark.homes = sent.home.iter().cloned().collect();
        mark.index = None;
        if sent.home.is_none() {
            (mark.replaces_other, mark.is_new) = (false, true);
        }
        if !was_first_step {
            mark.since = mark.since.map(|since| since.max(sent.version + 1));
        }
        self.rest(item, local);
        false
    }

    fn retries_conflict(&mut self, sent: &Sent, local: &Local) -> bool {
        let item = &sent.item;
        // A transaction also fails if its token may not take a check from another service.
        let moves_check = sent.items().any(|item| self.all.get(&item).is_some_and(|mark| mark.is_moved(&item, sent)));
        let Some(mark) = self.all.get_mut(item) else { return true };
        mark.conflicts = mark.conflicts.saturating_add(1);
        // The comparisons do not show the service, but it is there: the agent's token may not read it.
        let is_hidden = mark.conflicts > 1 && mark.index == Some(Index::default()) && !moves_check;
        if is_hidden && !mark.is_requested {
            self.all.remove(item);
            return true;
        }
        if !is_hidden && mark.conflicts >= CONFLICTS_MAX {
            return false;
        }
        (mark.index, mark.has_new_tags) = (None, is_hidden);
        self.rest(item, local);
        true
    }

    /// After a denial, plans to remove the records of other services that were in the way. Returns whether there are any.
    fn clears_the_way(&mut self, sent: &Sent) -> bool {
        if sent.home.is_none() {
            return false;
        }
        let mut has_any = false;
        for item in sent.items() {
            let Some(mark) = self.all.get_mut(&item) else { continue };
            mark.removes_first = mark.replaces_other || mark.is_moved(&item, sent);
            has_any |= mark.removes_first;
        }
        has_any
    }

    /// The first refusal leads to a comparison, because the catalog may have lost the node or the service.
    fn refuse(&mut self, item: &Item, outcome: Outcome) -> Verdict {
        let Some(mark) = self.all.get_mut(item) else { return Verdict::Nothing };
        let was_first_step = std::mem::take(&mut mark.removes_first);
        if was_first_step {
            // It is not tried again until a comparison finds the other record.
            mark.replaces_other = false;
            mark.homes.clear();
        }
        if !std::mem::replace(&mut mark.was_refused, true) && !was_first_step {
            mark.stage = Stage::AwaitsComparison;
            self.wishes_to_compare = true;
            return Verdict::Nothing;
        }
        (mark.stage, mark.index, mark.conflicts) = (Stage::Blocked, None, 0);
        self.is_node_rejected |= *item == Item::Node && outcome == Outcome::Rejected;
        if outcome == Outcome::Rejected { Verdict::RetryLater } else { Verdict::Nothing }
    }
}
