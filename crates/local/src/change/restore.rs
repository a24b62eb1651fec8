//! Registers at the start what the data directory has.
//!
//! Invariants: a service is never restored as healthier than it was. A check that cannot run stays, as a critical one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use state::health::{HealthCheck, NODE_MAINTENANCE, SERVICE_MAINTENANCE};

use super::draft::{Draft, NewCheck, Touch};
use super::register::default_check_id;
use crate::check::Status;
use crate::check::definition::{CheckType, Kind};
use crate::records::Basis;
use crate::store::Loaded;
use crate::store::files::{FileId, StoredCheck, StoredRemoval, StoredStatus, status_path};
use crate::sync::Item;
use crate::{LocalCheck, Source, sidecar};

/// A damaged file is recognized as one of the first so many checks of a service, if they have default IDs.
const GUESSED_CHECKS_MAX: usize = 16;
const DAMAGED: &str = "The file of this check is damaged. Register the check again, or deregister it.";

/// What is needed until the services and checks of the configuration are registered.
#[derive(Debug)]
pub(crate) struct Startup {
    pub statuses: BTreeMap<String, StoredStatus>,
    /// The checks whose service was not stored. It may be in a configuration file.
    orphans: Vec<StoredCheck>,
    /// The paths of the files that cannot be read.
    damaged: BTreeSet<String>,
}

impl Draft {
    pub(crate) fn restore(&mut self, loaded: Loaded) {
        for removal in loaded.removals {
            let touched = if removal.check_id.is_empty() { &mut self.services } else { &mut self.checks };
            touched.insert(removal.id().to_owned(), Touch::Defined);
            self.local.removed.insert(removal.item(), Arc::new(removal));
        }
        for stored in loaded.services {
            if let Some(service) = stored.service {
                self.put_service(service, &stored.token, Source::Api, stored.locally_registered_as_sidecar);
            }
        }
        let (checks, orphans) = loaded.checks.into_iter().partition(|stored| self.has_service_of(stored));
        let statuses = loaded.statuses.into_iter().map(|status| (status.check_id.clone(), status)).collect();
        self.local.startup =
            Some(Arc::new(Startup { statuses, orphans, damaged: loaded.damaged.into_keys().collect() }));
        checks.iter().for_each(|stored: &StoredCheck| self.restore_check(stored));
        self.check_bare_sidecars();
    }

    /// Registers the stored checks of services in configuration files, and drops those that have no service.
    pub(super) fn finish_startup(&mut self) {
        let Some(startup) = self.local.startup.clone() else { return };
        for stored in &startup.orphans {
            let Some(check) = &stored.check else { continue };
            let has_place = self.has_service_of(stored) && self.make_way_for(check).is_ok();
            if has_place && self.local.check(&check.check_id).is_none() {
                self.restore_check(stored);
            } else {
                // The service's file is missing, but its removal may not be durable yet.
                self.stale_files
                    .extend([FileId::Service(check.service_id.clone()), FileId::Check(check.check_id.clone())]);
            }
        }
        self.remove_lost_services();
        if !startup.damaged.is_empty() {
            self.replace_damaged_checks(&startup.damaged);
        }
        self.local.startup = None;
    }

    /// A full disk may have lost the removal of a service, and kept those of its earlier checks. Alone, they would
    /// leave the service in the catalog without its checks.
    fn remove_lost_services(&mut self) {
        let removals: Vec<_> = self.local.removed.values().cloned().collect();
        for removal in removals {
            let id = &removal.service_id;
            let is_known = self.local.service(id).is_some() || self.local.removed.contains_key(&Item::service(id));
            if !id.is_empty() && !is_known {
                self.note_removal(StoredRemoval::new(id, "", &removal.token, removal.source()));
                self.services.insert(id.clone(), Touch::Defined);
            }
        }
    }

