//! The records that a watch selects, and an index from changes to selectors.
//!
//! Invariants: finding the selectors of a change takes a few map lookups, however many selectors there are.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use acl::{Authorizer, Fingerprint, Need, Resource};
use serde::{Deserialize, Serialize};

use super::Change;
use crate::catalog::fold;
use crate::health::with_checks;
use crate::kv::Key;
use crate::{Error, Folded, State};

/// Stands for every name, except in keys and prefixes.
const ANY: &[u8] = b"*";

/// The meaning of a selector's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Key,
    Prefix,
    /// The instances of a service.
    Service,
    /// The checks with this ID, on any node.
    Check,
    /// The checks of a service, without those of its nodes.
    ServiceChecks,
    /// The checks of a node and of the services on it.
    NodeChecks,
}

const KINDS: [Kind; 6] = [Kind::Key, Kind::Prefix, Kind::Service, Kind::Check, Kind::ServiceChecks, Kind::NodeChecks];

/// One part of a selection. Catalog names are case-folded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selector(pub Kind, pub Key);

/// A value for each of a set of selectors.
#[derive(Debug, Clone, Default)]
pub struct SelectorMap<V> {
    by_kind: [BTreeMap<Key, V>; KINDS.len()],
}

impl<V> SelectorMap<V> {
    /// The values of one kind, by name.
    pub fn of_kind(&mut self, kind: Kind) -> &mut BTreeMap<Key, V> {
        &mut self.by_kind[kind as usize]
    }

    /// All selectors, sorted.
    pub fn selectors(&self) -> impl Iterator<Item = Selector> {
        KINDS.into_iter().flat_map(|kind| self.names(kind).map(move |name| Selector(kind, name.clone())))
    }

    /// Visits the value of every selector that matches the change.
    pub fn visit(&self, change: &Change, visit: &mut dyn FnMut(&V)) {
        if let Some(key) = change.key() {
            self.by_kind[Kind::Key as usize].get(key).into_iter().for_each(&mut *visit);
            return self.visit_prefixes(key, visit);
        }
        let mut named = |kind: Kind, name: &str| {
            let map = &self.by_kind[kind as usize];
            if !map.is_empty() && !name.is_empty() {
                map.get(fold(name).as_bytes()).into_iter().chain(map.get(ANY)).for_each(&mut *visit);
            }
        };
        let names = change.names();
        if matches!(change, Change::Instance(_) | Change::InstanceDeleted(_)) {
            named(Kind::Service, names.service);
        } else {
            named(Kind::Check, names.id);
            named(Kind::ServiceChecks, names.service);
            named(Kind::NodeChecks, names.node);
        }
    }

    /// The longest prefix of a key is also a prefix of the last name that does not sort after the key. Each step
    /// therefore shortens the key.
    fn visit_prefixes(&self, mut key: &[u8], visit: &mut dyn FnMut(&V)) {
        let prefixes = &self.by_kind[Kind::Prefix as usize];
        while let Some((name, value)) = prefixes.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()
        {
            key = &key[..name.iter().zip(key).take_while(|(one, other)| one == other).count()];
            if key.len() == name.len() {
                visit(value);
                let Some((_, shorter)) = key.split_last() else { return };
                key = shorter;
            }
        }
    }

    fn names(&self, kind: Kind) -> impl Iterator<Item = &Key> {
        self.by_kind[kind as usize].keys()
    }
}

/// The selectors of one watch.
pub type Selection = SelectorMap<()>;

impl Selection {
    pub fn add(&mut self, kind: Kind, name: &[u8]) {
        let name = if matches!(kind, Kind::Key | Kind::Prefix) { name.into() } else { folded(name).as_bytes().into() };
        self.of_kind(kind).insert(name, ());
    }

    #[must_use]
    pub fn matches(&self, change: &Change) -> bool {
        let mut matches = false;
        self.visit(change, &mut |()| matches = true);
        matches
    }

    /// Fails if the token may not read a key that is selected by name, as `/v1/kv` does. Leaving the key out would
    /// claim that it does not exist.
    pub fn authorize(&self, may: &dyn Authorizer) -> Result<(), Error> {
        Ok(self.names(Kind::Key).try_for_each(|key| may.require(Need::read(Resource::Key(key))))?)
    }

    /// The prefixes whose keys this selection lists.
    pub fn prefixes(&self) -> impl Iterator<Item = &[u8]> {
        self.names(Kind::Prefix).map(|prefix| &**prefix)
    }

    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        self.selectors().fold(Fingerprint::EMPTY, |hash, Selector(kind, name)| hash.and(&[kind as u8]).and(&name)).0
    }

    /// Every selected record of a state, once.
    pub(super) fn records(&self, state: &State) -> Vec<Change> {
        let mut records = Vec::new();
        self.add_keys(state, &mut records);
        self.add_instances(state, &mut records);
        self.add_checks(state, &mut records);
        records
    }

    fn add_keys(&self, state: &State, records: &mut Vec<Change>) {
        let prefixes_of = |key: &Key| {
            let mut count = 0;
            self.visit_prefixes(key, &mut |()| count += 1);
            count
        };
        for key in self.names(Kind::Key).filter(|key| prefixes_of(key) == 0) {
            records.extend(state.kv.get(key).cloned().map(Change::Key));
        }
        for prefix in self.names(Kind::Prefix).filter(|prefix| prefixes_of(prefix) == 1) {
            records.extend(state.kv.below(prefix).cloned().map(Change::Key));
        }
    }

    fn add_instances(&self, state: &State, records: &mut Vec<Change>) {
        let mut instances = Vec::new();
        if self.has(Kind::Service, ANY) {
            instances.extend(state.catalog.instances().filter(|instance| !instance.service.service.is_empty()));
        }
        let names: Vec<_> =
            self.names(Kind::Service).filter(|_| instances.is_empty()).map(|name| folded(name)).collect();
        instances.extend(names.iter().flat_map(|name| state.catalog.instances_of(name)));
        records.extend(with_checks(state, instances).into_iter().map(Arc::new).map(Change::Instance));
    }

    fn add_checks(&self, state: &State, records: &mut Vec<Change>) {
        // The table has no index by check ID.
        let has_ids = self.names(Kind::Check).next().is_some();
        if has_ids || self.has(Kind::ServiceChecks, ANY) || self.has(Kind::NodeChecks, ANY) {
            return records.extend(state.health.all().cloned().map(Change::Check).filter(|check| self.matches(check)));
        }
        for node in self.names(Kind::NodeChecks) {
            records.extend(state.health.on_node(&folded(node)).cloned().map(Change::Check));
        }
        for service in self.names(Kind::ServiceChecks) {
            for check in state.health.of_service(&folded(service)) {
                if !self.has(Kind::NodeChecks, fold(&check.node).as_bytes()) {
                    records.push(Change::Check(Arc::clone(check)));
                }
            }
        }
    }

    fn has(&self, kind: Kind, name: &[u8]) -> bool {
        self.by_kind[kind as usize].contains_key(name)
    }
}

fn folded(name: &[u8]) -> Folded {
    fold(&String::from_utf8_lossy(name))
}
