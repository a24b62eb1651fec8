//! One HTTP/1 connection: reads a request, waits for its response, and writes that.
//!
//! `hyper` keeps two buffers of 8 KiB for each connection, and refuses targets that Consul accepts. Here, a connection
//! that waits has no buffer. `decoder.rs` finds the requests, and a fuzz target compares them with those of `hyper`.
//!
//! Invariants: responses are sent in the order of the requests; a head is read only after the whole body before it; a
//! blocking query or a stream ends when its client disconnects.

mod body;
mod chunked;
mod decoder;
mod error;
mod half_closed;
pub(super) mod response;
mod service;
mod streamed;
mod target;

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::future::BoxFuture;
use http::{Method, Version};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep_until};

use self::body::Feed;
use self::decoder::{Content, Decoder};
use self::response::{After, Encoded, Framing};
pub use self::service::{Limits, Service};
use super::encode::Contents;
use super::head::may_wait;
use super::pace::{Paced, STALL_TIMEOUT};
use super::request::whole_body;
use super::serve::stopped;
use super::socket::Socket;
use super::{Wire, farewell};

/// How much is read at a time, outside of bodies.
const READ_BYTES: usize = 8 << 10;

/// The byte stream of a connection.
pub trait Transport: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Transport for S {}

/// An HTTP/1 connection of a client.
pub struct Connection<'a, S> {
    service: &'a S,
    stream: Paced<Box<dyn Transport>>,
    remote: Option<SocketAddr>,
    /// The socket below `stream`.
    pub(super) socket: Option<Socket>,
    stop: &'a watch::Receiver<bool>,
    decoder: Decoder,
    /// Reused between requests, because postponing a timer is cheaper than replacing it.
    idle_timer: Option<Pin<Box<Sleep>>>,
}

/// A request whose response is not ready yet.
struct Exchange<'a> {
    response: BoxFuture<'a, Wire>,
    framing: Framing,
    may_wait: bool,
}

