//! Counts queries by the service that they ask for: `consul.{catalog,health}.{service,connect}.*`.
//!
//! Invariants: repeating a query allocates nothing here; names from requests take a bounded amount of memory.

use std::any::Any;
use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::OnceLock;

use metrics::{Counter, Label, counter};
use parking_lot::RwLock;
use state::catalog::{CatalogServiceNodes, ServiceQuery};
use state::health::HealthServiceNodes;

use crate::CacheableResult;

/// The number of different queries that are counted between two calls of [`ServiceMeter::clear`].
const QUERIES_MAX: usize = 4096;
/// A query whose service name and tags are longer than this is not counted.
const LABEL_BYTES_MAX: usize = 256;

/// The counters of recent queries, by a keyed hash of their labels.
#[derive(Default)]
pub(crate) struct ServiceMeter(RwLock<HashMap<u64, Counters>>);

struct Counters {
    queries: Vec<Counter>,
    not_found: OnceLock<Counter>,
}

impl ServiceMeter {
    /// Counts an answered query if it is about a service.
    pub(crate) fn count(&self, query: &dyn Any, answer: &CacheableResult) {
        if let Some(CatalogServiceNodes(query)) = query.downcast_ref() {
            self.count_in("catalog", query, is_empty::<state::catalog::ServiceNode>(answer));
        } else if let Some(HealthServiceNodes(query)) = query.downcast_ref() {
            self.count_in("health", query, is_empty::<state::catalog::CheckServiceNode>(answer));
        }
    }

    /// Releases the counters, so that those of services that are no longer queried can expire.
    pub(crate) fn clear(&self) {
        *self.0.write() = HashMap::new();
    }

    pub(super) fn count_in(&self, api: &str, query: &ServiceQuery, is_empty: bool) {
        let count = |counters: &Counters| {
            counters.queries.iter().for_each(|counter| counter.increment(1));
            if is_empty {
                counters.not_found.get_or_init(|| counter_of(api, query, "not-found", &[])).increment(1);
            }
        };
        let ServiceQuery { service_name, service_tag, service_tags, connect, ingress, .. } = query;
        let known = self.0.read();
        let key = known.hasher().hash_one((api, connect, ingress, service_name, service_tag, service_tags));
        if let Some(counters) = known.get(&key) {
            return count(counters);
        }
        let bytes: usize = service_tags.iter().chain([service_name, service_tag]).map(|text| text.len() + 1).sum();
        if known.len() < QUERIES_MAX && bytes <= LABEL_BYTES_MAX {
            drop(known);
            count(self.0.write().entry(key).or_insert_with(|| Counters::new(api, query)));
        }
    }
}

impl Counters {
    fn new(api: &str, query: &ServiceQuery) -> Self {
        let mut queries = vec![counter_of(api, query, "query", &[])];
        if !query.service_tag.is_empty() {
            queries.push(counter_of(api, query, "query-tag", std::slice::from_ref(&query.service_tag)));
        }
        if !query.service_tags.is_empty() {
            queries.push(counter_of(api, query, "query-tags", &query.service_tags));
        }
        Counters { queries, not_found: OnceLock::new() }
    }
}

fn counter_of(api: &str, query: &ServiceQuery, name: &str, tags: &[String]) -> Counter {
    let kind = match query {
        ServiceQuery { ingress: true, .. } => "ingress",
        ServiceQuery { connect: true, .. } => "connect",
        _ => "service",
    };
    let mut labels = vec![Label::new("service", query.service_name.clone())];
    // Compat: of several tags, the label shows the last one in sorted order.
    labels.extend(tags.iter().max().map(|tag| Label::new("tag", tag.clone())));
    counter!(format!("consul.{api}.{kind}.{name}"), labels)
}

fn is_empty<Row: 'static>(answer: &CacheableResult) -> bool {
    match answer {
        CacheableResult::Kept(encoded) => encoded.body.bytes() == "[]",
        CacheableResult::Fresh { answer, .. } | CacheableResult::Uncacheable(answer) => {
            answer.answer.0.downcast_ref().is_some_and(Vec::<Row>::is_empty)
        }
    }
}
