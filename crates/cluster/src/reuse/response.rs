//! A server's response as a client agent holds it, together with what its readers make of it.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use server::{AnyAnswer, QueryMeta, QueryResult};

use super::chunks::{Chunked, Digest};
use super::store::{Question, Store};
use crate::Error;
use crate::rpc::{AnyRpcQuery, unpack};

#[derive(Debug)]
pub(super) struct Response {
    pub digest: Digest,
    /// Only a large response keeps its chunks. Its next version is sent as the changes to them.
    chunks: Option<Chunked>,
    content: Mutex<Content>,
    /// The size as it was received.
    received_bytes: usize,
    /// The size of `content`, without what it shares with `chunks`.
    content_bytes: AtomicUsize,
}

#[derive(Debug)]
enum Content {
    Received(Bytes),
    Rendered(Box<dyn Any + Send + Sync>),
}

impl Response {
    pub(super) fn new(chunked: Chunked) -> Self {
        let (digest, bytes) = (chunked.digest, chunked.bytes.clone());
        let chunks = Some(chunked).filter(Chunked::is_large);
        let content_bytes = AtomicUsize::new(if chunks.is_some() { 0 } else { bytes.len() });
        Response {
            digest,
            chunks,
            received_bytes: bytes.len(),
            content: Mutex::new(Content::Received(bytes)),
            content_bytes,
        }
    }

    pub(super) fn chunks(&self) -> Option<&Chunked> {
        self.chunks.as_ref()
    }

    /// The memory that it uses.
    pub(super) fn bytes(&self) -> usize {
        self.chunks().map_or(0, |chunks| chunks.bytes.len()) + self.content_bytes.load(Ordering::Relaxed)
    }
}

/// The response to one read. All reads with the same query, form and response share it.
#[derive(Debug, Clone)]
pub struct Held {
    pub(super) response: Arc<Response>,
    pub meta: QueryMeta,
    /// Where its memory is counted.
    pub(super) owner: Option<(Store, Arc<Question>)>,
}

impl Held {
    /// Holds the response to a plain call.
    pub(crate) fn plain(body: Bytes, meta: QueryMeta) -> Self {
        let (received_bytes, content) = (body.len(), Mutex::new(Content::Received(body)));
        let response = Response {
            digest: Digest::default(),
            chunks: None,
            content,
            received_bytes,
            content_bytes: received_bytes.into(),
        };
        Held { response: Arc::new(response), meta, owner: None }
    }

    /// The size of the response as it was received.
    pub(crate) fn received_bytes(&self) -> usize {
        self.response.received_bytes
    }

    /// Other readers of this response wait until the result is dropped, so that it is rendered only once.
    #[must_use]
    pub fn rendering(&self) -> Rendering<'_> {
        Rendering { held: self, content: self.response.content.lock() }
    }

    /// Decodes a response that was read without a form.
    pub(crate) fn result(&self, query: &dyn AnyRpcQuery) -> Result<QueryResult<AnyAnswer>, Error> {
        Ok(QueryResult { answer: self.rendering().answer(query)?, meta: self.meta })
    }
}

/// Exclusive access to what the readers of a response make of it.
pub struct Rendering<'a> {
    held: &'a Held,
    content: MutexGuard<'a, Content>,
}

impl Rendering<'_> {
    /// What an earlier reader has made of the answer.
    #[must_use]
    pub fn kept<T: Any + Clone>(&self) -> Option<T> {
        match &*self.content {
            Content::Rendered(rendered) => rendered.downcast_ref().cloned(),
            Content::Received(_) => None,
        }
    }

    /// Decodes the answer, if nothing has been kept instead.
    pub fn answer(&self, query: &dyn AnyRpcQuery) -> Result<AnyAnswer, Error> {
        match &*self.content {
            Content::Received(body) => Ok(unpack(query, body, self.held.meta.mode)?.answer),
            Content::Rendered(_) => Err(Error::other("this response was rendered in another form")),
        }
    }

    /// Replaces the answer with what was made of it, which uses this much memory. The read must have named its form,
    /// and all readers of that form must make the same of an answer.
    pub fn keep(mut self, rendered: impl Any + Send + Sync, bytes: usize) {
        *self.content = Content::Rendered(Box::new(rendered));
        self.held.response.content_bytes.store(bytes, Ordering::Relaxed);
        if let Some((store, question)) = &self.held.owner {
            store.weigh(question);
        }
    }
}
