//! A server's response as a client agent holds it, together with what its readers make of it.

use std::any::Any;
use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use server::{AnyAnswer, QueryMeta, QueryResult};

use super::bodies::Bodies;
use super::chunks::{Chunked, Digest};
use super::store::{Account, Store};
use crate::Error;
use crate::rpc::{AnyRpcQuery, unpack};

/// The memory that one response may use with its renderings.
pub(super) const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// A response is kept in this many forms. A further one replaces the oldest.
const FORMS_MAX: usize = 16;
/// Memory used by a rendering besides its content and the name of its form.
const RENDERING_OVERHEAD: usize = 128;

#[derive(Debug)]
pub(crate) struct Response {
    /// Zero for the response to a plain call.
    pub digest: Digest,
    pub body: Bytes,
    /// Only a large response keeps its chunks. Its next version is sent as the changes to them.
    chunks: Option<Box<Chunked>>,
    /// Set if other responses may have the same body.
    bodies: Option<Bodies>,
    renderings: Mutex<VecDeque<Rendered>>,
    charge: Mutex<Charge>,
}

#[derive(Debug)]
struct Rendered {
    form: Box<str>,
    content: Box<dyn Any + Send + Sync>,
    bytes: usize,
}

/// A response counts once against the store's limit, for as long as any entry has it.
#[derive(Debug, Default)]
struct Charge {
    account: Option<Arc<Account>>,
    entries: usize,
    rendered_bytes: usize,
    charged_bytes: usize,
}

impl Response {
    pub(super) fn new(chunked: Chunked) -> Self {
        let mut response = Response::plain(chunked.bytes.clone());
        (response.digest, response.chunks) = (chunked.digest, chunked.is_large().then(|| Box::new(chunked)));
        response
    }

    pub(super) fn sharing(mut chunked: Chunked, bodies: &Bodies) -> Self {
        chunked.bytes = bodies.share(chunked.digest, &chunked.bytes);
        let mut response = Response::new(chunked);
        response.bodies = Some(bodies.clone());
        response
    }

    pub(crate) fn plain(body: Bytes) -> Self {
        Response {
            digest: Digest::default(),
            body,
            chunks: None,
            bodies: None,
            renderings: Mutex::default(),
            charge: Mutex::default(),
        }
    }

    pub(crate) fn chunks(&self) -> Option<&Chunked> {
        self.chunks.as_deref()
    }

    fn recharge(&self, change: impl FnOnce(&mut Charge)) {
        let charge = &mut *self.charge.lock();
        change(charge);
        if let Some(account) = &charge.account {
            let bytes = if charge.entries == 0 { 0 } else { self.body.len() + charge.rendered_bytes };
            charge.charged_bytes = account.replace(charge.charged_bytes, bytes);
        }
    }
}

impl Drop for Response {
    fn drop(&mut self) {
        if let Some(bodies) = &self.bodies {
            bodies.release(self.digest);
        }
    }
}

/// A response in an entry of the store.
#[derive(Debug)]
pub(crate) struct Stored(Arc<Response>);

impl Stored {
    pub(super) fn new(response: Arc<Response>, account: &Arc<Account>) -> Self {
        response.recharge(|charge| {
            charge.account.get_or_insert_with(|| Arc::clone(account));
            charge.entries += 1;
        });
        Stored(response)
    }
}

impl Deref for Stored {
    type Target = Arc<Response>;

    fn deref(&self) -> &Arc<Response> {
        &self.0
    }
}

impl Drop for Stored {
    fn drop(&mut self) {
        self.0.recharge(|charge| charge.entries -= 1);
    }
}

/// The response to one read. All reads with the same query and response share it.
#[derive(Debug, Clone)]
pub struct Held {
    pub(crate) response: Arc<Response>,
    pub meta: QueryMeta,
    pub(super) store: Store,
}

impl Held {
    /// `form` names what the caller makes of the answer. Other readers of this response wait until the result is
    /// dropped, so that it is rendered only once.
    #[must_use]
    pub fn rendering<'a>(&'a self, form: &'a str) -> Rendering<'a> {
        Rendering { held: self, form, renderings: self.response.renderings.lock() }
    }

    /// Decodes the answer.
    pub fn result(&self, query: &dyn AnyRpcQuery) -> Result<QueryResult<AnyAnswer>, Error> {
        Ok(QueryResult { answer: unpack(query, &self.response.body, self.meta.mode)?.answer, meta: self.meta })
    }
}

/// Exclusive access to what the readers of a response make of it.
pub struct Rendering<'a> {
    held: &'a Held,
    form: &'a str,
    renderings: MutexGuard<'a, VecDeque<Rendered>>,
}

impl Rendering<'_> {
    /// What an earlier reader has made of the answer in this form.
    #[must_use]
    pub fn kept<T: Any + Clone>(&self) -> Option<T> {
        self.renderings.iter().find(|rendered| *rendered.form == *self.form)?.content.downcast_ref().cloned()
    }

    /// Keeps what was made of the answer, which uses this much memory. All readers of a form must make the same of it.
    pub fn keep(mut self, content: impl Any + Send + Sync, bytes: usize) {
        let (response, bytes) = (&self.held.response, bytes + self.form.len() + RENDERING_OVERHEAD);
        let Some(room) = RESPONSE_BYTES_MAX.checked_sub(response.body.len() + bytes) else { return };
        let mut others: usize = self.renderings.iter().map(|rendered| rendered.bytes).sum();
        while (others > room || self.renderings.len() >= FORMS_MAX)
            && let Some(oldest) = self.renderings.pop_front()
        {
            others -= oldest.bytes;
        }
        // Most responses have one form.
        self.renderings.reserve_exact(1);
        self.renderings.push_back(Rendered { form: self.form.into(), content: Box::new(content), bytes });
        response.recharge(|charge| charge.rendered_bytes = others + bytes);
        // This makes room.
        drop(self.held.store.lock());
    }
}
