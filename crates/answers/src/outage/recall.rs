//! Finds what a token was given about a service.
//!
//! It may have looked the service up in several forms, such as with a tag or only for passing instances. A wider answer
//! serves a narrower form. A newer one overrules an older one, so what a server has taken away does not come back.

use std::sync::Arc;

use go::Case as _;
use state::catalog::ServiceQuery;
use state::health::HealthFilter;
use state::{QueryMeta, ReadMode};

use crate::kept::Kept;
use crate::{Answer, Answers, Digest, Found, Origin, Question, Read, Shape, digest};

/// This many newer answers are applied to an older one.
const NEWER_MAX: usize = 16;

pub(crate) struct Form {
    pub query: Arc<ServiceQuery>,
    /// Names the service and the token.
    pub family: Digest,
    /// Also names the tags and other conditions, but not the health.
    selection: Digest,
}

impl Form {
    pub(crate) fn of(question: &Question) -> Option<Form> {
        let Shape::Instances(query) = &question.shape else { return None };
        Some(Form::new(Arc::clone(query), &question.token))
    }

    pub(crate) fn new(query: Arc<ServiceQuery>, token: &Digest) -> Form {
        let hash = |query| digest(&[token, &wire::msgpack::to_vec::<ServiceQuery>(&query).unwrap_or_default()]);
        let service_name = query.service_name.lower_case();

        let family = hash(ServiceQuery {
            service_name: service_name.clone(),
            peer_name: query.peer_name.clone(),
            connect: query.connect,
            ingress: query.ingress && !query.tag_filter,
            merge_central_config: query.merge_central_config,
            ..ServiceQuery::default()
        });
        let selection = hash(ServiceQuery { service_name, health_filter_type: HealthFilter::All, ..(*query).clone() });
        Form { query, family, selection }
    }

    /// Lower for a form that lists more.
    fn strictness(&self) -> u8 {
        self.query.health_filter_type as u8
    }

    fn covers(&self, other: &Form) -> bool {
        [self.family, other.selection].contains(&self.selection) && self.strictness() <= other.strictness()
    }
}

/// What a corrected answer is made of.
#[derive(Clone)]
pub(crate) struct Basis {
    pub answer: Answer,
    /// The answer as it is kept, if it is from memory.
    pub kept: Option<Kept>,
    /// The oldest comes first.
    pub newer: Vec<(Arc<ServiceQuery>, Found)>,
    /// Whether the sightings apply.
    pub corrects: bool,
}

impl Basis {
    pub(crate) fn of(answer: Answer, corrects: bool) -> Box<Basis> {
        Box::new(Basis { answer, kept: None, newer: Vec::new(), corrects })
    }

    /// Equal for those that give the same view.
    pub(super) fn stamp(&self) -> Vec<(Digest, bool)> {
        let newer = self.newer.iter().map(|(_, found)| (found.response.body.digest, found.meta.filtered));
        newer.chain([(self.answer.found.response.body.digest, self.corrects)]).collect()
    }
}

impl Answers {
    /// `None` if the memory has nothing that this read accepts.
    pub(crate) fn recall(&self, read: &Read) -> Option<Box<Basis>> {
        let question = &read.question;
        self.tokens.expiry(&question.token).filter(|_| read.takes_memory())?;

        let form = Form::of(question);
        let family: Vec<_> = form.iter().flat_map(|form| self.store.family(form.family)).collect();
        let covering = family.iter().filter(|(other, _)| form.as_ref().is_some_and(|form| other.covers(form)));
        let own = self.store.peek(&question.key).and_then(|entry| entry.kept.as_ref());
        let candidates = own.into_iter().chain(covering.clone().map(|(_, kept)| *kept));
        let newest = candidates.reduce(|best, other| if other.supersedes(best) { other } else { best })?;

        // The widest answer also has the instances that may recover.
        let facts = |kept: &Kept| (kept.found.meta.index, kept.found.meta.filtered);
        let equals = covering.filter(|(_, kept)| facts(kept) == facts(newest));
        let base = equals.min_by_key(|(form, _)| form.strictness()).map_or(newest, |(_, kept)| kept);

        let mut newer: Vec<_> =
            family.iter().filter(|(_, kept)| !std::ptr::eq(*kept, base) && kept.supersedes(base)).collect();
        newer.sort_by_key(|(_, kept)| kept.received);
        let newer = &newer[newer.len().saturating_sub(NEWER_MAX)..];

        let age = self.now.time.saturating_sub(newest.current_at);
        let is_empty = base.found.response.is_empty && newer.iter().all(|(_, kept)| kept.found.response.is_empty);
        let is_too_old =
            read.max_stale.is_some_and(|max| age > max) || read.caching.iter().any(|own| !own.accepts(age, true));
        if is_empty || is_too_old {
            return None;
        }

        let index = newer.iter().map(|(_, kept)| kept.found.meta.index).fold(base.found.meta.index, Ord::max);
        let meta =
            QueryMeta { index, known_leader: false, last_contact: age, mode: ReadMode::Stale, ..base.found.meta };
        let cached_age = read.caching.as_ref().and_then(|caching| self.cache.age(&caching.key, self.now.time));
        let found = Found { response: Arc::clone(&base.found.response), meta };

        Some(Box::new(Basis {
            answer: Answer { found, origin: Origin::Memory(cached_age.unwrap_or(age).min(age)) },
            kept: Some(base.clone()),
            newer: newer.iter().map(|(form, kept)| (Arc::clone(&form.query), kept.found.clone())).collect(),
            corrects: true,
        }))
    }
}
