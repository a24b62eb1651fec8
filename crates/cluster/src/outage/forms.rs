//! The forms in which a token has looked a service up, such as with a tag or only for passing instances.
//!
//! Each form has its own last answer. A newer one overrules an older one for the instances that it would have listed.
//! So an instance that a server has taken away does not come back through another form.

use std::collections::HashSet;

use serde::{Deserialize, Serialize};
use state::catalog::{CheckServiceNode, ServiceQuery, meta_matches};
use state::kv::Octets;
use wire::msgpack::{self, RawValue};

use super::queries::INSTANCES;
use crate::held::{Digest, Entry};
use crate::rpc::Fields;

const FORMS_MAX: usize = 16;

/// The keys of the last answers, and their queries. The newest is last. An encoded query is much smaller.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Forms(Vec<(Octets, RawValue)>);

impl Entry for Forms {
    const BYTES: usize = 1024;
}

impl Forms {
    pub(super) fn add(&mut self, key: &Digest, query: &ServiceQuery) {
        let Ok(query) = RawValue::encode(query) else { return };
        self.0.retain(|(known, _)| *known.0 != *key);
        self.0.drain(..(self.0.len() + 1).saturating_sub(FORMS_MAX));
        // Most services have one or two forms.
        self.0.reserve_exact(1);
        self.0.push((Octets::copied(key), query));
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (Digest, ServiceQuery)> {
        self.0.iter().filter_map(|(key, query)| Some((Digest::try_from(&*key.0).ok()?, query.decode().ok()?)))
    }
}

/// The query for all instances of the same service.
pub(super) fn whole(query: &ServiceQuery) -> ServiceQuery {
    ServiceQuery {
        service_name: query.service_name.to_lowercase(),
        peer_name: query.peer_name.clone(),
        connect: query.connect,
        ingress: query.ingress && !query.tag_filter,
        merge_central_config: query.merge_central_config,
        ..ServiceQuery::default()
    }
}

/// Whether an instance fits the query, apart from its health.
pub(super) fn selects(query: &ServiceQuery, row: &CheckServiceNode) -> bool {
    query.wants_tags_of(&row.service) && meta_matches(row.node.meta.as_ref(), &query.node_meta_filters)
}

/// A newer answer.
pub(super) struct Newer<'a> {
    pub query: &'a ServiceQuery,
    pub body: &'a [u8],
    /// The token has lost permissions since the older answer.
    pub has_lost_rights: bool,
}

/// Applies newer answers to a response, the oldest first.
pub(super) fn overlay<'a>(body: &[u8], newer: impl Iterator<Item = Newer<'a>>) -> Result<Vec<u8>, msgpack::Error> {
    let fields = Fields::decode(body)?;
    let mut rows: Vec<CheckServiceNode> = fields.get(INSTANCES)?;
    let name = |row: &CheckServiceNode| (row.node.node.to_lowercase(), row.service.id.to_lowercase());
    for Newer { query, body, has_lost_rights } in newer {
        let is_listed = |row: &CheckServiceNode| selects(query, row) && row.passes(query.health_filter_type, &[]);
        let mut listed: Vec<CheckServiceNode> = Fields::decode(body)?.get(INSTANCES)?;
        listed.retain(is_listed);
        let names: HashSet<_> = listed.iter().map(name).collect();
        rows.retain(|row| !has_lost_rights && !is_listed(row) && !names.contains(&name(row)));
        rows.extend(listed);
    }
    rows.sort_by_cached_key(name);
    fields.and(Fields::of(INSTANCES, &rows)?).encode()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_are_saved_as_pairs_of_a_key_and_a_query() {
        let query = ServiceQuery { service_name: "web".into(), service_tags: vec!["v2".into()], ..Default::default() };
        let saved = msgpack::to_vec(&[(Octets::copied(&[7; 32]), &query)]).unwrap();
        let mut forms = Forms::default();
        forms.add(&[7; _], &query);
        assert_eq!(msgpack::to_vec(&forms).unwrap(), saved);
        let loaded: Forms = msgpack::from_slice(&saved).unwrap();
        assert_eq!(loaded.all().collect::<Vec<_>>(), [([7; _], query)]);
    }
}
