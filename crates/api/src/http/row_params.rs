//! The parameters that choose and order rows: `?filter`, `?node-meta`, `?near`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use filter::{Filter, Record, Shape};
use go::Case as _;
use state::coordinate::Source;

use super::{Failure, Request, failed};
use crate::Api;

/// `?filter`, parsed for one kind of row. Without the parameter everything is kept.
pub struct Filtering(Option<Filter>);

impl Filtering {
    /// Keeps everything.
    #[must_use]
    pub fn none() -> Self {
        Filtering(None)
    }

    /// Like [`Filtering::of`], where Consul checks selectors only when it evaluates a row. Without rows, unknown
    /// selectors are not an error; with rows, the error lacks its usual prefix.
    pub fn of_rows(req: &Request, shape: &'static Shape, any_rows: bool) -> Result<Self, Failure> {
        let Some(text) = req.filled("filter") else { return Ok(Filtering(None)) };
        filter::check_syntax(text).map_err(|error| Failure::internal(error.refusal()))?;
        if !any_rows {
            return Ok(Filtering(None));
        }
        let filter = Filter::parse(text, shape).map_err(|error| Failure::internal(error.to_string()))?;
        Ok(Filtering(Some(filter)))
    }

    /// Parses the expression. Error texts match Consul's.
    pub fn of(req: &Request, shape: &'static Shape) -> Result<Self, Failure> {
        let parsed = Filter::parse_if_given(req.filled("filter").unwrap_or_default(), shape);
        parsed.map(Filtering).map_err(|error| failed(req, Failure::internal(error.refusal())))
    }

    /// Whether a row matches.
    pub fn keeps(&self, row: &dyn Record) -> bool {
        self.0.as_ref().is_none_or(|filter| filter.matches(row))
    }

    /// Drops the rows that do not match.
    pub fn retain<T: Record>(&self, rows: &mut Vec<T>) {
        if self.0.is_some() {
            rows.retain(|row| self.keeps(row));
        }
    }

    /// Drops the shared rows that do not match.
    pub fn retain_arcs<T: Record>(&self, rows: &mut Vec<Arc<T>>) {
        if self.0.is_some() {
            rows.retain(|row| self.keeps(&**row));
        }
    }
}

/// `?node-meta=key:value`, repeatable.
#[must_use]
pub fn node_meta(req: &Request) -> BTreeMap<String, String> {
    req.params("node-meta")
        .map(|pair| {
            let (key, value) = pair.split_once(':').unwrap_or((pair, ""));
            (key.to_owned(), value.to_owned())
        })
        .collect()
}

/// The peer whose catalog is read; empty for the local one.
#[must_use]
pub fn peer(req: &Request) -> String {
    req.param("peer").unwrap_or_default().to_owned()
}

/// `?tag`, repeatable. Each tag is kept once, because every instance is compared with all of them.
#[must_use]
pub fn tags(req: &Request) -> Vec<String> {
    let mut seen = BTreeSet::new();
    req.params("tag").filter(|tag| seen.insert(tag.caseless())).map(str::to_owned).collect()
}

/// `?near`: a node name, or `_agent`.
#[must_use]
pub fn source(api: &Api, req: &Request) -> Source {
    let node = match req.param("near") {
        None => return Source::default(),
        Some("_agent") => api.settings.node_name.clone(),
        Some(node) => node.to_owned(),
    };
    Source { datacenter: api.settings.datacenter.clone(), node, ..Source::default() }
}

/// The key of a response in the encode-once cache: the query, with every parameter that changes the response. `None` if
/// coordinates determine the order, because they change without a new index.
#[must_use]
pub fn answer_key(req: &Request, what: &str) -> Option<String> {
    if req.has("near") {
        return None;
    }
    let mut key = String::with_capacity(req.path.len() + req.raw_query.len() + 64);
    // Each value follows its length, so that no value can pass for several.
    let mut add =
        |name: &str, value: &str| key.extend([name, " ", itoa::Buffer::new().format(value.len()), ":", value]);
    add(what, &req.path);
    for name in ["node-meta", "tag", "passing", "filter", "peer", "merge-central-config"] {
        req.params(name).for_each(|value| add(name, value));
    }
    Some(key)
}
