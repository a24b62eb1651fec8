//! Passes a request body from the connection to its handler while it arrives.
//!
//! Invariants: a body that breaks off is an error for the handler, never a shorter body; at most two pieces wait for
//! the handler.
//! Not here: timeouts, and discarding a body that the handler has dropped (`upload.rs`).

use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::maybe_done;
use http_body::{Body, Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::{Notify, mpsc};

use super::decoder::{Decoder, Rest};
use super::error::BodyError;
use super::response::{self, After, Encoded, Framing};
use super::{Connection, Exchange, Service, Step, write};
use crate::http::Incoming;
use crate::http::encode::Contents;
use crate::http::upload::{RequestBody, contents};

/// How much of a body is read at a time, at most.
const PIECE_BYTES: usize = 64 << 10;
const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

/// The connection's end of a body.
pub(super) struct Feed {
    rest: Rest,
    is_held_back: bool,
    pieces: mpsc::Sender<Bytes>,
    signals: Arc<Signals>,
}

/// The handler's end.
struct Received {
    /// What is left, if the head says so.
    length: Option<u64>,
    pieces: mpsc::Receiver<Bytes>,
    signals: Arc<Signals>,
}

#[derive(Default)]
struct Signals {
    /// The handler has asked for the body.
    wanted: Notify,
    /// Set before the channel closes, unless the connection is dropped.
    outcome: OnceLock<Result<(), BodyError>>,
}

impl<'a, S: Service> Connection<'a, S> {
    /// Reads the body of a request. If the response is ready before its end, writes that meanwhile.
    pub(super) async fn read_body(&mut self, mut exchange: Exchange<'a>, feed: &mut Feed) -> Step<'a> {
        let broken = Framing { after: After::Linger, ..exchange.framing };
        if feed.is_held_back {
            tokio::select! {
                biased;
                // The client may send the body all the same, or not, so the next request cannot be found.
                response = &mut exchange.response => return self.encode(response, broken).into(),
                () = feed.signals.wanted.notified() => {}
            }
            if write(&mut self.stream, CONTINUE, &[]).await.is_err() {
                return Step::Abort;
            }
        }
        let (reader, mut writer) = tokio::io::split(&mut self.stream);
        let mut reading = pin!(feed.run(&mut self.decoder, reader));
        let response = tokio::select! {
            biased;
            is_whole = &mut reading => {
                return Step::Answer(if is_whole { exchange } else { Exchange { framing: broken, ..exchange } });
            }
            response = &mut exchange.response => response,
        };
        // If the handler has given up on a slow body, reading ends now, and the response announces the close.
        let mut reading = pin!(maybe_done(reading));
        reading.as_mut().now_or_never();
        let has_failed = reading.as_mut().output_mut() == Some(&mut false);
        let mut encoded = response::encode(response, if has_failed { broken } else { exchange.framing });
        // A client may read nothing until it has sent everything, or the other way round. A stream has no end to wait for.
        let whole = match &mut encoded.rest {
            Contents::Whole(rest) => (std::mem::take(&mut encoded.first), std::mem::take(rest)),
            Contents::Stream(_) => Default::default(),
        };
        let ((), written) = tokio::join!(reading.as_mut(), write(&mut writer, &whole.0, &whole.1));
        match (written, reading.take_output()) {
            (Err(_), _) => Step::Abort,
            (Ok(()), Some(true)) => encoded.into(),
            (Ok(()), _) => Encoded { after: After::Linger, ..encoded }.into(),
        }
    }
}

impl Feed {
    pub(super) fn new(rest: Rest, is_held_back: bool, timeout: Duration) -> (Feed, Incoming) {
        let ((sender, receiver), signals) = (mpsc::channel(1), Arc::<Signals>::default());
        let received = Received { length: rest.length(), pieces: receiver, signals: Arc::clone(&signals) };
        (Feed { rest, is_held_back, pieces: sender, signals }, contents(received, is_held_back, timeout))
    }

    /// Returns whether the whole body was read.
    async fn run(&mut self, decoder: &mut Decoder, reader: impl AsyncRead + Unpin) -> bool {
        let outcome = self.pass_on(decoder, reader).await;
        self.signals.outcome.get_or_init(|| outcome).is_ok()
    }

    async fn pass_on(&mut self, decoder: &mut Decoder, mut reader: impl AsyncRead + Unpin) -> Result<(), BodyError> {
        loop {
            let piece = decoder.body(&mut self.rest)?;
            if !piece.is_empty() {
                self.pieces.send(piece.into()).await.map_err(|_| BodyError::Incomplete)?;
            }
            let left = self.rest.length().and_then(|length| usize::try_from(length).ok());
            if left == Some(0) {
                return Ok(());
            }
            decoder.input().reserve(left.map_or(PIECE_BYTES, |left| left.min(PIECE_BYTES)));
            tokio::select! {
                biased;
                () = self.pieces.closed() => return Err(BodyError::Incomplete),
                read = reader.read_buf(decoder.input()) => read.ok().filter(|count| *count > 0).ok_or(BodyError::Incomplete)?,
            };
        }
    }
}

impl RequestBody for Received {}

impl Body for Received {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        self.signals.wanted.notify_one();
        let Some(piece) = ready!(self.pieces.poll_recv(cx)) else {
            let outcome = self.signals.outcome.get().copied().unwrap_or(Err(BodyError::Incomplete));
            return Poll::Ready(outcome.err().map(Err));
        };
        self.length = self.length.map(|length| length - piece.len() as u64);
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.length == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        self.length.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
