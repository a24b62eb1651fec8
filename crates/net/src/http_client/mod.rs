//! A small HTTP client that behaves like Go's. It supports `http://`, `https://` and Unix sockets, HTTP/2 if the server
//! chooses it, and the environment's proxies, and has Go's redirect rules and error messages.
//!
//! Invariants: one request is bounded by its client's timeout, body included; each request has a connection of its
//! own, which ends when its response is dropped.
//! Not here: cookies, transparent decompression.

mod error;
mod proxy;
mod redirect;
mod url;

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use go::quote;
use http::header::{self, HeaderName, HeaderValue};
use http::{HeaderMap, Method, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::dial::{self, DialError, Stream};
use crate::tls;

use redirect::Trail;

pub use error::{Cause, HttpError};
pub use proxy::{Proxies, Proxy};
pub use redirect::Redirects;
pub use url::{ParseUrlError, Scheme, Url};

/// Maximum number of bytes of a response's status line and headers.
const HEAD_BYTES_MAX: usize = 1 << 20;
/// The maximum number of response headers. Some servers send hundreds. `hyper` fills 64 bytes for each possible header
/// of every response, so a higher limit makes HTTP checks slower.
const HEADERS_MAX: usize = 1_000;
/// The ALPN protocols to offer, in order of preference.
const PROTOCOLS: &[&[u8]] = &[HTTP2, b"http/1.1"];
const HTTP2: &[u8] = b"h2";
/// `HTTP/1.1 200`: what follows is the reason, or the end of the line.
const STATUS_LINE_BYTES_MIN: usize = 12;
/// How many bytes from the start of a response are kept to quote them in an error.
const RECORDED_BYTES_MAX: usize = 512;

/// How to send requests; holds no connections.
#[derive(Clone, Debug)]
pub struct Client {
    pub tls: Option<tls::ClientConfig>,
    pub redirects: Redirects,
    /// For the whole exchange: connecting, redirects, and reading the body.
    pub timeout: Option<Duration>,
    pub proxies: Proxies,
}

#[derive(Clone, Debug)]
pub struct Request {
    pub method: Method,
    pub url: Url,
    pub headers: HeaderMap,
    /// Sent as `Host` instead of the address's own.
    pub host: Option<HeaderValue>,
    pub body: Bytes,
}

impl Request {
    pub fn new(method: Method, url: Url) -> Request {
        Request { method, url, headers: HeaderMap::new(), host: None, body: Bytes::new() }
    }

    /// Parses a method and an address, with Go's checks and error messages.
    pub fn parse(method: &str, url: &str) -> Result<Request, HttpError> {
        let method = match method {
            "" => Method::GET,
            given => Method::from_bytes(given.as_bytes())
                .map_err(|_| HttpError::unbuilt(format!("net/http: invalid method {}", quote(given))))?,
        };
        Ok(Request::new(method, Url::parse(url)?))
    }

    /// Adds a header; `Host` becomes the host override.
    pub fn header(&mut self, name: &str, value: &str) -> Result<(), HttpError> {
        let fail = |request: &Request, text: String| HttpError {
            at: Some((request.method.to_string(), request.url.to_string())),
            cause: Cause::Request(text),
        };
        let parsed = HeaderName::from_bytes(name.as_bytes())
            .map_err(|_| fail(self, format!("net/http: invalid header field name {}", quote(name))))?;
        let value = HeaderValue::from_bytes(value.as_bytes())
            .map_err(|_| fail(self, format!("net/http: invalid header field value for {}", quote(name))))?;
        if parsed == header::HOST {
            self.host.get_or_insert(value);
        } else {
            self.headers.append(parsed, value);
        }
        Ok(())
    }
}

/// A response whose body is still to be read.
#[derive(Debug)]
pub struct Response {
    pub status: StatusCode,
    /// The reason phrase of the server, usually `OK`.
    pub reason: String,
    /// Go prints no space after a status code that had none.
    has_reason: bool,
    pub headers: HeaderMap,
    /// Where the response came from, after redirects.
    pub url: Url,
    method: Method,
    body: Incoming,
    deadline: Option<Instant>,
    /// Drives the connection while the body is read.
    _connection: Connection,
}

impl Response {
    /// Status code and reason phrase, such as `200 OK`.
    pub fn status_line(&self) -> String {
        if self.has_reason {
            format!("{} {}", self.status.as_str(), self.reason)
        } else {
            self.status.as_str().to_owned()
        }
    }

    /// The next piece of the body, or nothing at its end.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, HttpError> {
        loop {
            let frame = match before(self.deadline, self.body.frame()).await {
                Some(Some(Ok(frame))) => frame,
                Some(Some(Err(error))) => {
                    return Err(self.failure(error::from_hyper(&error, b"HTTP")));
                }
                Some(None) => return Ok(None),
                None => return Err(self.failure(Cause::TimeoutReadingBody)),
            };
            // Skip trailers.
            if let Ok(piece) = frame.into_data() {
                return Ok(Some(piece));
            }
        }
    }

    /// The whole body, refused beyond `bytes_max`.
    pub async fn read_to_end(&mut self, bytes_max: usize) -> Result<Vec<u8>, HttpError> {
        let mut body = Vec::new();
        while let Some(piece) = self.chunk().await? {
            if body.len() + piece.len() > bytes_max {
                return Err(self.failure(Cause::BodyTooLarge(bytes_max)));
            }
            body.extend_from_slice(&piece);
        }
        Ok(body)
    }

    fn failure(&self, cause: Cause) -> HttpError {
        HttpError { at: Some((self.method.to_string(), self.url.to_string())), cause }
    }
}

