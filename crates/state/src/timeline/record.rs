//! Derives entries from the records that a command has replaced. It costs as much as the instances that it concerns.

use std::sync::Arc;

use wire::time::GoTime;

use super::output::{hide_credentials, stored_output};
use super::{Author, Cause, Check, Entry, Event, Status};
use crate::catalog::{Instance, Node, NodeService, SERF_HEALTH, fold, join_host_port, key_of};
use crate::health::{HealthCheck, PROGRAM_RUNS, is_maintenance};
use crate::rules::Rule;
use crate::watch::Journal;
use crate::{Apply, Folded, Index, State, Topic};

const NAME_BYTES_MAX: usize = 128;

/// Records what the command has done to instances.
pub(crate) fn record(state: &mut State, apply: &mut Apply) {
    let Some(author) = apply.timeline_author.take().filter(|_| state.keeps_timelines()) else { return };
    let Some(time) = author.time else { return };

    let before = Before::of(&apply.journal, apply.index);
    let mut entries = Vec::with_capacity(before.instances.len());
    for first in &before.instances {
        let stored = state.catalog.instance(&first.node_key, &first.id_key);
        let current = View::current(state, stored.map_or(*first, Arc::as_ref));
        let old = (first.service.create_index != apply.index).then(|| before.view(&current, first));
        let new = stored.map(|_| current);
        match (old, new) {
            (Some(old), Some(new)) if old.instance.name_key == new.instance.name_key => {
                entries.extend(change(state, &old, &new, &author));
            }
            (old, new) => {
                let is_renamed = new.is_some();
                entries.extend(old.map(|old| removal(state, &old, &author, is_renamed)));
                entries.extend(new.map(|new| registration(state, &new, &author)));
            }
        }
    }

    let mut concerns_others = author.gap.is_some();
    let keeps_tokens = state.follows(Rule::TimelinesNameAllTokens);
    for (service, mut entry) in entries {
        if state.follows(Rule::TimelinesStoreNoPasswords) {
            hide_credentials(&mut entry);
        }
        concerns_others |=
            state.timelines.add(&service.service, Entry { time, index: apply.index, ..entry }, keeps_tokens);
    }
    if let Some(gap) = &author.gap {
        let start = GoTime::from_unix(time.unix_seconds().saturating_sub(gap.seconds.into()), 0);
        gap.services.iter().for_each(|service| state.timelines.note_gap(service, start, time));
    }
    if concerns_others {
        state.timelines.note_change(apply.index);
        apply.touch(Topic::Timelines);
    }
}

/// The versions of the touched records from before the command, sorted by node and service ID.
struct Before<'a> {
    index: Index,
    /// An instance that the command has created is here too, with that index.
    instances: Vec<&'a Instance>,
    checks: Vec<(Vec<u8>, &'a HealthCheck)>,
    nodes: &'a [Arc<Node>],
}

impl<'a> Before<'a> {
    fn of(journal: &'a Journal, index: Index) -> Self {
        // Both sorts are stable, and the journal has the old version of a record first.
        let mut instances = Vec::from_iter(&journal.instances);
        instances.sort_by_key(|&instance| (&instance.node_key, &instance.id_key));
        instances.dedup_by_key(|&mut instance| (&instance.node_key, &instance.id_key));

        let old = journal.checks.iter().filter(|check| check.modify_index != index);
        let mut checks = Vec::from_iter(old.map(|check| (key_of(&[&check.node, &check.service_id]), &**check)));
        checks.sort_by(|(one, _), (other, _)| one.cmp(other));

        Before { index, instances, checks, nodes: &journal.nodes }
    }

    fn view(&self, current: &View<'a>, instance: &'a Instance) -> View<'a> {
        let mut checks = current.checks.clone();
        checks.retain(|check| check.modify_index != self.index);
        for service in ["", &instance.id_key] {
            let wanted = key_of(&[&instance.node_key, service]);
            let rest = &self.checks[self.checks.partition_point(|(key, _)| *key < wanted)..];
            checks.extend(rest.iter().take_while(|(key, _)| *key == wanted).map(|(_, check)| check));
        }

        let replaced = self.nodes.iter().find(|node| fold(&node.node) == instance.node_key);
        View { instance, node: replaced.map(Arc::as_ref).or(current.node), checks }
    }
}

/// An instance with its node and the checks of both.
pub(super) struct View<'a> {
    instance: &'a Instance,
    node: Option<&'a Node>,
    checks: Vec<&'a HealthCheck>,
}

impl<'a> View<'a> {
    pub(super) fn current(state: &'a State, instance: &'a Instance) -> Self {
        let of_node = Folded::default();
        let checks = [&of_node, &instance.id_key].map(|service| state.health.of_instance(&instance.node_key, service));
        let checks = checks.into_iter().flatten().map(Arc::as_ref);
        View { instance, node: state.catalog.node(&instance.node_key).map(Arc::as_ref), checks: checks.collect() }
    }

    pub(super) fn status(&self) -> Status {
        self.checks.iter().map(|check| Status::of(&check.status)).max().unwrap_or_default()
    }

    /// The socket or the host, and the port.
    fn target(&self) -> (&str, i64) {
        let service = &self.instance.service;
        let node = self.node.map_or("", |node| &node.address);
        let own = [&service.socket_path, &service.address].into_iter().find(|own| !own.is_empty());
        (own.map_or(node, String::as_str), service.port)
    }

    fn address(&self) -> String {
        match self.target() {
            (host, 0) => host.to_owned(),
            (host, port) => join_host_port(host, port),
        }
    }

