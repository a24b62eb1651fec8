//! Sends and receives single messages over TCP.
//!
//! Invariants: every stream ends by a deadline; all streams together keep at most [`BYTES_MAX`] of what they read.
//! Not here: the number of streams.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use gossip::envelope::{Envelope, Refusal, kind};
use gossip::io::{ExchangeError, Peer};
use gossip::stream::StreamReader;
use serde::Serialize;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

use super::nonce;
use crate::dial;
use crate::gateways::{Gateways, Protocol};
use crate::rpc::BoxedStream;

/// Maximum number of bytes of incomplete messages in all streams of a member: three of the largest messages.
const BYTES_MAX: usize = 64 * 1024 * 1024;
const CHUNK: usize = 16 * 1024;
/// After a response, the rest of the stream is read and dropped, for this long and up to this many bytes. Closing a
/// socket with unread bytes would reset the connection, and the response could be lost.
const DRAIN: Duration = Duration::from_millis(500);
const DRAIN_MAX: usize = 1024 * 1024;

/// State shared by all streams of a member.
#[derive(Debug, Clone)]
pub(super) struct Shared {
    pub(super) envelope: Arc<ArcSwap<Envelope>>,
    /// The pool's label in metrics.
    pub(super) network: &'static str,
    kept: Arc<AtomicUsize>,
    /// Locked while a push/pull is sealed, so that streams with the same reply wait for it instead of repeating the work.
    last_push_pull: Arc<Mutex<Option<SealedReply>>>,
}

#[derive(Debug)]
struct SealedReply {
    message: Bytes,
    envelope: Arc<Envelope>,
    sealed: Bytes,
}

/// Why no message was received.
#[derive(Debug)]
pub(super) enum ReceiveError {
    Io(io::Error),
    /// The stream ended before the message was complete. `untouched` means that no bytes arrived.
    Ended {
        untouched: bool,
    },
    Late,
    /// All streams together hold too many bytes.
    Crowded,
    Refused(Refusal),
}

/// The bytes that a stream holds, counted in [`Shared`] until this is dropped.
struct Share<'a> {
    kept: &'a AtomicUsize,
    mine: usize,
}

impl Share<'_> {
    fn set(&mut self, now: usize) -> Result<(), ReceiveError> {
        let before = std::mem::replace(&mut self.mine, now);
        let grown = now.saturating_sub(before);
        self.kept.fetch_sub(before.saturating_sub(now), Ordering::Relaxed);
        if self.kept.fetch_add(grown, Ordering::Relaxed) + grown > BYTES_MAX {
            Err(ReceiveError::Crowded)
        } else {
            Ok(())
        }
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        self.kept.fetch_sub(self.mine, Ordering::Relaxed);
    }
}

impl Shared {
    pub(super) fn new(envelope: Arc<ArcSwap<Envelope>>, network: &'static str) -> Shared {
        Shared { envelope, network, kept: Arc::default(), last_push_pull: Arc::default() }
    }

    /// Reads the message of a stream that was opened to us. Errors are sent back if Consul does so, too.
    pub(super) async fn accept(&self, stream: &mut BoxedStream, deadline: Instant) -> Result<Bytes, ReceiveError> {
        let reader = StreamReader::incoming(self.envelope.load().as_ref().clone());
        let read = self.read(stream, reader, deadline).await;
        if let Err(ReceiveError::Refused(refusal)) = &read
            && refusal.is_answered()
        {
            let answer = error_message(&refusal.to_string());
            // The stream ends anyway if this fails.
            let _ = self.answer(stream, &answer.into(), deadline).await;
        }
        read
    }

    /// Answers on a stream that was opened to us, and ends it.
    pub(super) async fn answer(&self, stream: &mut BoxedStream, message: &Bytes, deadline: Instant) -> io::Result<()> {
        let sealed = self.seal_reply(message).await;
        self.count_sent(message, &sealed);
        timeout_at(deadline, send(stream, &sealed)).await??;
        timeout_at(deadline, stream.shutdown()).await??;
        let mut dropped = 0;
        let mut chunk = vec![0; CHUNK];
        let drain = async {
            while dropped < DRAIN_MAX
                && let Ok(len @ 1..) = stream.read(&mut chunk).await
            {
                dropped += len;
            }
        };
        // Whether it ended by itself does not matter.
        let _ = timeout(DRAIN, drain).await;
        Ok(())
    }

    /// Compressing a long member list is slow. If the machine sends the same buffer again, the result is reused.
    async fn seal_reply(&self, message: &Bytes) -> Bytes {
        let envelope = self.envelope.load_full();
        if message.first() != Some(&kind::PUSH_PULL) {
            return envelope.seal_reply(message, nonce());
        }
        let mut last = self.last_push_pull.lock().await;
        last.take_if(|last| !std::ptr::eq(&*last.message, &**message) || !Arc::ptr_eq(&last.envelope, &envelope));
        let seal = || SealedReply { sealed: envelope.seal_reply(message, nonce()), message: message.clone(), envelope };
        last.get_or_insert_with(seal).sealed.clone()
    }

