//! A copy of the state that is being changed, and the single changes of its records.
//!
//! Invariants: the draft lists every record that it has changed. After [`Draft::finish`], exposed checks and local
//! aliases agree with the other records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use state::catalog::{NodeService, Proxy};
use state::health::HealthCheck;
use state::timeline::Cause;
use state::{Error, Folded};

use crate::check::definition::{CheckType, Kind};
use crate::check::{Status, Verdict, output};
use crate::records::Basis;
use crate::store::files::{FileId, StoredRemoval};
use crate::sync::Item;
use crate::{Local, LocalCheck, LocalService, Now, Source};

/// How many removals are remembered while they cannot be written. A comparison finds the others.
const REMOVALS_MAX: usize = 50_000;

/// How a change concerns a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Touch {
    /// Only its result, or what is derived from other records, may differ.
    Updated,
    /// Its definition may differ.
    Defined,
    /// A client has registered it. It is written even if it is the same, because the catalog may have lost it.
    Registered,
}

pub(crate) struct Draft {
    pub local: Local,
    pub now: Now,
    /// The records that the change concerns, by ID.
    pub services: BTreeMap<String, Touch>,
    pub checks: BTreeMap<String, Touch>,
    /// Files that are out of date for another reason than a changed record.
    pub stale_files: BTreeSet<FileId>,
    /// The TTL checks that have reported, with their statuses and outputs.
    pub heartbeats: Vec<(String, Status, String)>,
    /// The checks that should be exposed, but cannot be.
    pub unexposed: Vec<String>,
    /// The check whose TTL has ended.
    pub missed_ttl: Option<String>,
    /// The services whose aliases must be evaluated.
    alias_targets: BTreeSet<Folded>,
    /// Why this change removes services, and the token of its request.
    pub(super) removal_cause: Cause,
    pub(super) accessor: String,
    /// Empty if this agent has taken the request.
    pub(super) asking_agent: String,
}

/// A check to be registered.
pub(super) struct NewCheck {
    pub initial: Arc<HealthCheck>,
    pub definition: Option<Arc<CheckType>>,
    pub token: String,
    pub source: Source,
}

impl Source {
    fn touch(self) -> Touch {
        if self == Source::Api { Touch::Registered } else { Touch::Defined }
    }
}

fn touch(touched: &mut BTreeMap<String, Touch>, id: &str, how: Touch) {
    let known = touched.entry(id.to_owned()).or_insert(how);
    *known = how.max(*known);
}

impl Draft {
    pub(crate) fn new(local: &Local, now: Now) -> Self {
        Draft {
            local: local.clone(),
            now,
            services: BTreeMap::new(),
            checks: BTreeMap::new(),
            stale_files: BTreeSet::new(),
            heartbeats: Vec::new(),
            unexposed: Vec::new(),
            missed_ttl: None,
            alias_targets: BTreeSet::new(),
            removal_cause: Cause::Deregistration,
            accessor: String::new(),
            asking_agent: String::new(),
        }
    }

    /// Updates what is derived from the changed records.
    pub(crate) fn finish(mut self) -> Self {
        if self.changes_definitions() {
            self.expose_checks();
        }
        self.follow_aliases();
        self
    }

    /// Whether more than the results of checks may have changed.
    pub(crate) fn changes_definitions(&self) -> bool {
        !self.services.is_empty() || self.checks.values().any(|touch| *touch > Touch::Updated)
    }

    /// Adds or replaces a service. Its checks follow its name and tags.
    pub(super) fn put_service(&mut self, service: Arc<NodeService>, token: &str, source: Source, is_sidecar: bool) {
        let id = service.id.clone();
        let (written, shown) = match self.local.service(&id) {
            // Keeps the central defaults that were added.
            Some(known) if known.written == service => (Arc::clone(&known.written), Arc::clone(&known.service)),
            Some(known) if service.enable_tag_override && !known.has_other_tags_than(&service) => {
                let shown = NodeService { tags: known.service.tags.clone(), ..NodeService::clone(&service) };
                (service, Arc::new(shown))
            }
            _ => (Arc::clone(&service), service),
        };
        let stale = self.local.checks_of(&id);
        let stale: Vec<_> = stale
            .filter(|own| own.check.service_name != written.service || own.check.service_tags != written.tags)
            .cloned()
            .collect();
        for mut own in stale {
            let check = Arc::make_mut(&mut own.check);
            (check.service_name, check.service_tags) = (written.service.clone(), written.tags.clone());
            self.update_check(own);
        }
        let serial = self.local.next_serial();
        let own = LocalService { service: shown, written, token: token.to_owned(), source, is_sidecar, serial };
        self.local.set_service(&id, Some(own));
        self.local.removed.remove(&Item::service(&id));
        self.alias_targets.insert(Folded::from(&*id));
        touch(&mut self.services, &id, source.touch());
    }

