//! One HTTP/1 connection.
//!
//! The HTTP library keeps two buffers of 8 KiB for each connection. So simple requests (`head.rs`) and responses
//! (`raw_response.rs`) are handled here, and a connection that waits has no buffer. For anything else the library takes
//! over (`http1_library.rs`), until the next blocking query.
//!
//! Invariants: responses are sent in the order of the requests; a blocking query ends when its client disconnects.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep_until};

use super::head::{HEAD_BYTES_MAX, HEADERS_MAX, Head, SimpleRequest, may_wait, parse_simple};
use super::pace::{Paced, STALL_TIMEOUT};
use super::raw_response::{self, Framing};
use super::request::whole_body;
use super::serve::stopped;
use super::socket::Socket;
use super::{Wire, answer, shortcut};
use crate::Api;

/// The byte stream of a connection.
pub trait Transport: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Transport for S {}

/// An HTTP/1 connection of a client.
pub struct Connection<'a> {
    pub(super) api: &'a Api,
    pub(super) stream: Paced<Box<dyn Transport>>,
    pub(super) remote: Option<SocketAddr>,
    /// The socket of a connection without TLS.
    pub(super) socket: Option<Socket>,
    pub(super) stop: &'a watch::Receiver<bool>,
    /// Bytes that have arrived and are not parsed yet.
    pub(super) unread: Vec<u8>,
    /// Reused between requests, because postponing a timer is cheaper than replacing it.
    idle_timer: Option<Pin<Box<Sleep>>>,
}

/// A request that has been read.
pub(super) struct Exchange<'a> {
    response: BoxFuture<'a, Wire>,
    framing: Framing,
    may_wait: bool,
}

enum Step<'a> {
    /// Waits for a request, at most for this long.
    Read(Duration),
    Answer(Exchange<'a>),
    /// Writes a response in two parts. The flag says whether the connection stays open.
    Write(Vec<u8>, Bytes, bool),
    /// Hands the connection to the library, perhaps with a response that it has to write first.
    Library(Option<Box<Wire>>),
    Close,
}

/// Ready when the agent stops.
type Stopping<'a> = Pin<&'a mut (dyn Future<Output = ()> + Send)>;

impl<'a> Connection<'a> {
    #[must_use]
    pub fn new(
        api: &'a Api,
        stream: Box<dyn Transport>,
        remote: Option<SocketAddr>,
        stop: &'a watch::Receiver<bool>,
    ) -> Self {
        let stream = Paced::new(stream, STALL_TIMEOUT, api.settings.write_timeout);
        Connection { api, stream, remote, socket: None, stop, unread: Vec::new(), idle_timer: None }
    }

    /// Serves requests until the client disconnects or `stop` becomes true.
    pub async fn serve(&mut self) {
        let mut stop = self.stop.clone();
        let mut stopping = pin!(async move { stopped(&mut stop).await });
        let mut step = Step::Read(self.api.settings.read_header_timeout);
        loop {
            step = match &mut step {
                Step::Read(timeout) => {
                    self.set_idle_timer(*timeout);
                    poll_fn(|cx| self.poll_request(cx, stopping.as_mut())).await
                }
                Step::Answer(exchange) => poll_fn(|cx| self.poll_response(cx, exchange, stopping.as_mut())).await,
                Step::Write(first, rest, stays_open) => match self.write(first, rest).await {
                    Ok(()) if *stays_open => Step::Read(self.api.settings.idle_timeout),
                    Ok(()) => Step::Close,
                    Err(_) => return,
                },
                // Boxed, so that other connections do not keep room for it.
                Step::Library(response) => match Box::pin(self.serve_with_library(response.take())).await {
                    Some(exchange) => Step::Answer(exchange),
                    None => return,
                },
                Step::Close => return drop(self.stream.shutdown().await),
            }
        }
    }

    pub(super) fn begin(&self, head: &Head<'_>, body: &[u8]) -> Exchange<'a> {
        let response = answer(self.api, head, whole_body(Bytes::copy_from_slice(body)), self.remote);
        Exchange { response, framing: Framing::of(head), may_wait: may_wait(&head.method, head.query) }
    }

    fn set_idle_timer(&mut self, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        match &mut self.idle_timer {
            Some(timer) => timer.as_mut().reset(deadline),
            None => self.idle_timer = Some(Box::pin(sleep_until(deadline))),
        }
    }

    fn poll_request(&mut self, cx: &mut Context<'_>, stopping: Stopping<'_>) -> Poll<Step<'a>> {
        match self.poll_data(cx) {
            Poll::Ready(true) => Poll::Ready(self.parse()),
            Poll::Ready(false) => Poll::Ready(Step::Close),
            Poll::Pending => {
                let is_late = self.idle_timer.as_mut().is_some_and(|timer| timer.as_mut().poll(cx).is_ready());
                if is_late || stopping.poll(cx).is_ready() { Poll::Ready(Step::Close) } else { Poll::Pending }
            }
        }
    }

    /// Ready with `true` if there are unread bytes, and with `false` if the client has disconnected.
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        if self.unread.is_empty() {
            let mut room = [MaybeUninit::uninit(); HEAD_BYTES_MAX];
            let mut buffer = ReadBuf::uninit(&mut room);
            if ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer)).is_ok() {
                self.unread = buffer.filled().to_vec();
            }
        }
        Poll::Ready(!self.unread.is_empty())
    }

    fn parse(&mut self) -> Step<'a> {
        let mut room = [MaybeUninit::uninit(); HEADERS_MAX];
        let Some(SimpleRequest { head, body, rest }) = parse_simple(&self.unread, &mut room) else {
            return Step::Library(None);
        };
        let step = match self.is_running().then(|| shortcut::read_key(self.api, &head)).flatten() {
            Some(response) => Step::Write(response, Bytes::new(), true),
            None => Step::Answer(self.begin(&head, body)),
        };
        self.unread = rest.to_vec();
        step
    }

    /// The only change of `stop` is to `true`. Checking for a change takes no lock.
    fn is_running(&self) -> bool {
        matches!(self.stop.has_changed(), Ok(false))
    }

    fn poll_response(
        &mut self,
        cx: &mut Context<'_>,
        exchange: &mut Exchange<'_>,
        stopping: Stopping<'_>,
    ) -> Poll<Step<'a>> {
        if let Poll::Ready(response) = exchange.response.as_mut().poll(cx) {
            return Poll::Ready(self.encode(response, exchange.framing));
        }
        if exchange.may_wait {
            self.idle_timer = None;
            if self.poll_data(cx) == Poll::Ready(false) || stopping.poll(cx).is_ready() {
                return Poll::Ready(Step::Close);
            }
        }
        Poll::Pending
    }

    fn encode(&mut self, response: Wire, mut framing: Framing) -> Step<'a> {
        framing.stays_open &= self.is_running();
        if let Some((first, rest)) = raw_response::written(&response, framing) {
            return Step::Write(first, rest, framing.stays_open);
        }
        self.unread = [framing.request_head().as_bytes(), &self.unread].concat();
        Step::Library(Some(Box::new(response)))
    }

    async fn write(&mut self, first: &[u8], rest: &[u8]) -> io::Result<()> {
        if rest.is_empty() {
            self.stream.write_all(first).await?;
        } else {
            self.stream.write_all_buf(&mut first.chain(rest)).await?;
        }
        self.stream.flush().await
    }
}
