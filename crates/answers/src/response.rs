//! A server's response, together with what its readers make of it. No rule looks at those renderings.

use std::any::Any;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::Digest;
use crate::chunks::Chunked;

/// The memory that one response may use with its renderings.
pub(crate) const BYTES_MAX: usize = 32 << 20;
/// A response is kept in this many forms. A further one replaces the oldest.
const FORMS_MAX: usize = 16;
/// Memory used by a rendering besides its content and the name of its form.
const RENDERING_OVERHEAD: usize = 128;

#[derive(Debug)]
pub struct Response {
    pub query: Digest,
    /// The responses to several queries may share it.
    pub body: Arc<Chunked>,
    /// It is the response to a discovery query, and finds nothing.
    pub is_empty: bool,
    renderings: Mutex<VecDeque<Rendered>>,
    successor: Mutex<Weak<Response>>,
}

#[derive(Debug)]
struct Rendered {
    form: Box<str>,
    content: Box<dyn Any + Send + Sync>,
    bytes: usize,
}

impl Response {
    pub fn new(query: Digest, body: impl Into<Arc<Chunked>>, is_empty: bool) -> Arc<Self> {
        Arc::new(Response {
            query,
            body: body.into(),
            is_empty,
            renderings: Mutex::default(),
            successor: Mutex::default(),
        })
    }

    /// The later version with this hash. The calls of many tokens bring the same patch, and only the first applies it.
    pub fn successor(&self, digest: &Digest, make: impl FnOnce() -> Option<Arc<Self>>) -> Option<Arc<Self>> {
        let mut last = self.successor.lock().unwrap_or_else(PoisonError::into_inner);
        let next = last.upgrade().filter(|next| next.body.digest == *digest).or_else(make)?;

        *last = Arc::downgrade(&next);
        Some(next)
    }

    /// Other readers wait until the result is dropped, so that a response is rendered only once.
    pub fn renderings(&self) -> Renderings<'_> {
        let all = self.renderings.lock().unwrap_or_else(PoisonError::into_inner);
        Renderings { all, room: BYTES_MAX.saturating_sub(self.body.bytes.len()) }
    }
}

pub struct Renderings<'a> {
    all: MutexGuard<'a, VecDeque<Rendered>>,
    room: usize,
}

impl Renderings<'_> {
    #[must_use]
    pub fn get<T: Any + Clone>(&self, form: &str) -> Option<T> {
        self.all.iter().find(|rendered| *rendered.form == *form)?.content.downcast_ref().cloned()
    }

    /// `bytes` is the memory of the content. Returns that of all renderings, or `None` if this one is too large.
    pub fn add(&mut self, form: &str, content: impl Any + Send + Sync, bytes: usize) -> Option<usize> {
        let bytes = bytes + form.len() + RENDERING_OVERHEAD;
        let room = self.room.checked_sub(bytes)?;

        let mut others: usize = self.all.iter().map(|rendered| rendered.bytes).sum();
        while others > room || self.all.len() >= FORMS_MAX {
            others -= self.all.pop_front()?.bytes;
        }

        // Most responses have one form.
        self.all.reserve_exact(1);
        self.all.push_back(Rendered { form: form.into(), content: Box::new(content), bytes });
        Some(others + bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::{BYTES_MAX, Chunked, Response};

    #[test]
    fn the_renderings_of_a_response_are_bounded() {
        let response = Response::new([0; _], Chunked::whole("body".into()), false);
        let mut renderings = response.renderings();

        assert!((0..100).all(|form| renderings.add(&form.to_string(), form, 1000).unwrap() < 20_000));
        assert_eq!(renderings.add("huge", 0, BYTES_MAX), None);
        assert_eq!(["0", "99", "huge"].map(|form| renderings.get(form)), [None, Some(99), None]);
    }
}
