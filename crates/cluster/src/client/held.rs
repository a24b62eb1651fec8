//! A response that a client agent holds, as its reader gets it.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use answers::{Input, Renderings, Response};
use server::CacheableResult;
use server::{AnyAnswer, QueryMeta, QueryResult};

use super::ClientAnswers;
use crate::Error;
use crate::rpc::{AnyRpcQuery, unpack};

/// All reads with the same query and response share the response.
#[derive(Clone)]
pub struct Held {
    pub meta: QueryMeta,
    /// No server has answered. If the reader's own filter leaves nothing, it must fail with [`Error::cannot_know`].
    pub is_from_memory: bool,
    pub(super) response: Arc<Response>,
    pub(super) owner: Arc<ClientAnswers>,
}

impl fmt::Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.meta.fmt(f)
    }
}

impl Held {
    /// `form` names what the caller makes of the answer. Other readers of this response wait until the result is
    /// dropped, so that it is rendered only once.
    #[must_use]
    pub fn rendering<'a>(&'a self, form: &'a str) -> Rendering<'a> {
        Rendering { held: self, form, all: self.response.renderings() }
    }

    /// Decodes the answer.
    pub fn result(&self, query: &dyn AnyRpcQuery) -> Result<QueryResult<AnyAnswer>, Error> {
        Ok(QueryResult { answer: unpack(query, &self.response.body.bytes, self.meta.mode)?.answer, meta: self.meta })
    }
}

pub struct Rendering<'a> {
    held: &'a Held,
    form: &'a str,
    all: Renderings<'a>,
}

impl Rendering<'_> {
    /// What an earlier reader has made of the answer in this form.
    #[must_use]
    pub fn kept<T: Any + Clone>(&self) -> Option<T> {
        self.all.get(self.form)
    }

    /// Keeps what was made of the answer, which uses this much memory. All readers of a form must make the same of it.
    pub fn keep(mut self, content: impl Any + Send + Sync, bytes: usize) {
        if let Some(total) = self.all.add(self.form, content, bytes) {
            self.held.owner.handle(Input::Rendered(Arc::clone(&self.held.response), total));
        }
    }
}

/// The result of a read.
#[derive(Debug)]
pub enum Answered {
    /// From the server in this process, or from a plain call.
    Result(CacheableResult),
    /// A response that this client agent holds.
    Held(Held),
}

impl Answered {
    /// The result of a read for which nothing was cached or kept under a key.
    pub fn decoded(self, query: &dyn AnyRpcQuery) -> Result<QueryResult<AnyAnswer>, Error> {
        match self {
            Answered::Result(result) => Ok(result.uncached()),
            Answered::Held(held) => held.result(query),
        }
    }
}