impl Client {
    /// A client without TLS, redirects and proxies.
    pub fn plain(timeout: Option<Duration>) -> Client {
        Client { tls: None, redirects: Redirects::Off, timeout, proxies: Proxies::default() }
    }

    /// Sends a request and follows redirects, each on a new connection.
    pub async fn send(&self, mut request: Request) -> Result<Response, HttpError> {
        let deadline = self.timeout.map(|span| Instant::now() + span);
        let mut trail = Trail::new(self.redirects, &request);
        loop {
            let sent = self.send_once(&request, deadline, trail.leaves_host(&request)).await;
            let response = sent.map_err(|error| trail.failure(error))?;
            if let Some(response) = trail.step(&mut request, response)? {
                return Ok(response);
            }
        }
    }

    async fn send_once(
        &self,
        request: &Request,
        deadline: Option<Instant>,
        is_sent_elsewhere: bool,
    ) -> Result<Response, HttpError> {
        let exchange = async {
            let mut connection = self.connect(&request.url, is_sent_elsewhere).await?;
            let response = connection.exchange(request).await?;
            Ok((connection, response))
        };
        let cause = match before(deadline, exchange).await {
            Some(Ok((connection, response))) => return Ok(Response::new(request, response, deadline, connection)),
            Some(Err(cause)) => cause,
            None => Cause::TimeoutAwaitingHeaders,
        };
        Err(HttpError { at: Some((request.method.to_string(), request.url.to_string())), cause })
    }

    async fn connect(&self, url: &Url, is_sent_elsewhere: bool) -> Result<Connection, Cause> {
        let is_encrypted = match &url.scheme {
            Scheme::Unix(path) => {
                let stream = dial::unix(path).await.map_err(dial_failure)?;
                return Connection::open(stream, None).await;
            }
            Scheme::Other { name, .. } => {
                return Err(Cause::Request(format!("unsupported protocol scheme {}", quote(name))));
            }
            Scheme::Http | Scheme::Https if url.host().is_empty() => {
                return Err(Cause::Request("http: no Host in request URL".to_owned()));
            }
            Scheme::Http => false,
            Scheme::Https => true,
        };
        // A redirect must not send us to a service that only this machine can reach.
        let is_allowed = |address| !is_sent_elsewhere || !redirect::is_link_local(address);
        if url.host_name().parse().is_ok_and(|address| !is_allowed(address)) {
            return Err(Cause::Request("a redirect may not lead to a link-local address".to_owned()));
        }
        let (stream, proxy) = match self.proxies.choose(url)? {
            None => {
                let dialled = dial::tcp_where(&url.dial_address(), None, is_allowed).await;
                (dialled.map_err(dial_failure)?, None)
            }
            Some(proxy) if is_encrypted || !proxy.takes_requests() => {
                (proxy.reach(Some(&url.dial_address())).await?, None)
            }
            Some(proxy) => (proxy.reach(None).await?, Some(proxy)),
        };
        if !is_encrypted {
            return Connection::open(stream, proxy).await;
        }
        let tls = self.tls.as_ref().ok_or_else(|| Cause::Request("https needs TLS settings".to_owned()))?;
        let tls = tls.with_protocols(PROTOCOLS);
        let stream = tls.connect(stream, url.host_name(), None).await.map_err(Cause::Tls)?;
        Connection::open(stream, None).await
    }
}

impl Response {
    fn new(
        request: &Request,
        response: http::Response<Incoming>,
        deadline: Option<Instant>,
        connection: Connection,
    ) -> Response {
        let (head, body) = response.into_parts();
        let written = head.extensions.get::<hyper::ext::ReasonPhrase>();
        let reason = match written {
            Some(phrase) => String::from_utf8_lossy(phrase.as_bytes()).into_owned(),
            None => head.status.canonical_reason().unwrap_or_default().to_owned(),
        };
        Response {
            status: head.status,
            has_reason: !reason.is_empty() || head.extensions.get::<SpaceAfterCode>().is_some(),
            reason,
            headers: head.headers,
            url: request.url.clone(),
            method: request.method.clone(),
            body,
            deadline,
            _connection: connection,
        }
    }
}

/// The result, unless the deadline comes first.
async fn before<F: Future>(deadline: Option<Instant>, work: F) -> Option<F::Output> {
    match deadline {
        Some(deadline) => tokio::time::timeout_at(deadline, work).await.ok(),
        None => Some(work.await),
    }
}

