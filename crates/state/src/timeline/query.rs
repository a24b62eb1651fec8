//! The timeline of one service, and the list of services that have vanished.

use std::collections::BTreeMap;

use acl::{AllowAll, Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};
use wire::time::GoTime;

use super::describe::describe;
use super::folding::{FLAP_CHANGES, is_down_before};
use super::output::hide_credentials;
use super::record::View;
use super::{Entry, Event, Status};
use crate::catalog::{fold, index, may_read};
use crate::{Error, Folded, Found, Index, Level, Query, ReadSet, State, Topic};

/// It needs `service:read`, and leaves out the nodes that the token may not read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceTimeline {
    /// The empty name has no entries and needs no permission. Its notes say why vanished services may be missing.
    pub service_name: String,
    /// Leaves out what has ended before this time.
    pub since: Option<GoTime>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Timeline {
    /// Oldest first.
    pub entries: Vec<Entry>,
    /// The instances before the first entry, and after each change. The last point has the current numbers.
    pub points: Vec<Point>,
    /// Whether entries may be missing. `notes` then says why.
    pub partial: bool,
    pub notes: Vec<String>,
}

/// The numbers of instances from one time on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Point {
    /// `None` for the first point.
    pub time: Option<GoTime>,
    pub passing: u64,
    pub warning: u64,
    pub critical: u64,
    /// Their changes were folded, so their status at this time is unknown.
    pub flapping: u64,
}

#[derive(Clone, Copy)]
enum Phase {
    Steady(Status),
    Flapping,
}

impl Point {
    fn count_of(&mut self, phase: Phase) -> &mut u64 {
        match phase {
            Phase::Steady(Status::Passing) => &mut self.passing,
            Phase::Steady(Status::Warning) => &mut self.warning,
            Phase::Steady(Status::Critical) => &mut self.critical,
            Phase::Flapping => &mut self.flapping,
        }
    }
}

/// The instances of a service at one time. It starts with the current ones, and undoes entries.
#[derive(Default)]
struct Census {
    instances: BTreeMap<(Folded, Folded), Phase>,
    point: Point,
}

impl Census {
    fn set(&mut self, node: &str, id: &str, phase: Option<Phase>) {
        let key = (fold(node), fold(id));
        if let Some(old) = self.instances.remove(&key) {
            *self.point.count_of(old) -= 1;
        }
        if let Some(phase) = phase {
            *self.point.count_of(phase) += 1;
            self.instances.insert(key, phase);
        }
    }

    /// Returns the points, oldest first.
    fn undo(&mut self, entries: &[Entry]) -> Vec<Point> {
        let mut by_instance: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for entry in entries {
            by_instance.entry(instance_of(entry)).or_default().push(entry);
        }

        let mut steps = Vec::new();
        for entry in entries {
            let (index, time) = entry.start();
            let own = &by_instance[&instance_of(entry)];
            let before = folded_phase(own, index).or(entry.previous_status.map(Phase::Steady));

            steps.push((index, time, entry, before));
            if hides_status(entry) {
                steps.push((entry.index, entry.time, entry, folded_phase(own, entry.index)));
            }
        }
        steps.sort_by_key(|(index, ..)| *index);

        let mut points = Vec::new();
        for command in steps.chunk_by(|one, other| one.0 == other.0).rev() {
            points.push(Point { time: Some(command[0].1), ..self.point });
            for (_, _, entry, before) in command {
                self.set(&entry.node, &entry.service_id, *before);
            }
        }
        points.push(self.point);
        points.reverse();
        points
    }
}

pub(super) fn instance_of(entry: &Entry) -> (Folded, Folded) {
    (fold(&entry.node), fold(&entry.service_id))
}

fn hides_status(entry: &Entry) -> bool {
    entry.event == Event::Flapping && !entry.has_folded_moves()
}

/// The phase of an instance just before this index, if its changes were being folded then.
fn folded_phase(own: &[&Entry], index: Index) -> Option<Phase> {
    let is_within = own.iter().any(|entry| hides_status(entry) && entry.start().0 < index && index <= entry.index);
    is_within.then(|| if is_down_before(own, index) { Phase::Steady(Status::Critical) } else { Phase::Flapping })
}

fn shown(entry: &Entry, may: &dyn Authorizer) -> Entry {
    let mut entry = entry.clone();
    if !entry.agent.is_empty() && !may.allows(Need::read(Resource::Node(&entry.agent))) {
        entry.agent.clear();
    }

    // It may have been stored at level 13.
    hide_credentials(&mut entry);
    Entry { description: describe(&entry), ..entry }
}

