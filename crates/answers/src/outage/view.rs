//! Corrects the instances of an answer. It decodes the answer, so it runs outside of the state machine.
//!
//! Invariants: an instance whose fate is unknown is hidden only while another one serves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use go::Case as _;
use state::catalog::{CheckServiceNode, ServiceQuery, meta_matches};
use state::health::HealthFilter;
use wire::msgpack::{self, RawValue};

use super::sightings::mark_as_last_resort;
use super::{Basis, Sightings};
use crate::chunks::Chunked;
use crate::{Digest, Found, Question, Response, Shape, digest};

/// The field of a response that has its instances.
const INSTANCES: &str = "Nodes";
/// Set in the response to a prepared query that leaves out instances with a warning.
const ONLY_PASSING: &str = "OnlyPassing";

type Fields = BTreeMap<String, RawValue>;

pub struct Job {
    pub(super) question: Arc<Question>,
    pub(super) basis: Basis,
    pub(super) sightings: Arc<Sightings>,
    pub(super) datacenter: String,
}

/// An answer with its corrections.
pub struct View {
    pub(super) key: Digest,
    pub(super) token: Digest,
    pub(super) stamp: Vec<(Digest, bool)>,
    /// The nodes whose sightings may change it, and the version of those that it has.
    pub(super) nodes: Arc<[String]>,
    pub(super) version: u64,
    pub(crate) response: Arc<Response>,
    /// For a default read of all instances, if none serves any more: the kept ones, each with a warning. An error would
    /// stop Traefik's refresh of all services. A critical status would drop the route beyond the instance's restart.
    pub(crate) last_resort: Option<Arc<Response>>,
    /// A hash of its instances.
    pub(super) content: u64,
    pub(super) is_corrected: bool,
    /// The catalog takes one of its running nodes for failed.
    pub(super) revives: bool,
    /// It would lack instances, and have none that serves. The response is then left as it was.
    pub(super) is_void: bool,
    /// The response has an instance that serves.
    pub(super) serves: bool,
}

impl Job {
    #[must_use]
    pub fn run(&self) -> Box<View> {
        let mut view = Box::new(View {
            key: self.question.key,
            token: self.question.token,
            stamp: self.basis.stamp(),
            nodes: Arc::default(),
            version: self.sightings.version(),
            response: Arc::clone(&self.basis.answer.found.response),
            last_resort: None,
            content: 0,
            is_corrected: false,
            revives: false,
            is_void: false,
            serves: false,
        });

        // The reader reports a response that cannot be decoded.
        view.is_void |= self.fill(&mut view).is_err();
        view
    }

    fn fill(&self, view: &mut View) -> Result<(), msgpack::Error> {
        let (mut fields, mut rows) = decode(&self.basis.answer.found)?;
        for (query, found) in &self.basis.newer {
            self.overrule(&mut rows, query, found)?;
        }

        let mut filter = HealthFilter::All;
        if let Shape::Instances(query) = &self.question.shape {
            rows.retain(|row| selects(query, row));
            filter = query.health_filter_type;
        }
        view.nodes = rows.iter().filter_map(|row| self.node_of(row)).collect();
        view.revives = rows.iter().any(|row| self.node_of(row).is_some_and(|node| self.sightings.revives(&node, row)));

        let changed = self.filter_of_changed(filter, &fields)?;
        let mut corrected = self.correct(&rows, filter, changed, true);
        if !self.serves(&corrected) {
            corrected = self.correct(&rows, filter, changed, false);
        }
        rows.retain(|row| row.passes(filter, &[]));

        // Instances that are all listed as failing are an answer.
        let has_lost_last = self.serves(&rows) && !self.serves(&corrected);
        view.is_void = corrected.is_empty() || has_lost_last && corrected.len() < rows.len();
        view.serves = self.serves(if view.is_void { &rows } else { &corrected });
        view.is_corrected = !view.is_void && corrected != rows;

        let encoded = RawValue::encode(if view.is_void { &rows } else { &corrected })?;
        let lists_all = filter == HealthFilter::All && !self.is_executed();
        let has_last_resort = lists_all && !rows.is_empty() && (view.is_void || has_lost_last);
        let content = digest(&[encoded.as_bytes(), &[has_last_resort.into()]]);
        view.content = u64::from_be_bytes(*content.first_chunk().expect("a digest is longer"));
        view.response = encode(view.key, &mut fields, encoded)?;

        if has_last_resort {
            rows.iter_mut().for_each(mark_as_last_resort);
            view.last_resort = Some(encode(view.key, &mut fields, RawValue::encode(&rows)?)?);
        }
        Ok(())
    }