    /// Opens a stream, sends a message and, if `reply` is set, reads one.
    pub(super) async fn exchange(
        &self,
        to: &Peer,
        gateways: Option<&Gateways>,
        message: &[u8],
        reply: bool,
        span: Duration,
    ) -> Result<Option<Bytes>, ExchangeError> {
        let deadline = Instant::now() + span;
        let mut stream = connect(to, gateways, span).await.map_err(ExchangeError::Unreachable)?;
        // Compat: pings and user messages over TCP are not counted.
        if message.first() == Some(&kind::PUSH_PULL) {
            metrics::counter!("consul.memberlist.tcp.connect", "network" => self.network).increment(1);
        }
        let envelope = self.envelope.load_full();
        let sealed = envelope.seal_stream(message, nonce());
        self.count_sent(message, &sealed);
        match timeout_at(deadline, send(&mut stream, &sealed)).await {
            Err(_) => return Err(ExchangeError::TimedOut),
            Ok(Err(error)) => return Err(ExchangeError::Unreachable(error.to_string())),
            Ok(Ok(())) => {}
        }
        if !reply {
            // Do not wait for the other side to close.
            let _ = timeout_at(deadline, stream.shutdown()).await;
            return Ok(None);
        }
        let reader = StreamReader::reply(envelope.as_ref().clone());
        self.read(&mut stream, reader, deadline).await.map(Some).map_err(|error| match error {
            ReceiveError::Late => ExchangeError::TimedOut,
            ReceiveError::Ended { untouched: true } => ExchangeError::Refused("EOF".to_owned()),
            ReceiveError::Ended { untouched: false } => ExchangeError::Refused("unexpected EOF".to_owned()),
            ReceiveError::Io(error) => ExchangeError::Refused(error.to_string()),
            ReceiveError::Crowded => ExchangeError::Refused("stream buffer limit exceeded".to_owned()),
            ReceiveError::Refused(Refusal::StreamKind(kind)) => ExchangeError::Refused(format!(
                // A non-gossip peer is usually discovered during a join, so use Consul's message for that case.
                "received invalid msgType ({kind}), expected pushPullMsg (6) from={}",
                to.address
            )),
            ReceiveError::Refused(refusal) => ExchangeError::Refused(refusal.to_string()),
        })
    }

    fn count_sent(&self, message: &[u8], sealed: &[u8]) {
        metrics::counter!("consul.memberlist.tcp.sent", "network" => self.network).increment(sealed.len() as u64);
        if message.first() == Some(&kind::PUSH_PULL) {
            metrics::gauge!("consul.memberlist.size.local", "network" => self.network).set(message.len() as f64);
        }
    }

    async fn read(
        &self,
        stream: &mut (impl AsyncRead + Unpin),
        mut reader: StreamReader,
        deadline: Instant,
    ) -> Result<Bytes, ReceiveError> {
        let mut share = Share { kept: &self.kept, mine: 0 };
        let mut chunk = vec![0; CHUNK];
        loop {
            let len = match timeout_at(deadline, stream.read(&mut chunk)).await {
                Err(_) => return Err(ReceiveError::Late),
                Ok(Err(error)) => return Err(ReceiveError::Io(error)),
                Ok(Ok(0)) => return Err(ReceiveError::Ended { untouched: reader.is_untouched() }),
                Ok(Ok(len)) => len,
            };
            if let Some(message) = reader.push(&chunk[..len]).map_err(ReceiveError::Refused)? {
                if message.first() == Some(&kind::PUSH_PULL) {
                    metrics::histogram!("consul.memberlist.size.remote", "network" => self.network)
                        .record(message.len() as f64);
                }
                return Ok(message);
            }
            share.set(reader.buffered())?;
        }
    }
}

async fn connect(to: &Peer, gateways: Option<&Gateways>, span: Duration) -> Result<BoxedStream, String> {
    match gateways.and_then(|gateways| Some((gateways, gateways.elsewhere(&to.name)?))) {
        Some((gateways, (node, datacenter))) => {
            let opened = timeout(span, gateways.open(node, datacenter, Protocol::Exchange)).await;
            opened.map_err(io::Error::from).flatten().map_err(|error| error.to_string())
        }
        None => Ok(Box::new(dial::tcp(&to.address.to_string(), Some(span)).await.map_err(|error| error.to_string())?)),
    }
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), sealed: &[u8]) -> io::Result<()> {
    stream.write_all(sealed).await?;
    stream.flush().await
}

#[derive(Serialize)]
struct ErrorBody<'a> {
    #[serde(rename = "Error")]
    error: &'a str,
}

/// The message that tells the other side why its stream was refused.
fn error_message(why: &str) -> Vec<u8> {
    let mut message = vec![kind::ERROR];
    wire::msgpack::write_to(&mut message, &ErrorBody { error: why }).expect("encoding a string cannot fail");
    message
}
