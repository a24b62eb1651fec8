//! The bytes of a response that many clients get.

use std::any::Any;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

/// An encoded response, and one value that is computed from it at most once, such as its compressed form.
#[derive(Debug, Clone)]
pub struct SharedBody(Arc<(Bytes, OnceLock<Box<dyn Any + Send + Sync>>)>);

impl SharedBody {
    pub fn new(bytes: impl Into<Bytes>) -> Self {
        SharedBody(Arc::new((bytes.into(), OnceLock::new())))
    }

    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.0.0
    }

    /// All users of one body must derive the same value. Each interface has its own cache keys, which ensures that.
    pub fn derived<T: Any + Send + Sync>(&self, derive: impl FnOnce(&Bytes) -> T) -> &T {
        let derived = self.0.1.get_or_init(|| Box::new(derive(self.bytes())));
        derived.downcast_ref().expect("a body has one kind of derived value")
    }
}
