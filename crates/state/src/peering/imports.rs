//! The nodes, services and checks that peers have exported to this cluster.
//!
//! Each peer has a [`State`] of its own, of which only the catalog and the checks are used. So the rules and queries of
//! the local catalog work for it unchanged, and cannot reach a local record. Only virtual IPs are shared.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use acl::{Access, Authorizer, Need, Resource};

use super::{PROXY_SUFFIX, PeeringCommand};
use crate::catalog::{self, CheckServiceNode, DeregisterRequest, Node, NodeService, RegisterRequest, fold};
use crate::health::{HealthCheck, with_checks};
use crate::snapshot::Record;
use crate::{Apply, Command, Error, Folded, Found, Index, Outcome, ReadSet, State, Topic, virtual_ip};

/// The prefix of a catalog's index names. In snapshots, that of a peer has the peer's name instead.
const OWN_INDEXES: &str = "peer.internal:";
/// When a peer last lost its catalog.
const EXTINCTION: &str = "curule-peer-extinction";

fn empty(peer: Folded) -> State {
    State { peer, ..State::default() }
}

impl State {
    /// The catalog of a peer, unless this state is the one that was asked for.
    fn other_catalog(&self, peer: &str) -> Option<Cow<'_, State>> {
        let key = Some(peer).filter(|peer| !peer.is_empty()).map(fold).filter(|key| *key != self.peer)?;
        Some(self.peering.imports.get(&key).map_or_else(|| Cow::Owned(empty(key)), |state| Cow::Borrowed(&**state)))
    }

    /// Reads an index of the local catalog, or of a peer's.
    pub(crate) fn index_in(&self, peer: &str, read: impl FnOnce(&State) -> Index) -> Index {
        match self.other_catalog(peer) {
            None => read(self),
            Some(imported) => read(&imported).max(self.indexes.get(EXTINCTION)),
        }
    }

    /// The number of a peer's service instances.
    #[must_use]
    pub fn imported_count(&self, peer: &str) -> usize {
        self.other_catalog(peer).map_or(0, |imported| imported.catalog.instance_count())
    }

    /// The names of a peer's services, without those of their proxies.
    #[must_use]
    pub fn imported_names(&self, peer: &str) -> BTreeSet<String> {
        let Some(imported) = self.other_catalog(peer) else { return BTreeSet::new() };
        let names = imported.catalog.instances().map(|instance| instance.service.service.as_str());
        let names: BTreeSet<&str> = names.map(|name| name.strip_suffix(PROXY_SUFFIX).unwrap_or(name)).collect();
        names.into_iter().map(str::to_owned).collect()
    }

    /// The commands after which a peer's service has exactly these instances. They are applied in this order.
    #[must_use]
    pub fn import_commands(&self, peer: &str, service: &str, wanted: Vec<CheckServiceNode>) -> Vec<Command> {
        let Some(imported) = self.other_catalog(peer) else { return Vec::new() };
        let place = |row: &CheckServiceNode| (fold(&row.node.node), fold(&row.service.id));
        let stored = with_checks(&imported, imported.catalog.instances_of(&fold(service)));
        let mut stored: BTreeMap<_, _> = stored.into_iter().map(|row| (place(&row), row)).collect();
        let nodes: BTreeSet<Folded> = wanted.iter().map(|row| fold(&row.node.node)).collect();
        let removal =
            |node: &str| DeregisterRequest { node: node.into(), peer_name: peer.into(), ..Default::default() };
        let mut commands = Vec::new();
        for row in wanted {
            let old = stored.remove(&place(&row));
            if old.as_ref().is_none_or(|old| !is_unchanged(old, &row)) {
                commands.push(Command::Peering(PeeringCommand::Import(Box::new(registration(peer, &row)))));
            }
            let is_gone =
                |old: &&Arc<HealthCheck>| row.checks.iter().all(|new| fold(&new.check_id) != fold(&old.check_id));
            for check in old.iter().flat_map(|old| &old.checks).filter(is_gone) {
                let check_id = check.check_id.clone();
                commands.push(Command::Deregister(DeregisterRequest { check_id, ..removal(&row.node.node) }));
            }
        }
        let mut left: BTreeMap<&Folded, usize> = BTreeMap::new();
        for ((node, _), row) in &stored {
            let left = left.entry(node).or_insert_with(|| imported.catalog.instances_on(node).count());
            *left -= 1;
            // A node goes with its last instance.
            let service_id = if *left > 0 || nodes.contains(node) { row.service.id.clone() } else { String::new() };
            commands.push(Command::Deregister(DeregisterRequest { service_id, ..removal(&row.node.node) }));
        }
        commands
    }
}

fn registration(peer: &str, row: &CheckServiceNode) -> RegisterRequest {
    let peer_name = || peer.to_owned();
    RegisterRequest {
        service: Some(Arc::new(NodeService { peer_name: peer_name(), ..NodeService::clone(&row.service) })),
        checks: row
            .checks
            .iter()
            .map(|check| HealthCheck { peer_name: peer_name(), ..HealthCheck::clone(check) })
            .collect(),
        ..catalog::describe(&Node { peer_name: peer_name(), ..Node::clone(&row.node) })
    }
}

fn is_unchanged(stored: &CheckServiceNode, sent: &CheckServiceNode) -> bool {
    let has = |sent: &Arc<HealthCheck>| stored.checks.iter().any(|check| check.same_content(sent));
    stored.node.same_content(&sent.node)
        && virtual_ip::untagged(&stored.service).same_content(&sent.service)
        && sent.checks.iter().all(has)
}

