//! Writes a subscription as server-sent events.
//!
//! Invariants: user data appears only in JSON strings, where line breaks are escaped. A stream has at most one chunk
//! in the HTTP server, and reads its next batch only when the last one is encoded.

use std::io::{self, Write as _};
use std::pin::pin;
use std::sync::Arc;

use acl::Secret;
use agent::Agent;
use agent::features::streams::{HEARTBEAT, Subscription};
use bytes::Bytes;
use cluster::Error;
use futures_util::future::OptionFuture;
use http::StatusCode;
use serde::Serialize;
use state::Index;
use state::catalog::{CheckServiceNode, WanAddress};
use state::health::HealthCheck;
use state::kv::{Entry, Key, Octets};
use state::watch::{Batch, Change, Event, EventId, Numbering, Reset};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, timeout_at};

use crate::http::{Body, Failure};

/// Events are joined into chunks of about this size.
const CHUNK_BYTES: usize = 32 << 10;

pub(super) struct EventWriter {
    numbering: Numbering,
    translates_addresses: bool,
    chunks: mpsc::Sender<io::Result<Bytes>>,
    /// Available once the HTTP server has written the previous chunk. The server then flushes, which restarts the write
    /// timeout. With a backlog in its buffer, it would count a slow client's whole stream as one write.
    written: Arc<Semaphore>,
    last_id: Option<EventId>,
    next_heartbeat: Instant,
}

struct Chunk {
    text: Vec<u8>,
    _unwritten: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

impl EventWriter {
    pub(super) fn new(numbering: Numbering, translates_addresses: bool) -> (EventWriter, Body) {
        // Room for one chunk and the final error.
        let (chunks, body) = mpsc::channel(2);
        let (written, next_heartbeat) = (Arc::new(Semaphore::new(1)), Instant::now() + HEARTBEAT);
        (
            EventWriter { numbering, translates_addresses, chunks, written, last_id: None, next_heartbeat },
            Body::Stream(body),
        )
    }

    /// Runs until the client disconnects, the subscription fails or the agent stops. A stream that uses the agent's
    /// `default_token` also ends when that is replaced.
    pub(super) async fn run(
        mut self,
        agent: Agent,
        default_token: Option<Secret>,
        mut subscription: Subscription,
        first: Batch,
    ) {
        let chunks = self.chunks.clone();
        let replaced = OptionFuture::from(default_token.as_ref().map(|token| agent.default_token_replaced(token)));
        let failure = tokio::select! {
            biased;
            () = chunks.closed() => return,
            () = agent.streams_ended() => Failure::from(Error::Stopping),
            Some(()) = replaced => Failure::new(StatusCode::SERVICE_UNAVAILABLE, "the agent's default token has changed"),
            error = self.follow(&mut subscription, first) => error.into(),
        };
        let _ = chunks.try_send(Ok(error_event(&failure)));
    }

    async fn follow(&mut self, subscription: &mut Subscription, mut batch: Batch) -> Error {
        loop {
            self.write_batch(batch).await;
            let mut next = pin!(subscription.next());
            batch = loop {
                match timeout_at(self.next_heartbeat, &mut next).await {
                    Ok(Ok(batch)) => break batch,
                    Ok(Err(error)) => return error,
                    Err(_) => self.write_heartbeat().await,
                }
            };
        }
    }

    async fn write_batch(&mut self, batch: Batch) {
        if batch.reset.is_some() {
            metrics::counter!("curule.watch.resets").increment(1);
        }
        let mut text = Vec::new();
        for (id, mut event) in self.numbering.events(batch) {
            if let (true, Event::Change(Change::Instance(row))) = (self.translates_addresses, &mut event) {
                WanAddress::Shown.of_instances(std::slice::from_mut(Arc::make_mut(row)));
            }
            encode(id, &event, &mut text);
            self.last_id = Some(id);
            if text.len() >= CHUNK_BYTES {
                self.send(std::mem::take(&mut text)).await;
            }
        }
        if !text.is_empty() {
            self.send(text).await;
        }
    }

    /// An ID without data is not an event. It keeps the position of a quiet stream within the history.
    async fn write_heartbeat(&mut self) {
        let text = match self.numbering.position() {
            Some(id) if self.last_id.replace(id) != Some(id) => format!(": heartbeat\nid: {id}\n\n"),
            _ => ": heartbeat\n\n".to_owned(),
        };
        self.send(text.into_bytes()).await;
    }

    async fn send(&mut self, text: Vec<u8>) {
        let permit = Arc::clone(&self.written).acquire_owned().await.expect("the semaphore is never closed");
        // `run` notices if the client is gone.
        let _ = self.chunks.send(Ok(Bytes::from_owner(Chunk { text, _unwritten: permit }))).await;
        self.next_heartbeat = Instant::now() + HEARTBEAT;
    }
}

pub(super) fn error_event(failure: &Failure) -> Bytes {
    let data = serde_json::json!({"Status": failure.status.as_u16(), "Error": failure.text});
    format!("event: error\ndata: {data}\n\n").into()
}

/// The `data` of an event.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Payload<'a> {
    index: Index,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<Reset>,
    #[serde(skip_serializing_if = "Option::is_none")]
    op: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a Key>,
    /// Only for keys that are not UTF-8, which JSON cannot tell apart.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<Octets>,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<&'a str>,
    #[serde(rename = "ID", skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    record: Option<Record<'a>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Record<'a> {
    Key(&'a Entry),
    Instance(&'a CheckServiceNode),
    Check(&'a HealthCheck),
}

fn encode(id: EventId, event: &Event, text: &mut Vec<u8>) {
    let (name, payload) = match event {
        Event::Reset(reason) => ("reset", Payload { reason: Some(*reason), ..Payload::default() }),
        Event::Synced => ("synced", Payload::default()),
        Event::Change(change) => describe(change),
    };
    write!(text, "id: {id}\nevent: {name}\ndata: ").expect("writing to memory does not fail");
    text.extend(wire::json::to_vec(&Payload { index: id.index(), ..payload }).expect("events are serializable"));
    text.extend_from_slice(b"\n\n");
}

fn describe(change: &Change) -> (&'static str, Payload<'_>) {
    let (name, record) = match change {
        Change::Key(entry) => ("key", Some(Record::Key(entry))),
        Change::KeyDeleted(_) => ("key", None),
        Change::Instance(row) => ("service", Some(Record::Instance(row))),
        Change::InstanceDeleted(_) => ("service", None),
        Change::Check(check) => ("check", Some(Record::Check(check))),
        Change::CheckDeleted(_) => ("check", None),
    };
    let key = change.key();
    let names = key.is_none().then(|| change.names());
    let payload = Payload {
        op: Some(if change.is_deletion() { "delete" } else { "put" }),
        key,
        key_base64: key.filter(|key| str::from_utf8(key).is_err()).map(|key| Octets::copied(key)),
        node: names.map(|names| names.node),
        id: names.map(|names| names.id),
        service: names.map(|names| names.service),
        record,
        ..Payload::default()
    };
    (name, payload)
}