    fn check(&self, id: &str) -> Option<&'a HealthCheck> {
        self.checks.iter().copied().find(|check| check.check_id.eq_ignore_ascii_case(id))
    }

    fn worst_failure(&self) -> Option<Check> {
        let failing = self.checks.iter().filter(|check| Status::of(&check.status) != Status::Passing);
        failing.max_by_key(|check| weight(check)).map(|check| summary(check))
    }

    fn entry(&self, state: &State, event: Event, cause: Cause) -> Entry {
        let stored = self.node.filter(|_| state.follows(Rule::TimelinesSpellNodesAsTheCatalog));
        let node = stored.map_or_else(|| self.instance.node.to_string(), |node| node.node.clone());
        let service_id = self.instance.service.id.clone();
        Entry { node, service_id, event, cause, address: self.address(), count: 1, ..Entry::default() }
    }
}

/// An entry with its service.
type Named = (Arc<NodeService>, Entry);

fn registration(state: &State, new: &View<'_>, author: &Author) -> Named {
    let is_repair = author.cause == Some(Cause::AntiEntropy) && state.follows(Rule::TimelinesNameRepairs);
    let cause = if is_repair { Cause::AntiEntropy } else { Cause::Registration };

    let entry =
        Entry { status: Some(new.status()), check: new.worst_failure(), ..new.entry(state, Event::Registered, cause) };
    (Arc::clone(&new.instance.service), with_token(entry, state, author))
}

fn removal(state: &State, old: &View<'_>, author: &Author, is_renamed: bool) -> Named {
    let has_renamed_node = || {
        let holder = old.node.filter(|node| !node.id.is_empty()).and_then(|node| state.catalog.node_by_id(&node.id));
        holder.is_some_and(|holder| fold(&holder.node) != old.instance.node_key)
    };
    let cause = if is_renamed || has_renamed_node() { Cause::Registration } else { author.cause.unwrap_or_default() };

    let entry = Entry {
        previous_status: Some(old.status()),
        check: old.worst_failure(),
        agent: author.agent.clone(),
        ..old.entry(state, Event::Removed, cause)
    };
    (Arc::clone(&old.instance.service), with_token(entry, state, author))
}

fn change(state: &State, old: &View<'_>, new: &View<'_>, author: &Author) -> Option<Named> {
    let check = changed_check(old, new);
    let entry = if old.target() == new.target() {
        new.entry(state, Event::Status, cause_of(&check.as_ref()?.check_id))
    } else {
        let moved = Entry { previous_address: old.address(), ..new.entry(state, Event::Address, Cause::Registration) };
        if state.follows(Rule::TimelinesNameAllTokens) { with_token(moved, state, author) } else { moved }
    };

    let entry = Entry { status: Some(new.status()), previous_status: Some(old.status()), check, ..entry };
    Some((Arc::clone(&new.instance.service), entry))
}

/// Of the checks with a new status or the first output of a failure, the one that explains the most.
fn changed_check(old: &View<'_>, new: &View<'_>) -> Option<Check> {
    let fails = |check: &HealthCheck| Status::of(&check.status) != Status::Passing;
    // A check that has not run yet is critical, and tells nothing about an instance that is critical anyway.
    let matters = |check: &HealthCheck| {
        fails(check) && (!check.output.is_empty() || is_maintenance(&check.check_id) || old.status() != new.status())
    };
    let is_news = |check: &HealthCheck| {
        let Some(before) = old.check(&check.check_id) else { return matters(check) };
        let has_first_output = before.output.is_empty() && !check.output.is_empty();
        Status::of(&before.status) != Status::of(&check.status) || fails(check) && has_first_output
    };

    // Most checks are the same record in both views.
    let written = new.checks.iter().filter(|check| !old.checks.iter().any(|same| std::ptr::eq(*same, **check)));
    let changed = written.filter(|check| is_news(check)).max_by_key(|check| weight(check));
    changed.map(|check| summary(check)).or_else(|| {
        let removed = old.checks.iter().filter(|check| fails(check) && new.check(&check.check_id).is_none());
        let removed = removed.filter(|check| matters(check)).max_by_key(|check| weight(check))?;
        Some(Check { status: None, output: String::new(), ..summary(removed) })
    })
}

/// Of two checks, the heavier one explains more.
fn weight(check: &HealthCheck) -> (Status, [bool; 4]) {
    let id = &check.check_id;
    (
        Status::of(&check.status),
        [id == SERF_HEALTH, is_maintenance(id), !check.output.is_empty(), id.starts_with(PROGRAM_RUNS)],
    )
}

fn cause_of(check_id: &str) -> Cause {
    match check_id {
        SERF_HEALTH => Cause::Node,
        id if is_maintenance(id) => Cause::Maintenance,
        _ => Cause::Check,
    }
}

fn summary(check: &HealthCheck) -> Check {
    let text = if is_maintenance(&check.check_id) { &check.notes } else { &check.output };
    Check {
        check_id: shortened(&check.check_id, NAME_BYTES_MAX),
        name: shortened(&check.name, NAME_BYTES_MAX),
        status: Some(Status::of(&check.status)),
        output: stored_output(text),
    }
}

fn with_token(entry: Entry, state: &State, author: &Author) -> Entry {
    let name = state.acl_token(&author.accessor).and_then(|token| {
        let name = [&token.name, &token.subject, &token.description].into_iter().find(|name| !name.is_empty())?;
        Some(shortened(name, NAME_BYTES_MAX))
    });
    Entry { accessor_id: author.accessor.clone(), token_name: name.unwrap_or_default(), ..entry }
}

pub(super) fn shortened(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        text.to_owned()
    } else {
        format!("{}…", &text[..text.floor_char_boundary(bytes_max)])
    }
}
