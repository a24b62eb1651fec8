//! What the clients were promised.
//!
//! - Neither the agent nor the catalog ever shows an instance without its check, and the agent no check without its
//!   service.
//! - A refused registration changes nothing. An acknowledged change survives every crash.
//! - A heartbeat takes effect at once, whatever the disk does, and a TTL expires in time.
//! - While the servers are well, the catalog has a change when it is answered.
//! - A check that the catalog had as failed passes there again only after a heartbeat.
//! - After the faults, the catalog and the files equal the agent's state, and nothing more is written.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use local::Local;
use local::check::Status;
use local::sync::Listing;
use state::catalog::NodeService;
use state::health::HealthCheck;

use super::clients::{Intent, SERVICES, TTL_SECONDS, ttl_id};

#[derive(Default)]
struct Service {
    /// The versions that a restart may find, with the ticket of their request.
    possible: Vec<(u64, Option<i64>)>,
    /// The tickets of the requests that have no answer yet.
    open: BTreeSet<u64>,
    last_ticket: u64,
    /// The last time that its TTL may have been restarted.
    renewed: Duration,
    /// The catalog has confirmed a failure, and no other status was reported since.
    has_failed: bool,
}

struct Asked {
    service: &'static str,
    intent: Intent,
    at: Duration,
    /// No other request for the service was open.
    was_alone: bool,
}

#[derive(Default)]
pub(super) struct Oracle {
    pub breaches: Vec<String>,
    services: BTreeMap<&'static str, Service>,
    asked: BTreeMap<u64, Asked>,
}

fn status_in<'a>(mut checks: impl Iterator<Item = &'a HealthCheck>, id: &str) -> Option<Status> {
    checks.find(|check| check.check_id == id).and_then(|check| Status::parse(&check.status))
}

fn checks_of(local: &Local) -> impl Iterator<Item = &HealthCheck> {
    local.checks().map(|own| &*own.check)
}

fn version_of(local: &Local, service: &str) -> Option<i64> {
    local.service(service).map(|own| own.service.port)
}

impl Oracle {
    pub(super) fn new() -> Self {
        let absent = |service| (service, Service { possible: vec![(0, None)], ..Service::default() });
        Oracle { services: SERVICES.map(absent).into(), ..Oracle::default() }
    }

    pub(super) fn require(&mut self, holds: bool, now: Duration, breach: impl FnOnce() -> String) {
        if !holds {
            self.breaches.push(format!("at {now:?}: {}", breach()));
        }
    }

    fn service(&mut self, id: &'static str) -> &mut Service {
        self.services.entry(id).or_default()
    }

    pub(super) fn asked(&mut self, ticket: u64, service: &'static str, intent: Intent, now: Duration) {
        let model = self.service(service);
        let was_alone = model.open.is_empty();
        model.open.insert(ticket);
        model.last_ticket = ticket;
        match intent {
            Intent::Version(version) => model.possible.push((ticket, version)),
            Intent::Status(_) => (model.renewed, model.has_failed) = (now, false),
            Intent::Other => {}
        }
        self.asked.insert(ticket, Asked { service, intent, at: now, was_alone });
    }

    /// Call this after the agent has taken a heartbeat.
    pub(super) fn reported(&mut self, service: &str, status: Status, local: &Local, now: Duration) {
        let shown = status_in(checks_of(local), &ttl_id(service));
        self.require(shown.is_none_or(|shown| shown == status), now, || {
            format!("{service} reported {status}, but is {shown:?}")
        });
    }

    pub(super) fn reaped(&mut self, service: &str, last_ticket: u64) {
        if let Some(model) = self.services.get_mut(service) {
            model.possible.push((last_ticket, None));
            self.asked.retain(|ticket, _| !model.open.contains(ticket));
            model.open.clear();
        }
    }

    /// `well_since` is the time since which the catalog should have had every change at once.
    pub(super) fn answered(
        &mut self,
        ticket: u64,
        is_ok: bool,
        local: &Local,
        catalog: &Listing,
        well_since: Option<Duration>,
        now: Duration,
    ) {
        let Some(Asked { service, intent, at, was_alone }) = self.asked.remove(&ticket) else { return };
        let model = self.service(service);
        model.open.remove(&ticket);
        let is_current = is_ok && model.last_ticket == ticket && well_since.is_some_and(|since| since <= at);
        match intent {
            Intent::Version(version) if is_ok => {
                model.possible.retain(|(other, _)| *other >= ticket);
                let listed = catalog.services.iter().find(|listed| listed.id == service).map(|listed| listed.port);
                self.require(!is_current || listed == version, now, || {
                    format!("{service} was answered as {version:?}, but the catalog has {listed:?}")
                });
            }
            Intent::Version(Some(version)) => {
                self.require(version_of(local, service) != Some(version), now, || {
                    format!("{service} has the refused version {version}")
                });
            }
            Intent::Status(status) if is_current && was_alone => {
                model.has_failed = status == Status::Critical;
                let listed = status_in(catalog.checks.iter().map(|check| &**check), &ttl_id(service));
                self.require(listed == Some(status), now, || {
                    format!("{service} was answered as {status}, but the catalog has {listed:?}")
                });
            }
            _ => {}
        }
    }

