//! The list of service names with their tags.
//!
//! The catalog counts the instances of each name and tag as they are written, so the list needs no scan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use acl::{AllowAll, Authorizer, Need, Resource};
use filter::Filter;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::node::{StringMap, meta_matches};
use super::query::{join, may_read, may_read_service};
use super::service::NodeService;
use super::{index, service_node_shape};
use crate::byte_map::{ByteMap, Value};
use crate::peering::imports;
use crate::{Error, Found, Query, ReadSet, State, Topic};

/// The tags of each service name.
pub type ServiceTags = BTreeMap<Arc<str>, BTreeSet<Arc<str>>>;

/// A name or a tag, and how often instances use it.
#[derive(Debug, Clone)]
struct Counted {
    text: Arc<str>,
    is_tag: bool,
    uses: usize,
}

impl Value for Counted {}

/// Each name is followed by its tags. Letter case counts.
#[derive(Debug, Clone, Default)]
pub(super) struct NameCounts(ByteMap<Counted>);

impl NameCounts {
    /// Notes that an instance was added, replaced or removed.
    pub(super) fn replace(&mut self, old: Option<&NodeService>, new: Option<&NodeService>) {
        if old.zip(new).is_some_and(|(old, new)| old.service == new.service && old.tags == new.tags) {
            return;
        }
        for (key, tag) in new.into_iter().flat_map(keys) {
            if let Some(counted) = self.0.get_mut(&key) {
                counted.uses += 1;
            } else if let Some(text) = tag.or(new.map(|new| &*new.service)) {
                self.0.insert(&key, Counted { text: text.into(), is_tag: tag.is_some(), uses: 1 });
            }
        }
        for (key, _) in old.into_iter().flat_map(keys) {
            match self.0.get_mut(&key) {
                Some(counted) if counted.uses > 1 => counted.uses -= 1,
                _ => _ = self.0.remove(&key),
            }
        }
    }

    fn list(&self) -> ServiceTags {
        let mut services: Vec<(Arc<str>, BTreeSet<Arc<str>>)> = Vec::new();
        for Counted { text, is_tag, .. } in self.0.values() {
            match services.last_mut().filter(|_| *is_tag) {
                Some((_, tags)) => _ = tags.insert(Arc::clone(text)),
                None => services.push((Arc::clone(text), BTreeSet::new())),
            }
        }
        services.into_iter().collect()
    }
}

/// The keys of a service's name and of its tags. They begin with a hash, so a long name is not repeated for each tag.
fn keys(service: &NodeService) -> impl Iterator<Item = (Vec<u8>, Option<&str>)> {
    let name = Sha256::digest(&service.service);
    let tags = service.tags.iter().map(move |tag| ([&name[..], b"/", tag.as_bytes()].concat(), Some(tag.as_str())));
    std::iter::once((name.to_vec(), None)).chain(tags)
}

/// Every service with its tags.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CatalogListServices {
    /// Pairs that the metadata of an instance's node must all have.
    pub node_meta_filters: StringMap,
    /// Selects instances. The answer has only names and tags, so the caller cannot apply it.
    pub filter: String,
    pub peer_name: String,
}

impl Query for CatalogListServices {
    const METHOD: &'static str = "Catalog.ListServices";
    type Answer = ServiceTags;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        self.run_for(state, seen, &AllowAll)
    }

    fn run_for(&self, state: &State, seen: &mut ReadSet, may: &dyn Authorizer) -> Result<Found<Self::Answer>, Error> {
        if let Some(found) = imports::run(state, &self.peer_name, seen, |state, seen| self.run_for(state, seen, may)) {
            return found;
        }
        let may = &imports::rights(&self.peer_name, may);
        seen.note(Topic::Services);
        // Filters can select on node fields.
        seen.note(Topic::Nodes);
        let wanted = &self.node_meta_filters;
        let is_whole = wanted.is_empty() && self.filter.is_empty();
        let names: &[&str] = if is_whole { &[index::SERVICES] } else { &[index::SERVICES, index::NODES] };
        let mut found = Found::new(state.indexes.max(names), ServiceTags::new());
        if is_whole && may.allows(Need::read(Resource::EveryNode)) {
            found.answer = state.catalog.name_counts().list();
            return Ok(found);
        }
        let filter = Filter::parse_if_given(&self.filter, service_node_shape())
            .map_err(|error| Error::failed(error.refusal()))?;
        let rows = join(state, state.catalog.instances());
        let mut services: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for row in rows.iter().filter(|row| meta_matches(row.node().meta.as_ref(), wanted)) {
            let service = row.service();
            if !may_read(row.node_name(), &service.service, may) {
                found.filtered = true;
            } else if filter.as_ref().is_none_or(|filter| filter.matches(row)) {
                services.entry(&service.service).or_default().extend(service.tags.iter().map(String::as_str));
            }
        }
        let shared = services.into_iter().map(|(name, tags)| (name.into(), tags.into_iter().map(Arc::from).collect()));
        Ok(Found { answer: shared.collect(), ..found })
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        let (before, may) = (answer.len(), &imports::rights(&self.peer_name, may));
        answer.retain(|name, _| may_read_service(name, may));
        answer.len() != before
    }
}
