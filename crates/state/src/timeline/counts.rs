//! The numbers of instances of each service, for metrics.

use wire::duration::GoDuration;
use wire::time::GoTime;

use super::query::instance_of;
use super::record::View;
use super::{Cause, Check, Entry, Event, Status};
use crate::catalog::{fold, index};
use crate::health::is_maintenance;
use crate::{Folded, Index, State};

/// Consul's shortest `DeregisterCriticalServiceAfter` is a minute. The failure reaches the catalog a little later.
const TIMEOUT_MIN: GoDuration = GoDuration::from_secs(55);

/// The instances of one service, by [`Status`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceCount {
    /// In lower case.
    pub service: Folded,
    pub by_status: [(Status, usize); 3],
}

impl ServiceCount {
    fn empty(service: Folded) -> Self {
        ServiceCount {
            service,
            by_status: [Status::Passing, Status::Warning, Status::Critical].map(|status| (status, 0)),
        }
    }
}

impl State {
    /// It rises whenever [`service_counts`] may have changed.
    #[must_use]
    pub fn health_index(&self) -> Index {
        self.indexes.max(&[index::SERVICES, index::CHECKS]).max(self.restored)
    }

    /// What all timelines count against their limit.
    #[must_use]
    pub fn timeline_bytes(&self) -> usize {
        self.timelines.bytes
    }
}

/// Counts the instances of all services, in the order of their names. Those that have died since `since` follow.
#[must_use]
pub fn service_counts(state: &State, since: GoTime) -> Vec<ServiceCount> {
    let mut counts: Vec<ServiceCount> = Vec::new();
    for (name, instance) in state.catalog.instances_by_name() {
        if counts.last().is_none_or(|last| last.service != *name) {
            counts.push(ServiceCount::empty(name.clone()));
        }
        if let Some(last) = counts.last_mut() {
            last.by_status[View::current(state, instance).status() as usize].1 += 1;
        }
    }

    let names = state.timelines.heads().map(|head| fold(&head.name));
    counts.extend(names.filter(|name| has_died(state, name, since)).map(ServiceCount::empty));
    counts
}

/// Whether the last instance of this service has failed, and was then removed automatically.
fn has_died(state: &State, service: &Folded, since: GoTime) -> bool {
    if state.catalog.instances_of(service).next().is_some() {
        return false;
    }

    state.timelines.entries_of(service).max_by_key(|entry| entry.index).is_some_and(|last| {
        let is_cleanup = last.event == Event::Removed && matches!(last.cause, Cause::Timeout | Cause::NodeLeft);
        let has_crashed = last.check.as_ref().is_some_and(Check::tells_of_crash);
        let is_planned = last.check.as_ref().is_some_and(|check| is_maintenance(&check.check_id));
        let has_failed = last.previous_status == Some(Status::Critical) && !is_planned;

        has_failed && last.time >= since && (is_cleanup || has_crashed || may_be_timeout(state, service, last))
    })
}

/// Consul's agents name neither themselves nor a cause, so only the length of the failure tells.
fn may_be_timeout(state: &State, service: &Folded, removal: &Entry) -> bool {
    let is_earlier = |it: &Entry| it.index < removal.index && instance_of(it) == instance_of(removal);
    let changed = state.timelines.entries_of(service).filter(|it| is_earlier(it)).map(|it| it.time).max();

    removal.cause == Cause::Deregistration
        && removal.agent.is_empty()
        && changed.is_some_and(|time| removal.time.since(&time) >= TIMEOUT_MIN)
}