enum Step<'a> {
    /// Waits for a request, at most for this long.
    Read(Duration),
    /// Passes a body to the handler while it arrives.
    ReadBody(Exchange<'a>, Box<Feed>),
    Answer(Exchange<'a>),
    /// The client of a blocking query has closed at least its own side.
    AnswerHalfClosed(Exchange<'a>),
    /// Writes a response in two parts.
    Write(Vec<u8>, Bytes, After),
    WriteStream(Box<Encoded>),
    /// Closes a connection whose client may still be sending.
    Linger,
    Close,
    /// Drops the connection after a failure. Over TLS, the client can tell this from the end of a response.
    Abort,
}

/// Ready when the agent stops.
type Stopping<'a> = Pin<&'a mut (dyn Future<Output = ()> + Send)>;

impl<'a, S: Service> Connection<'a, S> {
    #[must_use]
    pub fn new(
        service: &'a S,
        stream: Box<dyn Transport>,
        remote: Option<SocketAddr>,
        stop: &'a watch::Receiver<bool>,
    ) -> Self {
        let stream = Paced::new(stream, STALL_TIMEOUT, service.limits().write_timeout);
        Connection { service, stream, remote, socket: None, stop, decoder: Decoder::default(), idle_timer: None }
    }

    /// Serves requests until the client disconnects or `stop` becomes true.
    pub async fn serve(&mut self) {
        let mut stop = self.stop.clone();
        let mut stopping = pin!(async move { stopped(&mut stop).await });
        let mut step = Step::Read(self.service.limits().read_header_timeout);
        loop {
            // The rarer steps are boxed, so that a parked query does not keep room for them.
            step = match &mut step {
                Step::Read(timeout) => {
                    self.set_idle_timer(*timeout);
                    poll_fn(|cx| self.poll_request(cx, stopping.as_mut())).await
                }
                Step::ReadBody(exchange, feed) => Box::pin(self.read_body(exchange.take(), feed)).await,
                Step::Answer(exchange) => poll_fn(|cx| self.poll_response(cx, exchange, stopping.as_mut())).await,
                Step::AnswerHalfClosed(exchange) => {
                    Box::pin(self.answer_half_closed(exchange.take(), stopping.as_mut())).await
                }
                Step::Write(first, rest, after) => match write(&mut self.stream, first, rest).await {
                    Ok(()) => self.step_after(*after),
                    Err(_) => Step::Abort,
                },
                Step::WriteStream(encoded) => Box::pin(self.write_stream(encoded)).await,
                Step::Linger => return Box::pin(farewell::send(&mut self.stream, &[])).await,
                Step::Close => return drop(self.stream.shutdown().await),
                Step::Abort => return,
            }
        }
    }

    fn step_after(&self, after: After) -> Step<'a> {
        match after {
            After::Read => Step::Read(self.service.limits().idle_timeout),
            After::Close => Step::Close,
            After::Linger => Step::Linger,
        }
    }

    fn set_idle_timer(&mut self, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        match &mut self.idle_timer {
            Some(timer) => timer.as_mut().reset(deadline),
            None => self.idle_timer = Some(Box::pin(sleep_until(deadline))),
        }
    }

    /// The decoder refuses a head that is too large, which ends the loop.
    fn poll_request(&mut self, cx: &mut Context<'_>, stopping: Stopping<'_>) -> Poll<Step<'a>> {
        loop {
            let was_in_head = self.decoder.is_in_head();
            if let Some(step) = self.begin() {
                return Poll::Ready(step);
            }
            if self.decoder.is_in_head() && !was_in_head {
                self.set_idle_timer(self.service.limits().read_header_timeout);
            }
            match self.poll_input(cx) {
                Poll::Ready(true) => {}
                Poll::Ready(false) => return Poll::Ready(Step::Close),
                Poll::Pending => break,
            }
        }
        let is_late = self.idle_timer.as_mut().is_some_and(|timer| timer.as_mut().poll(cx).is_ready());
        if is_late || stopping.poll(cx).is_ready() { Poll::Ready(Step::Close) } else { Poll::Pending }
    }

    /// Reads once. Ready with `false` if the client will send nothing more.
    fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        let mut room = [MaybeUninit::uninit(); READ_BYTES];
        let mut buffer = ReadBuf::uninit(&mut room);
        if ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer)).is_err() {
            return Poll::Ready(false);
        }
        self.decoder.input().extend_from_slice(buffer.filled());
        Poll::Ready(!buffer.filled().is_empty())
    }

    /// Ready if the client has closed its side without sending another request.
    fn poll_end_of_input(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while !self.decoder.has_input() {
            if !ready!(self.poll_input(cx)) {
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }

    /// Starts on the next request, if its head has arrived.
    fn begin(&mut self) -> Option<Step<'a>> {
        let (service, remote, stop) = (self.service, self.remote, self.stop);
        let begun = self.decoder.head(service.limits().max_header_bytes, |head, content, is_persistent| {
            let is_old = head.version == Version::HTTP_10;
            let after = if is_persistent { After::Read } else { After::Close };
            let exchange = |body| Exchange {
                response: service.answer(head, body, remote),
                framing: Framing { is_old, is_head: head.method == Method::HEAD, after },
                may_wait: may_wait(&head.method, head.query),
            };
            match content {
                Content::Whole(body) => {
                    match (is_persistent && !is_old && is_running(stop)).then(|| service.shortcut(head)).flatten() {
                        Some(response) => Step::Write(response, Bytes::new(), After::Read),
                        None => Step::Answer(exchange(whole_body(Bytes::copy_from_slice(body)))),
                    }
                }
                Content::Coming { rest, is_held_back } => {
                    let (feed, body) = Feed::new(rest, is_held_back, service.limits().read_timeout);
                    Step::ReadBody(exchange(body), Box::new(feed))
                }
            }
        });
        begun.unwrap_or_else(|error| {
            tracing::debug!(?error, "a request was refused");
            Some(self.encode(error.response(), Framing::REFUSAL).into())
        })
    }

    fn poll_response(
        &mut self,
        cx: &mut Context<'_>,
        exchange: &mut Exchange<'a>,
        stopping: Stopping<'_>,
    ) -> Poll<Step<'a>> {
        if let Poll::Ready(response) = exchange.response.as_mut().poll(cx) {
            return Poll::Ready(self.encode(response, exchange.framing).into());
        }
        if exchange.may_wait {
            self.idle_timer = None;
            if stopping.poll(cx).is_ready() {
                return Poll::Ready(Step::Close);
            }
            return self.poll_end_of_input(cx).map(|()| Step::AnswerHalfClosed(exchange.take()));
        }
        Poll::Pending
    }

    fn encode(&self, response: Wire, mut framing: Framing) -> Encoded {
        if !is_running(self.stop) {
            framing.after = framing.after.max(After::Close);
        }
        response::encode(response, framing)
    }
}

impl Exchange<'_> {
    /// Moves the exchange out of a step that is about to be replaced.
    fn take(&mut self) -> Self {
        Exchange { response: std::mem::replace(&mut self.response, Box::pin(std::future::pending())), ..*self }
    }
}

impl From<Encoded> for Step<'_> {
    fn from(encoded: Encoded) -> Self {
        match encoded.rest {
            Contents::Whole(rest) => Step::Write(encoded.first, rest, encoded.after),
            Contents::Stream(_) => Step::WriteStream(Box::new(encoded)),
        }
    }
}

/// The only change of `stop` is to `true`. Checking for a change takes no lock.
fn is_running(stop: &watch::Receiver<bool>) -> bool {
    matches!(stop.has_changed(), Ok(false))
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), first: &[u8], rest: &[u8]) -> io::Result<()> {
    if rest.is_empty() {
        stream.write_all(first).await?;
    } else {
        stream.write_all_buf(&mut first.chain(rest)).await?;
    }
    stream.flush().await
}