    /// Replaces what is shown of a service.
    pub(crate) fn update_service(&mut self, own: &LocalService, service: NodeService) {
        let id = &own.written.id;
        self.local.set_service(id, Some(LocalService { service: Arc::new(service), ..own.clone() }));
        touch(&mut self.services, id, Touch::Updated);
    }

    /// Adds central defaults to a proxy, unless it was registered differently meanwhile.
    pub(crate) fn complete_proxy(&mut self, written: &Arc<NodeService>, proxy: Proxy) {
        let own = self.local.service(&written.id).filter(|own| own.written == *written && own.service.proxy != proxy);
        if let Some(own) = own.cloned() {
            self.update_service(&own, NodeService { proxy, ..NodeService::clone(&own.service) });
        }
    }

    /// Removes a service with its checks.
    pub(super) fn remove_service(&mut self, id: &str) {
        let checks: Vec<String> = self.local.checks_of(id).map(|own| own.check.check_id.clone()).collect();
        if let Some(own) = self.local.set_service(id, None) {
            self.note_removal(StoredRemoval {
                cause: Some(self.removal_cause),
                accessor: self.accessor.clone(),
                agent: self.asking_agent.clone(),
                ..StoredRemoval::new(id, "", &own.token, own.source)
            });
        }
        checks.iter().for_each(|check| self.remove_check(check));
        self.alias_targets.insert(Folded::from(id));
        touch(&mut self.services, id, Touch::Defined);
    }

    /// Adds or replaces a check. Its service must exist.
    pub(super) fn put_check(&mut self, new: NewCheck) {
        self.put_check_with_claim(new, None);
    }

    pub(super) fn put_check_with_claim(&mut self, new: NewCheck, claim: Option<u64>) {
        let NewCheck { initial, definition, token, source } = new;
        let id = initial.check_id.clone();
        let mut shown = HealthCheck { node: self.local.settings.node.node.clone(), ..HealthCheck::clone(&initial) };
        if let Some(own) = self.local.service(&shown.service_id) {
            (shown.service_name, shown.service_tags) = (own.written.service.clone(), own.written.tags.clone());
        }
        let known = self.local.check(&id).cloned();
        let kind = definition.as_ref().and_then(|definition| definition.kind());
        // A check that replaces another one keeps its status and output, so that the catalog does not flap. Compat: even
        // if the definition has an initial status.
        let basis = if let Some(known) = &known {
            (shown.status, shown.output) = (known.check.status.clone(), known.check.output.clone());
            match known.basis {
                Basis::Awaited | Basis::Broken if known.kind() != kind => Basis::first(kind, &shown),
                basis => basis,
            }
        } else if let Some(last) = self.last_status(&id).filter(|_| kind == Some(Kind::Ttl)) {
            (shown.status, shown.output) = (last.status.clone(), last.output.clone());
            Basis::Restored
        } else {
            Basis::first(kind, &shown)
        };
        let running = known.as_ref().filter(|known| known.kind() == kind && known.definition == definition);
        // An alias reads another node with its token.
        let running = running.filter(|known| known.token == token || kind != Some(Kind::Alias));
        let run = running.map(|known| known.run).unwrap_or_else(|| self.local.next_serial());
        let exposure = known.as_ref().and_then(|known| known.exposure.clone());
        shown.exposed_port = exposure.as_ref().map_or(0, |exposure| exposure.path.listener_port);
        // A registration restarts the timer. It counts from the next failure, which an unchanged alias does not report.
        let next_result =
            definition.as_ref().map_or(Duration::ZERO, |definition| definition.interval.max(definition.ttl).to_std());
        let timer = known.as_ref().and_then(|known| known.critical_since);
        let critical_since = timer.map(|_| self.now.uptime.saturating_add(next_result));
        let own = LocalCheck {
            check: Arc::new(shown),
            initial,
            definition,
            token,
            source,
            basis,
            critical_since,
            exposure,
            run,
            claim,
        };
        self.alias_targets.extend(known.map(|known| Folded::from(&*known.check.service_id)));
        self.insert_check(own, source.touch());
    }

    /// Stores a check whose ID may be new.
    pub(super) fn insert_check(&mut self, own: LocalCheck, how: Touch) {
        let id = own.check.check_id.clone();
        self.alias_targets.extend(own.local_alias(&own.check.node).map(|alias| Folded::from(&*alias.service_id)));
        self.update_check(own);

        self.local.removed.remove(&Item::check(&id));
        touch(&mut self.checks, &id, how);
    }

