//! A small HTTP client that behaves like Go's. It supports `http://`, `https://` and Unix sockets, HTTP/2 if the server
//! chooses it, and the environment's proxies, and has Go's redirect rules and error messages.
//!
//! Invariants: one request is bounded by its client's timeout, body included; each request has a connection of its
//! own, which ends when its response is dropped.
//! Not here: cookies, transparent decompression.

mod error;
mod http1;
mod proxy;
mod redirect;
mod url;

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use go::quote;
use http::header::{self, HeaderName, HeaderValue};
use http::{HeaderMap, Method, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::dial::{self, DialCause, DialError, Stream};
use crate::networks::Networks;
use crate::tls;

use http1::Exchange;
use redirect::Trail;

pub use error::{Cause, HttpError};
pub use proxy::{Proxies, Proxy};
pub use redirect::Redirects;
pub use url::{ParseUrlError, Scheme, Url};

/// Maximum number of bytes of a response's status line and headers.
const HEAD_BYTES_MAX: usize = 1 << 20;
/// The ALPN protocols to offer, in order of preference.
const PROTOCOLS: &[&[u8]] = &[HTTP2, b"http/1.1"];
const HTTP2: &[u8] = b"h2";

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
    /// Names of headers that HTTP/1 sends as they are written here, and not in title case.
    pub spellings: Vec<String>,
    /// Where the request and its redirects may go.
    pub networks: Networks,
}

impl Request {
    pub fn new(method: Method, url: Url) -> Request {
        Request {
            method,
            url,
            headers: HeaderMap::new(),
            host: None,
            body: Bytes::new(),
            spellings: Vec::new(),
            networks: Networks::default(),
        }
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
        let value = HeaderValue::from_bytes(value.trim_matches([' ', '\t']).as_bytes())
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
    body: Body,
    deadline: Option<Instant>,
}

/// A response's status and headers.
struct Head {
    status: StatusCode,
    /// `None` if the status line ends after the code.
    reason: Option<String>,
    headers: HeaderMap,
}

/// A response's body, with its connection.
#[derive(Debug)]
enum Body {
    Http1(Box<Exchange<Stream>>),
    Http2 { frames: Incoming, _driver: Driver },
}

/// The task that drives an HTTP/2 connection. It ends when this is dropped.
#[derive(Debug)]
struct Driver(JoinHandle<()>);

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Body {
    async fn chunk(&mut self) -> Result<Option<Bytes>, Cause> {
        match self {
            Body::Http1(exchange) => exchange.chunk().await,
            Body::Http2 { frames, .. } => {
                while let Some(frame) = frames.frame().await {
                    let frame = frame.map_err(|error| error::from_hyper(&error, error::unexpected_end()))?;
                    // Skip trailers.
                    if let Ok(piece) = frame.into_data() {
                        return Ok(Some(piece));
                    }
                }
                Ok(None)
            }
        }
    }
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
        let read = before(self.deadline, self.body.chunk()).await;
        read.unwrap_or(Err(Cause::TimeoutReadingBody)).map_err(|cause| self.failure(cause))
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
    #[inline(never)]
    pub fn send(&self, mut request: Request) -> BoxFuture<'_, Result<Response, HttpError>> {
        Box::pin(async move {
            let deadline = self.timeout.map(|span| Instant::now() + span);
            let mut trail = Trail::new(self.redirects, &request);
            loop {
                let sent = self.send_once(&request, deadline, trail.leaves_host(&request)).await;
                let response = sent.map_err(|error| trail.failure(error))?;
                if let Some(response) = trail.step(&mut request, response)? {
                    return Ok(response);
                }
            }
        })
    }

    async fn send_once(
        &self,
        request: &Request,
        deadline: Option<Instant>,
        is_sent_elsewhere: bool,
    ) -> Result<Response, HttpError> {
        let failure = |cause| HttpError { at: Some((request.method.to_string(), request.url.to_string())), cause };
        let (stream, proxy) = self.connect(request, deadline, is_sent_elsewhere).await.map_err(failure)?;

        let exchange = async {
            let is_encrypted = matches!(request.url.scheme, Scheme::Https);
            let stream = if is_encrypted { Box::pin(self.encrypt(stream, &request.url)).await? } else { stream };
            if stream.alpn() == Some(HTTP2) {
                Box::pin(send_http2(stream, request)).await
            } else {
                send_http1(stream, request, proxy).await
            }
        };
        let (head, body) = before_headers(deadline, pin!(exchange)).await.map_err(failure)?;
        Ok(Response::new(request, head, body, deadline))
    }

