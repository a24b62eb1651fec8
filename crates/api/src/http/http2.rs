//! HTTP/2, for clients that choose it in the TLS handshake.
//!
//! Invariants: each stream has the limits and timeouts of an HTTP/1 request; a stream that the client resets stops its
//! handler; a connection without streams is closed after the idle timeout.
//!
//! This uses `h2` directly, because `hyper` has no timeout for idle connections or for a stream that is not being read.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::server::TlsStream;

use super::encode::Contents;
use super::head::{Head, may_wait};
use super::http2_fallback::Fallback;
use super::pace::{Pace, Paced, STALL_TIMEOUT};
use super::serve::stopped;
use super::socket::Socket;
use super::upload::RequestBody;
use super::upload::contents;
use super::{Wire, answer};
use crate::Api;

/// Concurrent requests on one connection, as in Go's server. Clients open another connection for more.
const STREAMS_MAX: u32 = 250;
/// Request bytes that a connection buffers, as in Go's server.
const WINDOW_BYTES: u32 = 1 << 20;
/// Response bytes that are queued for one stream.
const SEND_BUFFER_BYTES: usize = 64 << 10;
/// How long a client may take to acknowledge that the connection closes.
const CLOSE_WAIT: Duration = Duration::from_secs(1);
/// Forbidden in HTTP/2 (RFC 9113, 8.2.2). `http_config.response_headers` may contain them.
const CONNECTION_HEADERS: [&str; 6] =
    ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

/// Serves one connection until it ends.
pub(super) async fn connection(
    api: Arc<Api>,
    stream: TlsStream<Socket>,
    remote: Option<SocketAddr>,
    mut stop: watch::Receiver<bool>,
) -> Result<(), h2::Error> {
    let handshake = h2::server::Builder::new()
        .max_concurrent_streams(STREAMS_MAX)
        .initial_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_send_buffer_size(SEND_BUFFER_BYTES)
        .max_header_list_size(u32::try_from(api.settings.max_header_bytes).unwrap_or(u32::MAX))
        .handshake(Fallback::new(Paced::new(stream, STALL_TIMEOUT, Duration::MAX)));
    let mut connection =
        timeout(api.settings.read_header_timeout, handshake).await.map_err(|_| Reason::SETTINGS_TIMEOUT)??;
    // Dropping this stops all handlers.
    let mut streams = JoinSet::new();
    let mut is_closing = false;
    loop {
        let wait = if is_closing { CLOSE_WAIT } else { api.settings.idle_timeout };
        let is_done = tokio::select! {
            accepted = connection.accept() => {
                let Some((request, respond)) = accepted.transpose()? else { return Ok(()) };
                streams.spawn(serve_stream(Arc::clone(&api), request, respond, remote, stop.clone()));
                false
            }
            // A stream that failed was reset; the others go on.
            Some(_) = streams.join_next() => false,
            () = sleep(wait), if streams.is_empty() => true,
            () = stopped(&mut stop), if !is_closing => true,
        };
        if is_done {
            if is_closing {
                return Ok(());
            }
            is_closing = true;
            connection.graceful_shutdown();
        }
    }
}

/// Answers one request. If this returns before the response is complete, the library resets the stream.
async fn serve_stream(
    api: Arc<Api>,
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    remote: Option<SocketAddr>,
    mut stop: watch::Receiver<bool>,
) -> Result<(), h2::Error> {
    let (mut head, body) = request.into_parts();
    if head.headers.remove(header::EXPECT).is_some() {
        let mut interim = Response::new(());
        *interim.status_mut() = StatusCode::CONTINUE;
        respond.send_informational(interim)?;
    }
    let (waits, is_head) = (may_wait(&head.method, head.uri.query()), head.method == Method::HEAD);
    let body = contents(Received(body), false, api.settings.read_timeout);
    let wire = tokio::select! {
        biased;
        _ = poll_fn(|cx| respond.poll_reset(cx)) => return Ok(()),
        wire = Head::with(&head, |head| answer(&api, head, body, remote)) => wire,
        () = stopped(&mut stop), if waits => return Ok(()),
    };
    let (head, body) = split(wire);
    let is_complete = is_head || body.is_end_stream();
    let mut stream = respond.send_response(head, is_complete)?;
    if is_complete { Ok(()) } else { send_body(&mut stream, body, api.settings.write_timeout).await }
}

/// The head of a response, with its length and date, and its body.
fn split(wire: Wire) -> (Response<()>, Contents) {
    let (mut head, body) = wire.into_parts();
    for name in CONNECTION_HEADERS {
        head.headers.remove(name);
    }
    if let Some(length) = body.size_hint().exact() {
        head.headers.insert(header::CONTENT_LENGTH, length.into());
    }
    if let Ok(date) = HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now())) {
        head.headers.entry(header::DATE).or_insert(date);
    }
    (Response::from_parts(head, ()), body)
}

async fn send_body(stream: &mut SendStream<Bytes>, mut body: Contents, timeout: Duration) -> Result<(), h2::Error> {
    let mut pace = Pace::new(STALL_TIMEOUT, timeout);
    loop {
        let frame = tokio::select! {
            biased;
            frame = body.frame() => frame,
            // A stream of log lines may be silent for a long time.
            _ = poll_fn(|cx| stream.poll_reset(cx)) => return Ok(()),
        };
        let Some(frame) = frame else { return stream.send_data(Bytes::new(), true) };
        let mut rest = frame.map_err(|_| Reason::INTERNAL_ERROR)?.into_data().unwrap_or_default();
        while !rest.is_empty() {
            stream.reserve_capacity(rest.len().min(SEND_BUFFER_BYTES));
            let room = poll_fn(|cx| poll_room(stream, &mut pace, cx)).await?;
            let part = rest.split_to(room.min(rest.len()));
            if rest.is_empty() && body.is_end_stream() {
                return stream.send_data(part, true);
            }
            pace.moved(part.len());
            stream.send_data(part, false)?;
        }
        pace.finish();
    }
}

/// Waits until flow control allows sending, or until the client has used up its time.
fn poll_room(stream: &mut SendStream<Bytes>, pace: &mut Pace, cx: &mut Context<'_>) -> Poll<Result<usize, h2::Error>> {
    while stream.capacity() == 0 {
        match stream.poll_capacity(cx) {
            Poll::Ready(granted) => granted.ok_or(Reason::CANCEL)??,
            Poll::Pending => return pace.poll_over(cx).map(|()| Err(Reason::CANCEL.into())),
        };
    }
    Poll::Ready(Ok(stream.capacity()))
}

/// A request body. Reading it lets the client send more.
struct Received(RecvStream);

impl RequestBody for Received {}

impl Body for Received {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let Some(data) = ready!(self.0.poll_data(cx)?) else { return Poll::Ready(None) };
        self.0.flow_control().release_capacity(data.len())?;
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }
}
