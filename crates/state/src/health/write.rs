//! Single changes of checks, shared by registration, deregistration and transactions.

use std::sync::Arc;

use super::{CRITICAL, HealthCheck};
use crate::catalog::{self, fold, index};
use crate::{Apply, Error, Folded, Rule, State, Topic, session};

/// The id that a check gets: its own, or else its name.
pub(crate) fn effective_id(check: &HealthCheck) -> &str {
    if check.check_id.is_empty() { &check.name } else { &check.check_id }
}

/// Gives a check its id.
pub(crate) fn default_id(check: &mut HealthCheck) {
    check.check_id = effective_id(check).to_owned();
}

/// Fills in the id and the type of a check, as Consul does before it proposes it.
pub(crate) fn prepare_check(check: &mut HealthCheck) {
    default_id(check);
    if check.r#type.is_empty() {
        check.r#type = check.definition.kind().into();
    }
}

/// Creates or replaces a check. Its node must exist, and so must its service if it has one.
pub(crate) fn put_check(state: &mut State, apply: &mut Apply, mut check: HealthCheck) -> Result<(), Error> {
    if check.node.is_empty() || check.check_id.is_empty() {
        // Compat: Consul's wording for a check that has neither id nor name.
        return Err(Error::failed("failed health check lookup: index error: object is missing a value for this index"));
    }
    let existing = state.health.check(&check.node, &check.check_id).cloned();
    check.peer_name = state.peer.to_string();
    if check.status.is_empty() {
        check.status = CRITICAL.into();
    }
    if state.catalog.node(&check.node).is_none() {
        return Err(catalog::missing_node());
    }
    if !check.service_id.is_empty() {
        let instance = state.catalog.instance(&check.node, &check.service_id);
        let instance = instance.ok_or_else(|| Error::failed("Missing service registration"))?;
        check.service_name.clone_from(&instance.service.service);
        check.service_tags.clone_from(&instance.service.tags);
        check.empty_fields.tags = instance.service.empty_fields.tags;
    }
    let same = existing
        .as_ref()
        .filter(|existing| existing.same_content(&check) && state.is_same_node(&existing.node, &check.node));
    if let Some(same) = same {
        if !state.follows(Rule::UnchangedCheckIsNotStored) {
            (check.create_index, check.modify_index) = (same.create_index, same.modify_index);
            state.health.put(Arc::new(check.clone()));
        }
    } else {
        check.create_index = existing.as_ref().map_or(apply.index, |existing| existing.create_index);
        check.modify_index = apply.index;
        let check = Arc::new(check.clone());
        apply.journal.checks.push(Arc::clone(existing.as_ref().unwrap_or(&check)));
        state.health.put(Arc::clone(&check));
        index::raise_checks(&mut state.indexes, apply.index);
        // If a check moves to another service, or between node and service, responses about both change. Consul wakes
        // only watchers of the new one.
        if let Some(existing) = existing {
            if !existing.service_name.is_empty() {
                apply.touch(Topic::ServiceChecks(fold(&existing.service_name)));
            }
            if fold(&existing.service_id) != fold(&check.service_id) {
                check_changed(state, apply, &existing);
            }
        }
        check_changed(state, apply, &check);
    }
    // Do this even if nothing changed: a session may have been bound to the check in the meantime.
    if check.status == CRITICAL {
        session::check_lost(state, apply, &check.node, &check.check_id);
    }
    Ok(())
}

/// Removes a check; nothing happens when there is none.
pub(crate) fn remove_check(state: &mut State, apply: &mut Apply, node: &str, id: &str) {
    if let Some(check) = state.health.check(node, id).cloned() {
        remove(state, apply, &check);
    }
}

/// Removes the checks of an instance. Takes case-folded names.
pub(crate) fn remove_checks_of(state: &mut State, apply: &mut Apply, node: &Folded, service: &Folded) {
    let doomed: Vec<_> = state.health.of_instance(node, service).cloned().collect();
    for check in doomed {
        remove(state, apply, &check);
    }
}

/// Removes all checks on a node. Takes a case-folded name.
pub(crate) fn remove_checks_on(state: &mut State, apply: &mut Apply, node: &Folded) {
    let doomed: Vec<_> = state.health.on_node(node).cloned().collect();
    for check in doomed {
        remove(state, apply, &check);
    }
}

fn remove(state: &mut State, apply: &mut Apply, check: &Arc<HealthCheck>) {
    apply.journal.checks.push(Arc::clone(check));
    state.health.remove(check);
    index::raise_checks(&mut state.indexes, apply.index);
    if check.service_id.is_empty() {
        // Compat: removing a node check advances the services index, although no service list changes.
        index::raise_services(&mut state.indexes, apply.index);
    }
    check_changed(state, apply, check);
    session::check_lost(state, apply, &check.node, &check.check_id);
}

/// Records a change of this check: in responses about it, and in those about the instances that it affects.
fn check_changed(state: &mut State, apply: &mut Apply, check: &HealthCheck) {
    let node = fold(&check.node);
    apply.touch(Topic::Checks);
    if !check.service_name.is_empty() {
        apply.touch(Topic::ServiceChecks(fold(&check.service_name)));
    }
    if check.service_id.is_empty() {
        index::instances_changed(state, apply, &node);
    } else if let Some(instance) = state.catalog.instance(&node, &check.service_id).cloned() {
        index::instance_changed(state, apply, &instance);
    }
    apply.touch(Topic::NodeChecks(node));
}