    /// The stored status of a TTL check, unless its TTL has expired.
    pub(super) fn last_status(&self, id: &str) -> Option<&StoredStatus> {
        let last = self.local.startup.as_ref()?.statuses.get(id)?;
        (self.now.unix_seconds < last.expires && Status::parse(&last.status).is_some()).then_some(last)
    }

    fn has_service_of(&self, stored: &StoredCheck) -> bool {
        let service_id = stored.check.as_ref().map_or("", |check| &check.service_id);
        service_id.is_empty() || self.local.service(service_id).is_some()
    }

    fn restore_check(&mut self, stored: &StoredCheck) {
        let Some(initial) = stored.check.clone() else { return };
        let id = &initial.check_id;
        let (definition, token) = (stored.chk_type.clone(), stored.token.clone());
        self.put_check(NewCheck { initial: Arc::clone(&initial), definition, token, source: Source::Api });
        let (Some(definition), Some(own)) = (&stored.chk_type, self.local.check(id)) else { return };
        if let Err(error) = self.local.settings.admit(definition, Source::Api) {
            return self.set_critical(id, Basis::Broken, &error.to_string());
        }
        if own.basis == Basis::Restored {
            return;
        }
        // Compat: after a restart a check is critical, unless its TTL has not expired yet. Consul stores no status
        // before the first update, and then only the catalog knows whether the TTL has expired.
        let has_status = self
            .local
            .startup
            .as_ref()
            .is_some_and(|startup| startup.statuses.contains_key(id) || startup.damaged.contains(&status_path(id)));
        let is_known = definition.kind() == Some(Kind::Ttl) && (has_status || own.status() == Status::Critical);
        self.set_critical(id, if is_known { Basis::Known } else { Basis::Awaited }, "");
    }

    fn set_critical(&mut self, id: &str, basis: Basis, output: &str) {
        let Some(own) = self.local.check(id) else { return };
        let (status, output) = (Status::Critical.as_str().to_owned(), output.to_owned());
        let check = Arc::new(HealthCheck { status, output, ..HealthCheck::clone(&own.check) });
        self.update_check(LocalCheck { check, basis, ..own.clone() });
    }

    /// Compat: Consul does not store the default checks of sidecars; it creates them again.
    fn check_bare_sidecars(&mut self) {
        let sidecars = self.local.services().filter(|own| own.is_sidecar);
        let bare: Vec<_> =
            sidecars.filter(|own| self.local.checks_of(&own.written.id).next().is_none()).cloned().collect();
        for own in bare {
            self.put_checks(&own.written, sidecar::default_checks(&own.written), &own.token, Source::Api, false)
                .expect("every agent can run TCP and alias checks");
            let files = self.local.checks_of(&own.written.id).map(|own| FileId::Check(own.check.check_id.clone()));
            self.stale_files.extend(files);
        }
    }

    /// Adds a critical check for each damaged file whose name is the hash of a default ID.
    fn replace_damaged_checks(&mut self, damaged: &BTreeSet<String>) {
        let of_services = self.local.services().flat_map(|own| {
            let numbers = [None].into_iter().chain((1..=GUESSED_CHECKS_MAX).map(Some));
            let ids = numbers.map(|number| default_check_id(&own.written.id, number));
            ids.chain([format!("{SERVICE_MAINTENANCE}{}", own.written.id)]).map(move |id| (id, Some(own.clone())))
        });
        let lost: Vec<_> = of_services
            .chain([(NODE_MAINTENANCE.to_owned(), None)])
            .filter(|(id, _)| damaged.contains(&FileId::Check(id.clone()).path()) && self.local.check(id).is_none())
            .collect();
        for (id, service) in lost {
            let check = CheckType { check_id: id.clone(), name: id.clone(), ..CheckType::default() };
            let initial = Arc::new(self.local.shown_check(&check, service.as_ref().map(|own| &*own.written)));
            let token = service.map(|own| own.token).unwrap_or_default();
            self.put_check(NewCheck { initial, definition: None, token, source: Source::Api });
            self.set_critical(&id, Basis::Broken, DAMAGED);
        }
    }
}
