//! Keeps the running checks and the TTLs in line with the registered checks.
//!
//! Invariants: a check that is registered again unchanged goes on running. Only the results of its current run count.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Effect, Notice, Run};
use crate::change::{Draft, Touch};
use crate::check::definition::Kind;
use crate::check::thresholds::Thresholds;
use crate::check::ttl::Ttls;
use crate::check::{Status, Verdict};
use crate::records::Basis;
use crate::store::files::StoredStatus;
use crate::{Local, LocalCheck, Now, Source};

#[derive(Debug, Default)]
pub(super) struct Runs {
    ttls: Ttls,
    /// One for each check that was started, with the number of its run.
    started: BTreeMap<String, (u64, Thresholds)>,
}

impl Runs {
    /// Starts and stops the checks that a draft has changed.
    pub(super) fn follow(&mut self, before: &Local, draft: &Draft, effects: &mut Vec<Effect>) {
        for (id, touch) in &draft.checks {
            let (old, new) = (before.check(id), draft.local.check(id));
            let is_ttl = |own: &&LocalCheck| own.kind() == Some(Kind::Ttl);
            let is_other = old.map(|own| own.run) != new.map(|own| own.run);

            let has_other_service = old.zip(new).is_some_and(|(old, new)| old.check.service_id != new.check.service_id);
            if has_other_service && self.ttls.stop(id).is_some() {
                effects.push(store_status(id, None));
            }

            match new.filter(is_ttl) {
                // Compat: a registration restarts the TTL.
                Some(own) if is_other || has_other_service || *touch == Touch::Registered => {
                    self.start_ttl(own, draft, effects)
                }
                Some(_) => {}
                None if self.ttls.stop(id).is_some() => effects.push(store_status(id, None)),
                None => {}
            }
            if is_other {
                self.restart(id, old, new, effects);
            } else if *touch == Touch::Registered
                && let Some((_, thresholds)) = self.started.get_mut(id)
            {
                thresholds.note_registration();
            }
        }
        for (id, status, output) in &draft.heartbeats {
            effects
                .extend(self.ttls.report(id, *status, output, draft.now).map(|status| store_status(id, Some(status))));
        }
        if let Some(startup) = before.startup.as_ref().filter(|_| draft.local.startup.is_none()) {
            let unused = startup.statuses.keys().filter(|id| draft.local.check(id).is_none());
            effects.extend(unused.map(|id| store_status(id, None)));
        }
    }

    fn start_ttl(&mut self, own: &LocalCheck, draft: &Draft, effects: &mut Vec<Effect>) {
        let Some(definition) = &own.definition else { return };
        self.ttls.start(&own.check.check_id, definition.ttl.to_std(), draft.now);
        if own.basis == Basis::Known && own.source == Source::Api && own.status() != Status::Critical {
            effects.extend(store_current_status(own, draft.now));
        }
    }

    fn restart(&mut self, id: &str, old: Option<&LocalCheck>, own: Option<&LocalCheck>, effects: &mut Vec<Effect>) {
        if self.started.remove(id).is_some() {
            effects.push(Effect::Stop { check_id: id.to_owned() });
        }
        let Some(own) = own else { return };
        if own.basis == Basis::Broken {
            effects
                .push(Effect::Log(Notice::BrokenCheck { check_id: id.to_owned(), reason: own.check.output.clone() }));
        }
        let needs_task = own.kind().is_some_and(|kind| kind != Kind::Ttl) && own.local_alias(&own.check.node).is_none();
        let Some(definition) = own.effective_definition().filter(|_| needs_task) else { return };
        let thresholds = match own.kind() {
            Some(Kind::Alias) => Thresholds::new(0, 0, 0),
            _ => Thresholds::new(
                definition.success_before_passing,
                definition.failures_before_warning,
                definition.failures_before_critical,
            ),
        };
        let old_definition = old.and_then(|old| old.definition.as_ref());
        let has_new_target = old_definition.is_some_and(|old| !old.has_target_of(&definition));
        let thresholds = if has_new_target { thresholds.at_new_target() } else { thresholds };
        self.started.insert(id.to_owned(), (own.run, thresholds));

        let check_id = id.to_owned();
        let token = own.token.clone();
        let is_urgent = own.basis == Basis::Awaited || has_new_target;
        effects.push(Effect::Start(Run { check_id, number: own.run, definition, token, is_urgent }));
    }

    /// The result as it is to be shown. `None` if its run has ended, or if the thresholds hold it back.
    pub(super) fn admit(&mut self, local: &Local, id: &str, run: u64, verdict: Verdict) -> Option<Verdict> {
        let (_, thresholds) = self.started.get_mut(id).filter(|(current, _)| *current == run)?;
        thresholds.pass(verdict, local.check(id)?.status() == Status::Critical)
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        self.ttls.next_deadline()
    }

    /// The next TTL check that has missed its deadline, with its result.
    pub(super) fn expire(&mut self, now: Now, effects: &mut Vec<Effect>) -> Option<(String, Verdict)> {
        let (check_id, verdict) = self.ttls.expire(now)?;
        // The stored status would count again if the clock were set back.
        let status = StoredStatus::new(&check_id, verdict.status, &verdict.output, Duration::ZERO, now);
        effects.push(store_status(&check_id, Some(status)));
        Some((check_id, verdict))
    }

    /// Stores the statuses that TTL checks have taken from the catalog.
    pub(super) fn store_adopted(draft: &Draft, effects: &mut Vec<Effect>) {
        let checks = draft.checks.keys().filter_map(|id| draft.local.check(id));
        effects.extend(checks.filter_map(|own| store_current_status(own, draft.now)));
    }
}

fn store_status(id: &str, status: Option<StoredStatus>) -> Effect {
    Effect::StoreStatus { check_id: id.to_owned(), status }
}

fn store_current_status(own: &LocalCheck, now: Now) -> Option<Effect> {
    let span = own.definition.as_ref().filter(|_| own.kind() == Some(Kind::Ttl))?.ttl.to_std();
    let id = &own.check.check_id;
    Some(store_status(id, Some(StoredStatus::new(id, own.status(), &own.check.output, span, now))))
}