/// One connection and the task that drives it; the task ends with it.
#[derive(Debug)]
struct Connection {
    sender: Sender,
    received: Arc<Mutex<Vec<u8>>>,
    driver: JoinHandle<()>,
}

#[derive(Debug)]
enum Sender {
    /// With the proxy that passes the requests on, if there is one.
    Http1(http1::SendRequest<Full<Bytes>>, Option<Proxy>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Connection {
    async fn open(stream: Stream, proxy: Option<Proxy>) -> Result<Connection, Cause> {
        let speaks_http2 = stream.alpn() == Some(HTTP2);
        let received = Arc::new(Mutex::new(Vec::new()));
        let recorded = TokioIo::new(Recorded { stream, received: Arc::clone(&received) });
        let failed = |error| error::from_hyper(&error, &[]);
        // The tasks may drop their errors: a caller that waits for a response gets them, too.
        let (sender, driver) = if speaks_http2 {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder.max_header_list_size(HEAD_BYTES_MAX as u32);
            let (sender, connection) = builder.handshake(recorded).await.map_err(failed)?;
            (Sender::Http2(sender), tokio::spawn(async move { drop(connection.await) }))
        } else {
            let mut builder = http1::Builder::new();
            builder.max_buf_size(HEAD_BYTES_MAX).max_headers(HEADERS_MAX).title_case_headers(true);
            let (sender, connection) = builder.handshake(recorded).await.map_err(failed)?;
            (Sender::Http1(sender, proxy), tokio::spawn(async move { drop(connection.await) }))
        };
        Ok(Connection { sender, received, driver })
    }

    async fn exchange(&mut self, request: &Request) -> Result<http::Response<Incoming>, Cause> {
        let host = host_header(request)?;
        let target = request.url.request_target();
        let uri = match &self.sender {
            Sender::Http1(_, None) => target,
            Sender::Http1(_, Some(_)) => format!("http://{}{target}", request.url.host_header()),
            Sender::Http2(_) => format!("https://{}{target}", String::from_utf8_lossy(host.as_bytes())),
        };
        let mut built = http::Request::builder()
            .method(request.method.clone())
            .uri(uri)
            .body(Full::new(request.body.clone()))
            .map_err(|error| Cause::Request(error.to_string()))?;
        let headers = built.headers_mut();
        if let Sender::Http1(_, proxy) = &self.sender {
            headers.insert(header::HOST, host);
            if let Some(authorization) = proxy.as_ref().and_then(Proxy::authorization) {
                headers.insert(header::PROXY_AUTHORIZATION, authorization);
            }
        }
        for (name, value) in &request.headers {
            headers.append(name, value.clone());
        }
        if let Some(basic) = request.url.basic_authorization()
            && !headers.contains_key(header::AUTHORIZATION)
            && let Ok(value) = HeaderValue::from_str(&basic)
        {
            headers.insert(header::AUTHORIZATION, value);
        }
        let expects_length = [Method::POST, Method::PUT, Method::PATCH].contains(&request.method);
        if request.body.is_empty() && expects_length {
            // Many servers refuse these without a length, so Go sends one for an empty body, too.
            headers.insert(header::CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        self.received.lock().unwrap_or_else(PoisonError::into_inner).clear();
        let answered = match &mut self.sender {
            Sender::Http1(sender, _) => {
                headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
                sender.send_request(built).await
            }
            Sender::Http2(sender) => sender.send_request(built).await,
        };
        let received = self.received.lock().unwrap_or_else(PoisonError::into_inner);
        let mut response = answered.map_err(|error| error::from_hyper(&error, &received))?;
        if received.get(STATUS_LINE_BYTES_MIN) == Some(&b' ') {
            response.extensions_mut().insert(SpaceAfterCode);
        }
        Ok(response)
    }
}

/// Marks a response whose status line goes on after the code, if only with a space.
#[derive(Clone, Copy)]
struct SpaceAfterCode;

fn dial_failure(error: DialError) -> Cause {
    Cause::Dial(Box::new(error))
}

fn host_header(request: &Request) -> Result<HeaderValue, Cause> {
    match (&request.host, &request.url.scheme) {
        (Some(host), _) => Ok(host.clone()),
        // A socket path is not a host name. Go's clients send this instead.
        (None, Scheme::Unix(_)) => Ok(HeaderValue::from_static("localhost")),
        (None, _) => HeaderValue::from_str(&request.url.host_header())
            .map_err(|_| Cause::Request("http: invalid Host header".to_owned())),
    }
}

/// Remembers how a response begins, so that an error can quote it.
struct Recorded {
    stream: Stream,
    received: Arc<Mutex<Vec<u8>>>,
}

impl AsyncRead for Recorded {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let from = buf.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, buf);
        if let Poll::Ready(Ok(())) = polled {
            let mut received = self.received.lock().unwrap_or_else(PoisonError::into_inner);
            let read = &buf.filled()[from..];
            let room = RECORDED_BYTES_MAX.saturating_sub(received.len());
            received.extend_from_slice(&read[..read.len().min(room)]);
        }
        polled
    }
}

impl AsyncWrite for Recorded {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests;