    /// The filter for the instances whose health has changed.
    fn filter_of_changed(&self, filter: HealthFilter, fields: &Fields) -> Result<HealthFilter, msgpack::Error> {
        if !self.is_executed() {
            return Ok(filter);
        }

        let only_passing = fields.get(ONLY_PASSING).map(RawValue::decode).transpose()?.unwrap_or(false);
        Ok(if only_passing { HealthFilter::OnlyPassing } else { HealthFilter::NotCritical })
    }

    /// A newer answer decides about the instances that it would have listed.
    fn overrule(
        &self,
        rows: &mut Vec<CheckServiceNode>,
        query: &ServiceQuery,
        newer: &Found,
    ) -> Result<(), msgpack::Error> {
        let name = |row: &CheckServiceNode| (row.node.node.lower_case(), row.service.id.lower_case());
        let is_listed = |row: &CheckServiceNode| selects(query, row) && row.passes(query.health_filter_type, &[]);
        let has_lost_rights = newer.meta.filtered && !self.basis.answer.found.meta.filtered;

        let (_, mut listed) = decode(newer)?;
        listed.retain(is_listed);
        let names: BTreeSet<_> = listed.iter().map(name).collect();

        rows.retain(|row| !has_lost_rights && !is_listed(row) && !names.contains(&name(row)));
        rows.extend(listed);
        rows.sort_by_cached_key(name);
        Ok(())
    }

    fn node_of(&self, row: &CheckServiceNode) -> Option<String> {
        Sightings::node_of(row, &self.datacenter).filter(|_| self.basis.corrects)
    }

    /// A prepared query may ignore some checks, so each instance that it has chosen serves.
    fn is_executed(&self) -> bool {
        matches!(self.question.shape, Shape::Executed)
    }

    fn serves(&self, rows: &[CheckServiceNode]) -> bool {
        rows.iter().any(|row| self.is_executed() || row.passes(HealthFilter::NotCritical, &[]))
    }

    fn correct(
        &self,
        rows: &[CheckServiceNode],
        filter: HealthFilter,
        filter_of_changed: HealthFilter,
        hides_unknown: bool,
    ) -> Vec<CheckServiceNode> {
        let correct = |row: &CheckServiceNode| {
            let new = match self.node_of(row) {
                Some(node) => self.sightings.correct(&node, row.clone(), hides_unknown)?,
                None => row.clone(),
            };
            let filter = if new == *row { filter } else { filter_of_changed };
            new.passes(filter, &[]).then_some(new)
        };
        rows.iter().filter_map(correct).collect()
    }
}

fn decode(found: &Found) -> Result<(Fields, Vec<CheckServiceNode>), msgpack::Error> {
    let mut fields: Fields = msgpack::from_slice(&found.response.body.bytes)?;
    let rows = fields.remove(INSTANCES).map(|rows| rows.decode()).transpose()?;
    Ok((fields, rows.unwrap_or_default()))
}

fn encode(key: Digest, fields: &mut Fields, rows: RawValue) -> Result<Arc<Response>, msgpack::Error> {
    fields.insert(INSTANCES.to_owned(), rows);
    Ok(Response::new(key, Chunked::whole(msgpack::to_vec(fields)?.into()), false))
}

/// Whether an instance fits the query, apart from its health.
fn selects(query: &ServiceQuery, row: &CheckServiceNode) -> bool {
    query.wants_tags_of(&row.service) && meta_matches(row.node.meta.as_ref(), &query.node_meta_filters)
}