    pub(super) fn has_open_requests(&self) -> bool {
        !self.asked.is_empty()
    }

    pub(super) fn restarted(&mut self, local: &Local, now: Duration) {
        self.asked.clear();
        for service in SERVICES {
            let (model, found) = (self.service(service), version_of(local, service));
            model.open.clear();
            model.renewed = now;
            let possible: Vec<_> = model.possible.iter().map(|(_, version)| *version).collect();
            self.require(possible.contains(&found), now, || {
                format!("{service} restarts as {found:?}, not as one of {possible:?}")
            });
        }
    }

    /// The catalog has lost records, or cannot tell a restarted agent about them.
    pub(super) fn forget_failures(&mut self) {
        self.services.values_mut().for_each(|model| model.has_failed = false);
    }

    pub(super) fn look_at_agent(&mut self, local: &Local, now: Duration) {
        let checks: Vec<_> = checks_of(local).collect();
        self.require_guards("the agent", local.services().map(|own| &*own.service), &checks, now);
        for check in &checks {
            let has_service = check.service_id.is_empty() || local.service(&check.service_id).is_some();
            self.require(has_service, now, || format!("the check {} has no service", check.check_id));
        }
        for service in SERVICES {
            let model = self.service(service);
            if model.possible.iter().any(|(ticket, _)| model.open.contains(ticket)) {
                model.renewed = now;
            }
            let is_overdue = now > model.renewed + Duration::from_secs(TTL_SECONDS.unsigned_abs());
            let shown = status_in(checks.iter().copied(), &ttl_id(service));
            self.require(!is_overdue || shown.is_none_or(|shown| shown == Status::Critical), now, || {
                format!("{service} outlives its TTL")
            });
        }
    }

    pub(super) fn look_at_catalog(&mut self, catalog: &Listing, now: Duration) {
        let checks: Vec<_> = catalog.checks.iter().map(|check| &**check).collect();
        self.require_guards("the catalog", catalog.services.iter().map(|service| &**service), &checks, now);
        for service in SERVICES {
            let (has_failed, listed) =
                (self.service(service).has_failed, status_in(checks.iter().copied(), &ttl_id(service)));
            let holds = !has_failed || listed.is_none_or(|listed| listed == Status::Critical);
            self.require(holds, now, || format!("{service} has failed, but the catalog has it as {listed:?}"));
            // A later incarnation may take its status from an earlier one.
            self.service(service).has_failed &= listed.is_some();
        }
    }

    fn require_guards<'a>(
        &mut self,
        place: &str,
        services: impl Iterator<Item = &'a NodeService>,
        checks: &[&HealthCheck],
        now: Duration,
    ) {
        for service in services {
            let mut own = checks.iter().filter(|check| check.service_id == service.id);
            let is_sidecar = !service.kind.is_empty();
            let has_guard =
                if is_sidecar { own.count() >= 2 } else { own.any(|check| check.notes == service.port.to_string()) };
            self.require(has_guard, now, || {
                format!("{place} has {} in version {} without its check", service.id, service.port)
            });
        }
    }

    /// With `allows_more`, the catalog may also have records that the agent cannot know of.
    pub(super) fn require_equal(&mut self, local: &Local, catalog: &Listing, allows_more: bool, now: Duration) {
        let ours = describe(local.services().map(|own| &*own.service), checks_of(local));
        let theirs =
            describe(catalog.services.iter().map(|service| &**service), catalog.checks.iter().map(|check| &**check));
        let holds = if allows_more { ours.is_subset(&theirs) } else { ours == theirs };
        self.require(holds, now, || {
            format!("the agent and the catalog differ in {:?}", ours.symmetric_difference(&theirs).collect::<Vec<_>>())
        });
    }
}

fn describe<'a>(
    services: impl Iterator<Item = &'a NodeService>,
    checks: impl Iterator<Item = &'a HealthCheck>,
) -> BTreeSet<String> {
    let services = services.map(|one| format!("{} {} {} {:?}", one.id, one.service, one.port, one.tags));
    services
        .chain(checks.map(|one| format!("{} of {} {} {}", one.check_id, one.service_id, one.notes, one.status)))
        .collect()
}

/// The IDs and versions of all services and checks.
pub(super) fn definitions(local: &Local) -> Vec<String> {
    let services = local.services().map(|own| format!("{} {}", own.written.id, own.written.port));
    services.chain(checks_of(local).map(|check| format!("{} {}", check.check_id, check.notes))).collect()
}
