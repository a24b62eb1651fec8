//! Several services of one agent that give their checks the same ID.
//!
//! The ID belongs to the service that has brought it last. Each earlier one keeps its check under `<check ID>@<service ID>`.
//! Such a *renamed* check has the shared ID only in its definition. In a session or a reported failure, the shared ID means
//! the check that was registered last, as in Consul.
//!
//! Invariants: no service loses a check to another one. Registering the same services again changes no ID.

use std::sync::Arc;

use state::health::HealthCheck;
use state::{Error, Folded};

use super::draft::{Draft, NewCheck, Touch};
use crate::check::Status;
use crate::check::definition::Kind;
use crate::{Local, LocalCheck};

const SEPARATOR: char = '@';

/// The ID that a service's check gets when another check takes its own.
#[must_use]
pub fn renamed_id(shared_id: &str, service_id: &str) -> String {
    format!("{shared_id}{SEPARATOR}{service_id}")
}

/// The shared ID, if this is the ID of a renamed check.
pub(crate) fn shared_id_in<'a>(check_id: &'a str, service_id: &str) -> Option<&'a str> {
    check_id.strip_suffix(service_id)?.strip_suffix(SEPARATOR)
}

fn with_id(check: &HealthCheck, check_id: &str) -> Arc<HealthCheck> {
    Arc::new(HealthCheck { check_id: check_id.to_owned(), ..check.clone() })
}

impl LocalCheck {
    /// The ID with which a renamed check was registered.
    pub(super) fn shared_id(&self) -> Option<&str> {
        let shared_id = shared_id_in(&self.check.check_id, &self.check.service_id)?;
        (self.definition.as_ref()?.check_id == shared_id).then_some(shared_id)
    }
}

fn last_registered<'a>(checks: impl Iterator<Item = &'a LocalCheck>) -> Option<&'a LocalCheck> {
    checks.max_by_key(|own| (own.claim, own.shared_id().is_none()))
}

impl Local {
    /// The check that was last registered with this ID. It may be a renamed one.
    #[must_use]
    pub fn check_meant_by<'a>(&'a self, id: &'a str) -> Option<&'a LocalCheck> {
        last_registered(self.renamed_checks(id).chain(self.check(id)))
    }

    /// The checks that were registered with this ID, and have lost it.
    pub(super) fn renamed_checks<'a>(&'a self, shared_id: &'a str) -> impl Iterator<Item = &'a LocalCheck> {
        let prefix = Folded::from(renamed_id(shared_id, "").as_str());
        self.checks_with_prefix(prefix).filter(move |own| own.shared_id() == Some(shared_id))
    }

    /// The checks of other services that this one would replace, here or in the catalog.
    pub(super) fn checks_in_the_way(&self, new: &HealthCheck) -> Vec<LocalCheck> {
        let service = Folded::from(&*new.service_id);
        let is_of_other_service = |own: &&LocalCheck| {
            let owner = &own.check.service_id;
            own.definition.is_some() && !owner.is_empty() && Folded::from(&**owner) != service
        };

        self.checks_like(&Folded::from(&*new.check_id)).filter(is_of_other_service).cloned().collect()
    }
}

impl Draft {
    /// Adds or replaces a check, and takes none from another service. Returns the ID that it has got.
    pub(super) fn put_check_beside_others(&mut self, mut new: NewCheck) -> Result<String, Error> {
        let wanted = new.initial.check_id.clone();
        let is_free = self.local.check(&wanted).is_none() && self.local.checks_in_the_way(&new.initial).is_empty();
        let own_renamed = self.local.check(&renamed_id(&wanted, &new.initial.service_id));

        match own_renamed.filter(|own| own.shared_id() == Some(&wanted)).cloned() {
            // A session may depend on a renamed check that has a claim, and would end with its ID.
            Some(own) if is_free && own.claim.is_none() => self.rename_check(&own, &wanted),
            Some(own) => new.initial = with_id(&new.initial, &own.check.check_id),
            None => self.make_way_for(&new.initial)?,
        }

        let id = new.initial.check_id.clone();
        let claim = self.local.next_serial();
        self.put_check_with_claim(new, Some(claim));
        Ok(id)
    }

    /// A heartbeat does not say which service has sent it. So it also keeps the renamed TTL checks alive. A failure
    /// concerns only the last one to be registered.
    pub(super) fn shared_heartbeat<'a>(
        &mut self,
        id: &str,
        sharing: impl Iterator<Item = &'a LocalCheck>,
        status: Status,
        output: &str,
    ) -> Result<(), Error> {
        let with_ttl = sharing.filter(|own| own.kind() == Some(Kind::Ttl));
        let concerned: Vec<_> = match status {
            Status::Critical => last_registered(with_ttl).into_iter().collect(),
            Status::Passing | Status::Warning => with_ttl.collect(),
        };

        if concerned.is_empty() {
            return self.heartbeat(id, status, output);
        }
        concerned.iter().try_for_each(|own| self.heartbeat(&own.check.check_id, status, output))
    }

    /// Renames the checks of other services that have the ID of this one.
    pub(super) fn make_way_for(&mut self, new: &HealthCheck) -> Result<(), Error> {
        self.local.checks_in_the_way(new).iter().try_for_each(|other| self.release_id(other))
    }

    fn release_id(&mut self, own: &LocalCheck) -> Result<(), Error> {
        let HealthCheck { check_id, service_id, .. } = &*own.check;
        let new_id = renamed_id(check_id, service_id);

        if self.local.checks_like(&Folded::from(&*new_id)).next().is_some() {
            return Err(Error::invalid(format!(
                "The check ID {check_id:?} belongs to the service {service_id:?}, and {new_id:?} is taken too. Choose another ID"
            )));
        }

        self.rename_check(own, &new_id);
        Ok(())
    }

    /// The check keeps its status and its timer, and starts again.
    fn rename_check(&mut self, own: &LocalCheck, new_id: &str) {
        let old_id = &own.check.check_id;
        // A reload removes the checks that it has not defined, under whichever ID.
        let touch = self.checks.get(old_id).copied().unwrap_or(Touch::Updated);

        let mut renamed = own.clone();
        renamed.check = with_id(&own.check, new_id);
        renamed.initial = with_id(&own.initial, new_id);
        renamed.run = self.local.next_serial();
        renamed.claim = None;
        // Consul stores a default ID only in the check, not in its definition.
        if let Some(definition) = renamed.definition.as_mut().filter(|definition| definition.check_id.is_empty()) {
            Arc::make_mut(definition).check_id.clone_from(old_id);
        }

        self.remove_check(old_id);
        self.insert_check(renamed, touch);
    }
}