    /// Returns the stream, and the proxy if the request is to be addressed to one.
    async fn connect(
        &self,
        request: &Request,
        deadline: Option<Instant>,
        is_sent_elsewhere: bool,
    ) -> Result<(Stream, Option<Proxy>), Cause> {
        let Request { url, networks, .. } = request;
        let is_encrypted = match &url.scheme {
            Scheme::Unix(_) if networks.is_restricted() => {
                return Err(dial_failure(DialError {
                    network: "unix",
                    address: None,
                    cause: DialCause::OutsideNetworks,
                }));
            }
            Scheme::Unix(path) => {
                let stream = before_headers(deadline, async { dial::unix(path).await.map_err(dial_failure) }).await?;
                return Ok((stream, None));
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

        let address = url.dial_address();
        if !networks.is_restricted()
            && let Some(proxy) = self.proxies.choose(url)?
        {
            let tunnel = (is_encrypted || !proxy.takes_requests()).then_some(address.as_str());
            let stream = before_headers(deadline, Box::pin(proxy.reach(tunnel))).await?;
            return Ok((stream, tunnel.is_none().then_some(proxy)));
        }

        let left = || deadline.map(|end| end.saturating_duration_since(Instant::now()));
        match dial::tcp_where(&address, left(), networks, is_allowed).await {
            Ok(stream) => Ok((stream, None)),
            Err(DialError { cause: DialCause::Timeout, .. }) if left() == Some(Duration::ZERO) => {
                Err(Cause::TimeoutAwaitingHeaders)
            }
            Err(error) => Err(dial_failure(error)),
        }
    }

    async fn encrypt(&self, stream: Stream, url: &Url) -> Result<Stream, Cause> {
        let tls = self.tls.as_ref().ok_or_else(|| Cause::Request("https needs TLS settings".to_owned()))?;
        tls.with_protocols(PROTOCOLS).connect(stream, url.host_name(), None).await.map_err(Cause::Tls)
    }
}

impl Response {
    fn new(request: &Request, head: Head, body: Body, deadline: Option<Instant>) -> Response {
        Response {
            status: head.status,
            has_reason: head.reason.is_some(),
            reason: head.reason.unwrap_or_default(),
            headers: head.headers,
            url: request.url.clone(),
            method: request.method.clone(),
            body,
            deadline,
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

async fn before_headers<T>(
    deadline: Option<Instant>,
    work: impl Future<Output = Result<T, Cause>>,
) -> Result<T, Cause> {
    before(deadline, work).await.unwrap_or(Err(Cause::TimeoutAwaitingHeaders))
}

async fn send_http1(stream: Stream, request: &Request, proxy: Option<Proxy>) -> Result<(Head, Body), Cause> {
    let mut target = request.url.request_target();
    let mut headers = HeaderMap::new();
    headers.insert(header::HOST, host_header(request)?);
    if let Some(proxy) = proxy {
        target = format!("http://{}{target}", request.url.host_header());
        headers.extend(proxy.authorization().map(|value| (header::PROXY_AUTHORIZATION, value)));
    }
    add_headers(&mut headers, request);
    let lists = |word: &[u8]| http1::elements(&headers, header::CONNECTION).any(|it| it.eq_ignore_ascii_case(word));
    let is_upgrade = lists(b"upgrade") && headers.contains_key(header::UPGRADE);
    if !is_upgrade && !lists(b"close") {
        headers.append(header::CONNECTION, HeaderValue::from_static("close"));
    }
    let head = http1::request_head(&request.method, &target, &headers, &request.spellings);
    let mut exchange = Box::new(Exchange::new(stream, request.method.clone(), head, request.body.clone()));
    Ok((exchange.head().await?, Body::Http1(exchange)))
}

async fn send_http2(stream: Stream, request: &Request) -> Result<(Head, Body), Cause> {
    let host = host_header(request)?;
    // `http::Uri` cannot hold these characters, which a query may have.
    let target = request.url.request_target().replace('"', "%22").replace('<', "%3C").replace('>', "%3E");
    let mut built = http::Request::builder()
        .method(request.method.clone())
        .uri(format!("https://{}{target}", String::from_utf8_lossy(host.as_bytes())))
        .body(Full::new(request.body.clone()))
        .map_err(|error| Cause::Request(error.to_string()))?;
    add_headers(built.headers_mut(), request);
    let failed = |error| error::from_hyper(&error, Cause::Closed);
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.max_header_list_size(HEAD_BYTES_MAX as u32);
    let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(failed)?;
    // The task may drop its error: a caller that waits for a response gets it, too.
    let driver = Driver(tokio::spawn(async move { drop(connection.await) }));
    let (head, frames) = sender.send_request(built).await.map_err(failed)?.into_parts();
    let reason = head.status.canonical_reason().map(str::to_owned);
    Ok((Head { status: head.status, reason, headers: head.headers }, Body::Http2 { frames, _driver: driver }))
}

/// Adds the headers that are the same in both versions of HTTP.
fn add_headers(headers: &mut HeaderMap, request: &Request) {
    // As in Go, only the body decides how it is framed.
    let framing = [header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::TRAILER];
    for (name, value) in request.headers.iter().filter(|(name, _)| !framing.contains(name)) {
        headers.append(name, value.clone());
    }
    // Go sends only the first one.
    if let Some(first) = request.headers.get(header::USER_AGENT) {
        headers.insert(header::USER_AGENT, first.clone());
    }
    if let Some(basic) = request.url.basic_authorization()
        && headers.get(header::AUTHORIZATION).is_none_or(HeaderValue::is_empty)
        && let Ok(value) = HeaderValue::from_str(&basic)
    {
        headers.insert(header::AUTHORIZATION, value);
    }
    // Many servers refuse these methods without a length, so Go sends one for an empty body, too.
    if !request.body.is_empty() || [Method::POST, Method::PUT, Method::PATCH].contains(&request.method) {
        headers.insert(header::CONTENT_LENGTH, request.body.len().into());
    }
}

fn dial_failure(error: DialError) -> Cause {
    Cause::Dial(Box::new(error))
}

fn host_header(request: &Request) -> Result<HeaderValue, Cause> {
    match (&request.host, &request.url.scheme) {
        (Some(host), _) if host.as_bytes().is_ascii() => Ok(host.clone()),
        (Some(host), _) => {
            let url = Url::parse(&format!("http://{}", String::from_utf8_lossy(host.as_bytes()))).ok();
            Ok(url.and_then(|url| HeaderValue::from_str(url.host()).ok()).unwrap_or_else(|| host.clone()))
        }
        // A socket path is not a host name. Go's clients send this instead.
        (None, Scheme::Unix(_)) => Ok(HeaderValue::from_static("localhost")),
        (None, _) => HeaderValue::from_str(&request.url.host_header())
            .map_err(|_| Cause::Request("http: invalid Host header".to_owned())),
    }
}

#[cfg(test)]
mod tests;