    /// Replaces the record of a check.
    pub(super) fn update_check(&mut self, own: LocalCheck) {
        let id = own.check.check_id.clone();
        self.alias_targets.insert(Folded::from(&*own.check.service_id));
        self.local.set_check(&id, Some(own));
        touch(&mut self.checks, &id, Touch::Updated);
    }

    /// Removes a check, if it exists.
    pub(super) fn remove_check(&mut self, id: &str) {
        if let Some(own) = self.local.set_check(id, None) {
            self.alias_targets.insert(Folded::from(&*own.check.service_id));
            self.note_removal(StoredRemoval::new(&own.check.service_id, id, &own.token, own.source));
        }
        touch(&mut self.checks, id, Touch::Defined);
    }

    pub(super) fn note_removal(&mut self, removal: StoredRemoval) {
        let item = removal.item();
        let has_other_spelling = match &item {
            Item::Service(id) => self.local.catalog_service(id).is_some(),
            Item::Check(id) => self.local.catalog_check(id).is_some(),
            Item::Node => false,
        };
        if !has_other_spelling && self.local.removed.len() < REMOVALS_MAX {
            self.local.removed.insert(item, Arc::new(removal));
        }
    }

    /// Records the result of a check. A failure starts the deregistration timer.
    pub(crate) fn set_result(&mut self, id: &str, status: Status, output: &str) {
        self.record(id, status, output, Some(self.now.uptime));
    }

    pub(crate) fn miss_ttl(&mut self, id: &str, verdict: &Verdict) {
        self.set_result(id, verdict.status, &verdict.output);
        self.missed_ttl = Some(id.to_owned());
    }

    /// Records the result of a run. An extra run starts no deregistration timer.
    pub(crate) fn set_verdict(&mut self, id: &str, verdict: &Verdict) {
        self.record(id, verdict.status, &verdict.output, (!verdict.is_extra).then_some(self.now.uptime));
    }

    fn record(&mut self, id: &str, status: Status, output: &str, timer_start: Option<Duration>) {
        let Some(own) = self.local.check(id) else { return };
        let output = if self.local.settings.discard_check_output { "" } else { output };
        let critical_since = match status {
            Status::Critical => own.critical_since.into_iter().chain(timer_start).min(),
            Status::Passing | Status::Warning => None,
        };

        let is_shown = own.basis == Basis::Known && own.status() == status && own.check.output == output;
        if is_shown && own.critical_since == critical_since {
            return;
        }

        let mut own = LocalCheck { basis: Basis::Known, critical_since, ..own.clone() };
        let check = Arc::make_mut(&mut own.check);
        (check.status, check.output) = (status.as_str().to_owned(), output.to_owned());
        self.update_check(own);
    }

    pub(super) fn heartbeat(&mut self, id: &str, status: Status, text: &str) -> Result<(), Error> {
        let own = self.local.check(id).ok_or_else(|| super::unknown_check(id))?;
        let Some(definition) = own.definition.as_ref().filter(|_| own.kind() == Some(Kind::Ttl)) else {
            return Err(Error::failed(format!("CheckID {} does not have associated TTL", go::quote(id))));
        };
        let text =
            output::head(text, output::bytes_max(self.local.settings.check_output_max, definition.output_max_size));
        self.set_result(id, status, &text);
        self.heartbeats.push((id.to_owned(), status, text));
        Ok(())
    }

    /// Evaluates the aliases whose targets have changed, and then the aliases of those.
    fn follow_aliases(&mut self) {
        // Aliases can form a cycle. A chain needs one round for each of its links.
        for _ in 0..=self.local.alias_count() {
            let targets = std::mem::take(&mut self.alias_targets);
            let aliases: BTreeSet<_> = targets.iter().flat_map(|target| self.local.aliases_of(target)).collect();
            if aliases.is_empty() {
                return;
            }
            for id in aliases {
                if let Some(verdict) = self.local.judge_alias(&id.exact) {
                    self.set_result(&id.exact, verdict.status, &verdict.output);
                }
            }
        }
    }
}

impl Basis {
    /// The basis of a check that has no result yet.
    fn first(kind: Option<Kind>, shown: &HealthCheck) -> Basis {
        let runs_by_itself = kind.is_some_and(|kind| kind != Kind::Ttl);
        if runs_by_itself && shown.status == Status::Critical.as_str() { Basis::Awaited } else { Basis::Known }
    }
}

impl LocalService {
    /// Whether registering `other` over this service replaces tags that the catalog controls.
    pub(crate) fn has_other_tags_than(&self, other: &NodeService) -> bool {
        self.written.tags != other.tags || self.written.service != other.service
    }
}
