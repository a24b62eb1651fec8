//! Chooses the mistakes to log. Each is logged when it appears, so a repeated registration logs nothing.

use std::collections::BTreeSet;

use super::{Effect, Notice};
use crate::Local;
use crate::change::Draft;
use crate::mistakes::{self, Instance, Mistake};

pub(super) fn log_new_mistakes(before: &Local, draft: &Draft, effects: &mut Vec<Effect>) {
    let found = mistakes_of_changed(&draft.local, draft);
    if found.is_empty() {
        return;
    }

    let known = mistakes_of_changed(before, draft);
    let new = found.into_iter().filter(|found| !known.contains(found));
    effects.extend(new.map(|(service_id, mistake)| Effect::Log(Notice::Mistake { service_id, text: mistake.text })));
}

/// The mistakes of the records that the draft concerns, with the IDs of their services.
fn mistakes_of_changed(local: &Local, draft: &Draft) -> BTreeSet<(String, Mistake)> {
    let services = draft.services.keys().map(|id| (id, Instance::registered(local, id, local.checks_of(id))));

    let checks = draft.checks.keys().filter_map(|id| local.check(id));
    let other_checks = checks.filter(|own| !draft.services.contains_key(&own.check.service_id)).map(|own| {
        let service_id = &own.check.service_id;
        (service_id, Instance::registered(local, service_id, [own].into_iter()))
    });

    let instances = services.chain(other_checks);
    instances
        .flat_map(|(id, instance)| mistakes::find(&instance).into_iter().map(|found| (id.clone(), found)))
        .collect()
}