/// Runs a query on a peer's catalog. `None` if it is for this state itself.
pub(crate) fn run<A>(
    state: &State,
    peer: &str,
    seen: &mut ReadSet,
    run: impl FnOnce(&State, &mut ReadSet) -> Result<Found<A>, Error>,
) -> Option<Result<Found<A>, Error>> {
    let (imported, mut inner) = (state.other_catalog(peer)?, ReadSet::default());
    let found = run(&imported, &mut inner);
    inner.topics().for_each(|topic| seen.note(of_peer(&imported.peer, topic)));
    if let Cow::Owned(_) = imported {
        // A new feature level may bring stored records into use.
        seen.note(Topic::Peerings);
    }
    // A catalog that is imported again starts without indexes.
    Some(found.map(|found| Found { index: found.index.max(state.indexes.get(EXTINCTION)), ..found }))
}

fn of_peer(peer: &Folded, topic: &Topic) -> Topic {
    Topic::OfPeer(Arc::new((peer.clone(), topic.clone())))
}

/// Changes a peer's catalog.
pub(crate) fn change<T>(
    state: &mut State,
    apply: &mut Apply,
    peer: &str,
    change: impl FnOnce(&mut State, &mut Apply) -> T,
) -> T {
    let key = fold(peer);
    let mut imported = state.peering.imports.remove(&key).map_or_else(|| empty(key.clone()), Arc::unwrap_or_clone);
    (imported.level, imported.consul) = (state.level, state.consul);
    let mut inner = Apply::new(apply.index);
    let result = change(&mut imported, &mut inner);
    for instance in &inner.journal.instances {
        virtual_ip::imported::instance_changed(state, apply, &imported, instance);
    }
    let touched = inner.finish(Outcome::Done).touched;
    touched.topics().for_each(|topic| apply.touch(of_peer(&key, topic)));
    if imported.catalog.node_count() > 0 {
        state.peering.imports.insert(key, Arc::new(imported));
    } else if !touched.is_empty() {
        state.indexes.raise(EXTINCTION, apply.index);
    }
    result
}

pub(super) fn register(state: &mut State, apply: &mut Apply, mut request: RegisterRequest) -> Outcome {
    let peer = request.peer_name.clone();
    // The stream may still be writing when the peering is deleted.
    if state.consul.is_none() && !state.peering(&peer).is_some_and(|peering| peering.is_active()) {
        return Outcome::Failed(Error::failed(format!("there is no active peering {}", go::quote(&peer))));
    }
    let before = (state.virtual_ip.clone(), state.indexes.get(virtual_ip::INDEX));
    if let Some(service) = &mut request.service {
        virtual_ip::imported::tag(state, apply, &peer, Arc::make_mut(service));
    }
    let outcome = change(state, apply, &peer, |imported, apply| catalog::register(imported, apply, request));
    if matches!(outcome, Outcome::Failed(_)) && state.indexes.get(virtual_ip::INDEX) != before.1 {
        state.virtual_ip = before.0;
        state.indexes.restore(virtual_ip::INDEX, before.1);
    }
    outcome
}

/// The catalogs of all peers.
pub(crate) fn catalogs(state: &State) -> impl Iterator<Item = &State> {
    state.peering.imports.values().map(|imported| &**imported)
}

/// A peer's catalog, to restore something in it.
pub(crate) fn restoring<'a>(state: &'a mut State, peer: &str) -> &'a mut State {
    let key = fold(peer);
    Arc::make_mut(state.peering.imports.entry(key.clone()).or_insert_with(|| Arc::new(empty(key))))
}

pub(crate) fn index_records(state: &State) -> impl Iterator<Item = Record> + '_ {
    catalogs(state).flat_map(|imported| {
        imported.indexes.iter().filter_map(|(name, value)| {
            Some(Record::Index { name: format!("peer.{}:{}", imported.peer, name.strip_prefix(OWN_INDEXES)?), value })
        })
    })
}

/// Moves the restored indexes of peers into their catalogs.
pub(crate) fn take_indexes(state: &mut State) {
    if state.peering.imports.is_empty() {
        return;
    }
    let all = state.indexes.clone();
    for (name, value) in all.iter().filter(|(name, _)| !name.starts_with(OWN_INDEXES)) {
        if let Some((peer, rest)) = name.strip_prefix("peer.").and_then(|name| name.split_once(':'))
            && let Some(imported) = state.peering.imports.get_mut(&fold(peer))
        {
            Arc::make_mut(imported).indexes.restore(&[OWN_INDEXES, rest].concat(), value);
            state.indexes.forget(name);
        }
    }
}

/// What a token may read in a peer's catalog; in the local one if the name is empty.
///
/// Rules name local nodes and services. Imported ones are readable with `service:write` on any service, or with read
/// access to all nodes and all services.
#[must_use]
pub fn rights<'a>(peer: &str, may: &'a dyn Authorizer) -> impl Authorizer + use<'a> {
    Rights { is_imported: !peer.is_empty(), may }
}

struct Rights<'a> {
    is_imported: bool,
    may: &'a dyn Authorizer,
}

impl Authorizer for Rights<'_> {
    fn allows(&self, need: Need<'_>) -> bool {
        let every = match (self.is_imported, need.access, need.resource) {
            (true, Access::Read, Resource::Node(_)) => Resource::EveryNode,
            (true, Access::Read, Resource::Service(_)) => Resource::EveryService,
            _ => return self.may.allows(need),
        };
        self.may.allows(Need::write(Resource::AnyService)) || self.may.allows(Need::read(every))
    }

    fn accessor(&self) -> Option<&str> {
        self.may.accessor()
    }
}
