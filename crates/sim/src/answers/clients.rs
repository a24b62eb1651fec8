//! What the agent's clients ask.

use std::sync::Arc;
use std::time::Duration;

use answers::{Caching, Digest, Question, Read, Refresh, Shape, Sharing, digest};
use rand::RngExt as _;
use rand::rngs::StdRng;
use state::catalog::ServiceQuery;
use state::health::HealthFilter;
use state::{Index, ReadMode};

use super::Planted;

pub(super) const WAIT: Duration = Duration::from_secs(8);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Token {
    Full,
    /// It may not read the first host.
    Partial,
    /// It expires, and may be deleted before.
    Mortal,
    /// It asks in one form only, so the oracle knows its kept answer.
    Plain,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Form {
    All,
    Passing,
    Tagged,
    /// It stands for a catalog query, which is never corrected.
    Listing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lookup {
    pub token: Token,
    pub form: Form,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Manner {
    Default,
    FallingBack,
    Stale,
    Cached,
}

#[derive(Debug, Clone)]
pub(super) struct Request {
    pub lookup: Lookup,
    pub manner: Manner,
    /// Set for a watcher: the index and the instances that it has.
    pub known: Option<(Index, Vec<(String, bool)>)>,
}

pub(super) fn one_of<T: Copy>(rng: &mut StdRng, all: &[T]) -> T {
    all[rng.random_range(0..all.len())]
}

impl Lookup {
    pub(super) fn query(self) -> ServiceQuery {
        let tag_filter = self.form == Form::Tagged;
        ServiceQuery {
            service_name: "web".into(),
            service_tags: Vec::from_iter(tag_filter.then(|| "1".into())),
            tag_filter,
            health_filter_type: if self.form == Form::All { HealthFilter::All } else { HealthFilter::OnlyPassing },
            ..ServiceQuery::default()
        }
    }

    fn question(self, token: Digest) -> Question {
        let query = digest(&[&[self.form as u8]]);
        let (shape, sharing) = match self.form {
            Form::Listing => (Shape::Listing, Sharing::SameQuery),
            _ => (Shape::Instances(Arc::new(self.query())), Sharing::Any),
        };
        let lookup = |question: &Question, query| {
            let all = [Form::All, Form::Passing, Form::Tagged].map(|form| Lookup { form, ..Lookup::of(question) });
            all.into_iter().find(|lookup| lookup.query() == query).map(|lookup| lookup.question(question.token))
        };

        let key = digest(&[&query, &token]);
        Question { query, token, key, shape, sharing, lookup, bytes: 100, context: Box::new(self) }
    }

    pub(super) fn of(question: &Question) -> Lookup {
        *question.context.downcast_ref().expect("all questions are made here")
    }
}

impl Request {
    pub(super) fn random(rng: &mut StdRng) -> Request {
        let token = one_of(rng, &[Token::Full, Token::Partial, Token::Mortal, Token::Plain]);
        if token == Token::Plain {
            return Request { lookup: Lookup { token, form: Form::Passing }, manner: Manner::Stale, known: None };
        }

        let form = one_of(rng, &[Form::All, Form::Passing, Form::Tagged, Form::Listing]);
        let manner = one_of(rng, &[Manner::Default, Manner::FallingBack, Manner::Stale, Manner::Stale, Manner::Cached]);
        Request { lookup: Lookup { token, form }, manner, known: None }
    }

    pub(super) fn read(&self, planted: Planted) -> Read {
        let token = if planted == Planted::TokensShareEntries { 0 } else { self.lookup.token as u8 };
        let question = self.lookup.question(digest(&[&[token]]));

        let is_stale = self.manner == Manner::Stale || planted == Planted::DefaultReadsAreStale;
        let caching = Caching {
            key: digest(&[&question.key]),
            rights: Some(answers::Rights::default()),
            refresh: Refresh::Followed,
        };

        Read {
            question: Arc::new(question),
            mode: if is_stale { ReadMode::Stale } else { ReadMode::Default },
            min_index: self.known.as_ref().map_or(Index(0), |(index, _)| *index),
            wait: WAIT,
            max_stale: None,
            caching: (self.manner == Manner::Cached).then(|| Box::new(caching)),
            falls_back: self.manner == Manner::FallingBack,
        }
    }
}
