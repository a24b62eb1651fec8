//! Folds the repeated changes of one instance into an entry with a count.
//!
//! Invariants: only entries with the same subject are folded, so flapping hides no other change. Only a crash loop
//! takes the results of checks along. A removal that no registration has followed is never folded.

use std::collections::BTreeSet;
use std::sync::Arc;

use wire::duration::GoDuration;

use super::{Cause, Entry, Event, Status};
use crate::Index;

/// An instance flaps from its third failure on, if no two changes are further apart than the gap.
pub(super) const FLAP_CHANGES: usize = 5;
const FLAP_GAP: GoDuration = GoDuration::from_secs(600);
/// A longer failure or absence is an outage, and an instance that runs for longer is in no crash loop.
const BRIEF: GoDuration = GoDuration::from_secs(60);
const OTHER_TOKENS_MAX: usize = 8;
pub(super) const MORE_TOKENS: &str = "…";

/// What an entry is about.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject<'a> {
    Check(&'a str),
    Registration,
    Address,
}

fn subject(entry: &Entry) -> Subject<'_> {
    match (entry.event, entry.cause, &entry.check) {
        (Event::Address, ..) => Subject::Address,
        _ if entry.has_folded_moves() => Subject::Address,
        (Event::Status | Event::Flapping, Cause::Check | Cause::Node | Cause::Maintenance, Some(check)) => {
            Subject::Check(&check.check_id)
        }
        _ => Subject::Registration,
    }
}

fn is_failure(entry: &Entry) -> bool {
    match entry.event {
        Event::Removed | Event::Flapping => true,
        Event::Status => entry.check.as_ref().and_then(|check| check.status) > Some(Status::Passing),
        Event::Registered | Event::Address => false,
    }
}

/// Folds the last entry with those before it, if its subject flaps.
pub(super) fn fold_latest(entries: &mut Vec<Arc<Entry>>, keeps_tokens: bool) {
    let Some(last) = entries.last().filter(|last| last.event != Event::Removed) else {
        return;
    };
    let is_restart = last.event == Event::Registered;
    let registered = entries.iter().rposition(|entry| !is_restart && subject(entry) == Subject::Registration);
    let same =
        Vec::from_iter((registered.unwrap_or(0)..entries.len()).filter(|at| subject(&entries[*at]) == subject(last)));

    let is_close = |pair: &&[usize]| {
        let [earlier, later] = [pair[0], pair[1]].map(|at| &entries[at]);
        let must_be_brief = is_restart || earlier.status == Some(Status::Critical);
        later.start().1.since(&earlier.time) <= if must_be_brief { BRIEF } else { FLAP_GAP }
    };
    let run = &same[same.len() - 1 - same.windows(2).rev().take_while(is_close).count()..];

    // The first registration, success or move is not part of it.
    let run = if is_failure(&entries[run[0]]) { run } else { &run[1..] };
    if run.len() >= FLAP_CHANGES || run.len() > 1 && entries[run[0]].event == Event::Flapping {
        let span = entries[run[0]].start().0..last.index;
        let has_tokens = is_restart || last.event == Event::Address;
        fold(entries, run, has_tokens && keeps_tokens);
        entries.retain(|entry| !(is_restart && entry.cause == Cause::Check && span.contains(&entry.index)));
    }
}

/// Makes room in an instance that flaps slowly. Returns whether one check had two changes under one registration.
pub(super) fn fold_oldest(entries: &mut Vec<Arc<Entry>>) -> bool {
    let pair_from = |first: usize| {
        let own @ Subject::Check(_) = subject(&entries[first]) else { return None };
        let mut later = (first + 1..entries.len()).take_while(|at| subject(&entries[*at]) != Subject::Registration);
        later.find(|at| subject(&entries[*at]) == own).map(|second| [first, second])
    };

    // The check with the most changes gives way, so that a single outage of the node stays as it is.
    let changes = |first: usize| {
        let same = entries.iter().filter(|other| subject(other) == subject(&entries[first]));
        same.fold(0, |sum, entry| entry.count.saturating_add(sum))
    };
    let pairs = (0..entries.len()).rev().filter_map(pair_from);
    let pair = pairs.max_by_key(|[first, _]| changes(*first));

    pair.inspect(|pair| fold(entries, pair, false)).is_some()
}

/// Whether a check that was not folded kept the instance critical just before this index. `entries` are all its own.
pub(super) fn is_down_before(entries: &[&Entry], index: Index) -> bool {
    let mut begun: Vec<_> = entries.iter().filter(|entry| entry.start().0 < index).collect();
    begun.sort_by_key(|entry| entry.start().0);

    let mut failing = BTreeSet::new();
    for entry in begun {
        let is_folded = entry.event == Event::Flapping;
        // The checks of an instance end with its registration.
        let has_recovered = !is_folded && entry.status != Some(Status::Critical);
        if has_recovered || is_folded && subject(entry) == Subject::Registration {
            failing.clear();
        }

        let Some(check) = &entry.check else { continue };
        if !is_folded && check.status == Some(Status::Critical) {
            failing.insert(&check.check_id);
        } else {
            failing.remove(&check.check_id);
        }
    }
    !failing.is_empty()
}

/// Replaces the entries at these ascending positions with one, in the place of the last.
fn fold(entries: &mut Vec<Arc<Entry>>, positions: &[usize], keeps_tokens: bool) {
    let [earlier @ .., end] = positions else { return };
    let parts = || positions.iter().map(|at| &*entries[*at]);
    let first = &entries[positions[0]];
    let last = &entries[*end];
    let (first_index, first_time) = first.start();

    let mut outputs = parts().filter(|part| is_failure(part)).filter_map(|part| match part.event {
        Event::Flapping => Some(&part.first_output),
        _ => Some(&part.check.as_ref()?.output),
    });
    let basis = if keeps_tokens {
        with_other_tokens(parts())
    } else {
        let failures = parts().filter(|part| is_failure(part));
        failures.max_by_key(|part| part.check.as_ref().and_then(|check| check.status)).cloned()
    };

    let folded = Entry {
        time: last.time,
        index: last.index,
        event: Event::Flapping,
        status: last.status,
        previous_status: first.previous_status,
        address: last.address.clone(),
        first_output: outputs.find(|output| !output.is_empty()).cloned().unwrap_or_default(),
        count: parts().fold(0, |sum, part| part.count.saturating_add(sum)),
        first_time: Some(first_time),
        first_index: Some(first_index),
        ..basis.unwrap_or_else(|| Entry::clone(last))
    };

    entries[*end] = Arc::new(folded);
    for at in earlier.iter().rev() {
        entries.remove(*at);
    }
}

/// The last removal or move among these changes, with the tokens of all others.
fn with_other_tokens<'a>(changes: impl Iterator<Item = &'a Entry> + Clone) -> Option<Entry> {
    let last = changes.clone().filter(|change| change.event != Event::Registered).last()?;
    let mut other_tokens = Vec::new();

    for token in changes.flat_map(|change| change.other_tokens.iter().chain([change.token()])) {
        if !token.is_empty() && token != last.token() && !other_tokens.contains(token) {
            other_tokens.push(token.clone());
        }
    }
    if other_tokens.len() > OTHER_TOKENS_MAX || other_tokens.iter().any(|token| token == MORE_TOKENS) {
        other_tokens.retain(|token| token != MORE_TOKENS);
        other_tokens.truncate(OTHER_TOKENS_MAX);
        other_tokens.push(MORE_TOKENS.to_owned());
    }
    Some(Entry { other_tokens, ..last.clone() })
}