impl ServiceTimeline {
    /// The reasons why entries may be missing. `has_older` says that an instance was there before the first entry.
    fn notes(&self, state: &State, has_older: bool) -> Vec<String> {
        if state.level < Level::TIMELINE {
            return vec![format!("Nothing is recorded until the cluster has feature level {}.", Level::TIMELINE)];
        }
        if !state.keeps_timelines() {
            return vec!["Nothing is recorded until the migration from Consul is finished.".to_owned()];
        }

        let coverage = state.timelines.coverage;
        let matters = |time: &GoTime| self.since.is_none_or(|since| since <= *time);
        let text = |time: GoTime| GoTime::from_unix(time.unix_seconds(), 0);
        let dropped = state.timelines.dropped_until(&self.service_name);

        let mut notes = Vec::new();
        match (dropped, coverage.began) {
            (Some(time), _) if matters(&time) => {
                notes.push(format!("Entries up to {} may be missing: a limit has dropped the oldest.", text(time)));
            }
            (None, Some(time)) if has_older && matters(&time) => {
                notes.push(format!("Recording began at {}. The service is older.", text(time)));
            }
            (None, None) if has_older => {
                notes.push("Nothing has changed since recording began. The service is older.".into())
            }
            _ => {}
        }
        if let Some((start, end)) = state.timelines.gap(&self.service_name).filter(|(_, end)| matters(end)) {
            let [start, end] = [start, end].map(text);
            notes.push(format!(
                "An agent reached no leader, last from {start} to {end}. Its changes are missing or late."
            ));
        }
        match coverage.restored {
            Some(time) if time.is_zero() => {
                notes.push("An archive was restored. Changes between its creation and the restore are missing.".into());
            }
            Some(time) if matters(&time) => notes.push(format!(
                "An archive was restored before {}. Changes between its creation and the restore are missing.",
                text(time)
            )),
            _ => {}
        }
        notes
    }
}

impl Query for ServiceTimeline {
    const METHOD: &'static str = "Catalog.ServiceTimeline";
    type Answer = Timeline;

    fn authorize(&self, _state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        if !self.service_name.is_empty() {
            may.require(Need::read(Resource::Service(&self.service_name)))?;
        }
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Timeline>, Error> {
        self.run_for(state, seen, &AllowAll)
    }

    fn run_for(&self, state: &State, seen: &mut ReadSet, may: &dyn Authorizer) -> Result<Found<Timeline>, Error> {
        let name = fold(&self.service_name);
        seen.note(Topic::Service(name.clone()));
        seen.note(Topic::Timelines);

        let mut filtered = false;
        let mut is_readable = |node: &str, service: &str| {
            let is_readable = may_read(node, service, may);
            filtered |= !is_readable;
            is_readable
        };

        let mut census = Census::default();
        for instance in state.catalog.instances_of(&name).filter(|it| is_readable(&it.node, &it.service.service)) {
            let status = View::current(state, instance).status();
            census.set(&instance.node_key, &instance.id_key, Some(Phase::Steady(status)));
        }

        let recent = state.timelines.spelled_entries_of(&name).filter(|(_, entry)| self.since <= Some(entry.time));
        let readable = recent.filter(|(service, entry)| is_readable(&entry.node, service));
        let mut entries: Vec<Entry> = readable.map(|(_, entry)| shown(entry, may)).collect();
        entries.sort_by_key(|entry| entry.index);

        let points = census.undo(&entries);
        // These were only folded to make room, as with the start of each deployment.
        for entry in entries.iter_mut().filter(|it| it.event == Event::Flapping && it.count < FLAP_CHANGES as u64) {
            entry.event = Event::Status;
        }

        let mut notes = self.notes(state, !census.instances.is_empty());
        // Like Consul's header, this tells nothing to a client without a token.
        if filtered && may.accessor().is_some_and(|accessor| accessor != crate::acl::ANONYMOUS_ID) {
            notes.push("Instances that the token may not read are left out.".to_owned());
        }

        let answer = Timeline { entries, points, partial: !notes.is_empty(), notes };
        Ok(Found { index: self.drifting_index(state), answer, filtered })
    }

    fn drifting_index(&self, state: &State) -> Index {
        let name = fold(&self.service_name);
        let exists = state.catalog.instances_of(&name).next().is_some();
        index::reported_for_service(&state.indexes, &name, exists, true).max(state.timelines.coverage.index)
    }

    fn redact(&self, _answer: &mut Timeline, _may: &dyn Authorizer) -> bool {
        false
    }
}

/// The services that have a timeline and no instance, in the order of their names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VanishedServices {
    /// Leaves out those that have vanished before this time.
    pub since: Option<GoTime>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VanishedService {
    pub name: String,
    /// The last entry that the token may read.
    pub last: Entry,
}

impl Query for VanishedServices {
    const METHOD: &'static str = "Catalog.VanishedServices";
    type Answer = Vec<VanishedService>;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        self.run_for(state, seen, &AllowAll)
    }

    fn run_for(&self, state: &State, seen: &mut ReadSet, may: &dyn Authorizer) -> Result<Found<Self::Answer>, Error> {
        seen.note(Topic::Services);
        seen.note(Topic::Timelines);

        let mut found = Found::new(self.drifting_index(state), Vec::new());
        let heads = state.timelines.heads();
        for head in heads.filter(|head| state.catalog.instances_of(&fold(&head.name)).next().is_none()) {
            let recent =
                state.timelines.spelled_entries_of(&head.name).filter(|(_, entry)| self.since <= Some(entry.time));
            let (readable, hidden): (Vec<_>, Vec<_>) =
                recent.partition(|(service, entry)| may_read(&entry.node, service, may));

            found.filtered |= !hidden.is_empty();
            if let Some((name, last)) = readable.into_iter().max_by_key(|(_, entry)| entry.index) {
                found.answer.push(VanishedService { name: name.to_owned(), last: shown(last, may) });
            }
        }
        Ok(found)
    }

    fn drifting_index(&self, state: &State) -> Index {
        state.indexes.get(index::SERVICES).max(state.timelines.coverage.index)
    }

    fn redact(&self, _answer: &mut Self::Answer, _may: &dyn Authorizer) -> bool {
        false
    }
}
