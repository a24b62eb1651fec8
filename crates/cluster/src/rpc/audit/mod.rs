//! The audit log. For each request, it records the token, the client's address, the operation, the objects and the status.
//!
//! Invariants:
//! - A request has one event before it runs and one after, with the same `request_id`.
//! - An event has names, but no secret, no value and no text of an error.
//! - If delivery is enforced, a request runs only after its first event was written. Only monitoring is exempt.
//!
//! Not here: the file (`agent::node::audit`).

pub(crate) mod call;
mod event;
mod object;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use acl::Authorizer;
use metrics::counter;
use server::wall_clock;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use self::event::Event;
pub use self::event::{Operation, Protocol};
use self::object::Reported;
pub use self::object::{Object, QUERY_ID_BYTES_SHOWN, either, report};
use crate::Error;

/// The events that may wait for the file.
const QUEUE_MAX: usize = 16_384;
/// How long a request waits for an enforced write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// The status of a request whose client has gone. It may have taken effect.
const CANCELED: &str = "canceled";
/// The status of a request that has not run, because its first event was not written in time.
const REFUSED: &str = "refused";

/// One event on its way to the file.
pub struct Line {
    /// With its newline. Empty if the sender only waits for earlier lines.
    pub text: Vec<u8>,
    /// Gets a message once the line is written. Dropping it reports a failure.
    pub written: Option<oneshot::Sender<()>>,
}

#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// Requests fail while their events cannot be written.
    pub is_enforced: bool,
    /// RPC and gRPC are recorded too.
    pub has_rpc: bool,
}

#[derive(Debug, Clone)]
pub struct Audit {
    settings: Settings,
    lines: mpsc::Sender<Line>,
    is_failing: Arc<AtomicBool>,
}

/// A request that has begun. Dropping it records the end.
pub struct Recording {
    audit: Audit,
    event: Event,
    objects: Reported,
    status: String,
}

impl Audit {
    /// The receiver belongs to the writer of the file.
    #[must_use]
    pub fn new(settings: Settings) -> (Audit, mpsc::Receiver<Line>) {
        let (lines, queue) = mpsc::channel(QUEUE_MAX);
        (Audit { settings, lines, is_failing: Arc::default() }, queue)
    }

    /// The writer sets it while the file cannot be written.
    #[must_use]
    pub fn failure_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_failing)
    }

    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    /// Records the start of a request. `caller` is the result of resolving its token.
    pub async fn begin(
        &self,
        operation: Operation,
        caller: Result<Arc<dyn Authorizer>, Error>,
    ) -> Result<Recording, Error> {
        let is_enforced = self.settings.is_enforced && !operation.is_monitoring;
        let event = Event::new(operation, caller.as_deref().ok());
        let text = event.line(None, wall_clock());
        if !is_enforced {
            self.offer(text);
        } else if !self.write(text).await {
            counter!("curule.audit.refused").increment(1);
            // A file that hangs may still get the first event.
            self.offer(event.line(Some((REFUSED, Vec::new())), wall_clock()));
            return Err(Error::AuditFailed);
        }
        Ok(Recording { audit: self.clone(), event, objects: Reported::default(), status: CANCELED.to_owned() })
    }

    /// Waits until the events so far are written.
    pub async fn flush(&self) {
        self.write(Vec::new()).await;
    }

    async fn write(&self, text: Vec<u8>) -> bool {
        let (written, result) = oneshot::channel();
        let writing =
            async { self.lines.send(Line { text, written: Some(written) }).await.is_ok() && result.await.is_ok() };
        timeout(WRITE_TIMEOUT, writing).await.unwrap_or(false)
    }

    fn offer(&self, text: Vec<u8>) {
        if self.lines.try_send(Line { text, written: None }).is_err() {
            counter!("curule.audit.dropped").increment(1);
        }
    }
}

impl Recording {
    /// Runs the request, and collects the objects that it [reports](report).
    pub async fn during<T>(&self, operation: impl Future<Output = T>) -> T {
        self.objects.during(operation).await
    }

    pub fn end(mut self, status: &str) {
        status.clone_into(&mut self.status);
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        let mut objects = self.objects.take();
        if !matches!(&*self.status, "200" | "ok") {
            objects.iter_mut().for_each(Object::hide_possible_secret);
        }
        self.audit.offer(self.event.line(Some((&self.status, objects)), wall_clock()));
    }
}

impl crate::rpc::RpcClient {
    /// Records the requests to the agent that uses this client.
    #[must_use]
    pub fn audited(self, audit: Option<Audit>) -> Self {
        Self { audit, ..self }
    }

    pub(crate) fn audit(&self, protocol: Protocol) -> Option<&Audit> {
        self.audit.as_ref().filter(|audit| protocol == Protocol::Http || audit.settings.has_rpc)
    }
}
