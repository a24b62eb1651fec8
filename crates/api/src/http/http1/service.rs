//! What a connection needs from the code that answers its requests: the API, or a recorder in the fuzz target.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::Api;
use crate::http::{Head, Incoming, Wire, answer, shortcut};

/// Answers requests.
pub trait Service: Sync {
    fn limits(&self) -> Limits;

    /// The bytes of a whole response to HTTP/1.1 that keeps the connection open, if they are known at once.
    fn shortcut(&self, head: &Head<'_>) -> Option<Vec<u8>>;

    fn answer(&self, head: &Head<'_>, body: Incoming, remote: Option<SocketAddr>) -> BoxFuture<'_, Wire>;
}

/// The limits of a connection. [`crate::Settings`] describes them.
#[derive(Clone, Copy)]
pub struct Limits {
    pub max_header_bytes: usize,
    pub read_header_timeout: Duration,
    pub read_timeout: Duration,
    pub write_timeout: Duration,
    pub idle_timeout: Duration,
}

impl Service for Api {
    fn limits(&self) -> Limits {
        let crate::Settings {
            max_header_bytes, read_header_timeout, read_timeout, write_timeout, idle_timeout, ..
        } = self.settings;
        Limits { max_header_bytes, read_header_timeout, read_timeout, write_timeout, idle_timeout }
    }

    fn shortcut(&self, head: &Head<'_>) -> Option<Vec<u8>> {
        shortcut::read_key(self, head)
    }

    fn answer(&self, head: &Head<'_>, body: Incoming, remote: Option<SocketAddr>) -> BoxFuture<'_, Wire> {
        answer(self, head, body, remote)
    }
}
