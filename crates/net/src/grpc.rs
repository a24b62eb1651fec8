//! gRPC over HTTP/2 on a stream of bytes: a server for calls with one request message and any number of answers, and a
//! client for calls with one answer. [`server`] serves calls that stream in both directions.
//!
//! Invariants: the size of a request is limited before it is read; the next response is produced only when the last
//! one was taken, so a slow client costs the memory of one message; when the connection ends, or [`serve`] is dropped,
//! all its calls end.
//! Not here: what messages mean; compression, which no client of ours needs.

mod requests;
pub mod server;

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::stream::{self, Stream};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body, Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use metrics::{counter, gauge};
use tokio_util::sync::CancellationToken;

pub use self::requests::Requests;
use crate::meter::Active;
use crate::rpc::BoxedStream;

/// The maximum size of a request message.
const REQUEST_MAX: usize = 4 << 20;
/// Before each message: whether it is compressed, and its length.
const PREFIX: usize = 5;

/// How a server detects clients that are gone.
#[derive(Clone, Copy, Debug)]
pub struct KeepAlive {
    /// A silent connection is sent a ping this often.
    pub interval: Duration,
    /// How long the client has to answer a ping.
    pub timeout: Duration,
}

impl KeepAlive {
    pub const DEFAULT: KeepAlive = KeepAlive { interval: Duration::from_secs(30), timeout: Duration::from_secs(10) };
}

/// A gRPC status code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    /// The client has to start the call again.
    Aborted = 10,
    /// There is no such method.
    Unimplemented = 12,
    Internal = 13,
    /// Another server may be able to answer.
    Unavailable = 14,
    Unauthenticated = 16,
}

/// A call that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub code: Code,
    pub message: String,
}

impl Status {
    pub fn new(code: Code, message: impl Into<String>) -> Status {
        Status { code, message: message.into() }
    }

    fn trailers(&self) -> HeaderMap {
        let mut trailers = HeaderMap::from_iter([(GRPC_STATUS, HeaderValue::from(self.code as u16))]);
        if let Ok(message) = HeaderValue::try_from(escape(&self.message)) {
            trailers.insert(GRPC_MESSAGE, message);
        }
        trailers
    }
}

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const GRPC_STATUS: http::HeaderName = http::HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: http::HeaderName = http::HeaderName::from_static("grpc-message");

/// The messages of a response; an error is always the last item.
pub type Messages = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

/// The response to a call.
pub struct Reply {
    /// Sent before the messages.
    pub metadata: HeaderMap,
    pub messages: Messages,
}

impl From<Messages> for Reply {
    fn from(messages: Messages) -> Reply {
        Reply { metadata: HeaderMap::new(), messages }
    }
}

/// A response of one message, or an error.
impl From<Result<Bytes, Status>> for Reply {
    fn from(answer: Result<Bytes, Status>) -> Reply {
        Reply::from(Box::pin(stream::iter([answer])) as Messages)
    }
}

pub type Replying = Pin<Box<dyn Future<Output = Reply> + Send>>;

/// Handles gRPC calls.
pub trait Service: Send + Sync + 'static {
    /// Answers a call of `/package.Service/Method`.
    fn call(&self, path: &str, metadata: &HeaderMap, message: Bytes) -> Replying;
}

/// The error for an unknown service or method, with the text of Go's library.
#[must_use]
pub fn unknown(path: &str, services: &[&str]) -> Status {
    let (service, method) = path.trim_start_matches('/').rsplit_once('/').unwrap_or_default();
    let message = if services.contains(&service) {
        format!("unknown method {method} for service {service}")
    } else {
        format!("unknown service {service}")
    };
    Status::new(Code::Unimplemented, message)
}

/// Serves one connection until it closes, with at most `calls_max` concurrent calls.
pub async fn serve(stream: BoxedStream, service: Arc<dyn Service>, calls_max: usize) -> Result<(), String> {
    serve_calls(stream, "internal", calls_max, KeepAlive::DEFAULT, move |head, body| {
        let service = Arc::clone(&service);
        Box::pin(async move {
            match read(body).await {
                Ok(message) => service.call(head.uri.path(), &head.headers, message).await,
                Err(status) => Err(status).into(),
            }
        })
    })
    .await
}

async fn serve_calls(
    stream: BoxedStream,
    server_type: &'static str,
    calls_max: usize,
    keep_alive: KeepAlive,
    call: impl Fn(Parts, Incoming) -> Replying,
) -> Result<(), String> {
    let running = CancellationToken::new();
    let _end = running.clone().drop_guard();
    let labels = [("server_type", server_type)];
    counter!("consul.grpc.server.connection.count", &labels).increment(1);
    let _open = Active::new(gauge!("consul.grpc.server.connections", &labels));
    let answer = service_fn(move |request: Request<Incoming>| {
        let (head, body) = request.into_parts();
        counter!("consul.grpc.server.request.count", &labels).increment(1);
        counter!("consul.grpc.server.stream.count", &labels).increment(1);
        let open = Active::new(gauge!("consul.grpc.server.streams", &labels));
        let replying = call(head, body);
        async move { Ok::<_, Infallible>(response(replying.await, open)) }
    });
    let mut http = hyper::server::conn::http2::Builder::new(Spawned(running));
    http.timer(TokioTimer::new())
        .keep_alive_interval(keep_alive.interval)
        .keep_alive_timeout(keep_alive.timeout)
        .max_concurrent_streams(u32::try_from(calls_max).unwrap_or(u32::MAX));
    http.serve_connection(TokioIo::new(stream), answer).await.map_err(|error| error.to_string())
}

/// Runs the calls of one connection, and ends them with it.
#[derive(Clone)]
struct Spawned(CancellationToken);

impl<F> hyper::rt::Executor<F> for Spawned
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    fn execute(&self, call: F) {
        let running = self.0.clone();
        tokio::spawn(async move { running.run_until_cancelled_owned(call).await.is_some() });
    }
}

fn response(reply: Reply, open: Active) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody { messages: reply.messages, over: false, _open: open });
    *response.headers_mut() = reply.metadata;
    response.headers_mut().insert(http::header::CONTENT_TYPE, GRPC);
    response
}

/// Makes a unary call on a dedicated connection.
pub async fn call(stream: BoxedStream, path: &str, metadata: HeaderMap, message: &[u8]) -> Result<Bytes, Status> {
    let failed = |error: hyper::Error| Status::new(Code::Unavailable, error.to_string());
    let connecting = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (mut sender, connection) = connecting.await.map_err(failed)?;
    let mut request = Request::post(format!("http://server{path}")).body(Full::new(framed(message)));
    let request = request.as_mut().map_err(|error| Status::new(Code::Internal, error.to_string()))?;
    *request.headers_mut() = metadata;
    request.headers_mut().insert(http::header::CONTENT_TYPE, GRPC);
    request.headers_mut().insert(http::header::TE, HeaderValue::from_static("trailers"));
    let calling = async {
        let response = sender.send_request(std::mem::take(request)).await.map_err(failed)?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, REQUEST_MAX + PREFIX).collect().await;
        let body = body.map_err(|error| Status::new(Code::Internal, error.to_string()))?;
        // If a call fails at once, its status is in the headers; there are no trailers.
        let ended = body.trailers().unwrap_or(&head.headers);
        let text = |name| ended.get(name).and_then(|value: &HeaderValue| value.to_str().ok()).unwrap_or_default();
        if text(GRPC_STATUS) != "0" {
            let message = percent_encoding::percent_decode_str(text(GRPC_MESSAGE)).decode_utf8_lossy().into_owned();
            return Err(Status::new(Code::Unknown, message));
        }
        unframed(body.to_bytes())
    };
    tokio::select! {
        biased;
        answer = calling => answer,
        ended = connection => Err(ended.err().map_or_else(|| Status::new(Code::Unavailable, "EOF"), failed)),
    }
}

/// Reads the one message of a request.
async fn read(body: Incoming) -> Result<Bytes, Status> {
    let body = Limited::new(body, REQUEST_MAX + PREFIX).collect().await;
    unframed(body.map_err(|error| Status::new(Code::Internal, error.to_string()))?.to_bytes())
}

fn unframed(body: Bytes) -> Result<Bytes, Status> {
    let Some((prefix, message)) = body.split_first_chunk::<PREFIX>() else {
        return Err(Status::new(Code::Internal, "request has no message"));
    };
    let [compressed, length @ ..] = *prefix;
    if compressed != 0 {
        return Err(Status::new(Code::Unimplemented, "compressed messages are not supported"));
    }
    if u32::from_be_bytes(length) as usize != message.len() {
        return Err(Status::new(Code::Internal, "request must have exactly one message"));
    }
    Ok(body.slice(PREFIX..))
}

/// The body of a response: messages as frames, and the status of the call as trailers.
struct ResponseBody {
    messages: Messages,
    over: bool,
    _open: Active,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.over {
            return Poll::Ready(None);
        }
        let frame = match ready!(self.messages.as_mut().poll_next(cx)) {
            Some(Ok(message)) => Frame::data(framed(&message)),
            ended => {
                self.over = true;
                let well = || HeaderMap::from_iter([(GRPC_STATUS, HeaderValue::from(0))]);
                Frame::trailers(ended.and_then(Result::err).map_or_else(well, |status| status.trailers()))
            }
        };
        Poll::Ready(Some(Ok(frame)))
    }
}

fn framed(message: &[u8]) -> Bytes {
    let mut frame = BytesMut::with_capacity(PREFIX + message.len());
    frame.put_u8(0);
    frame.put_u32(u32::try_from(message.len()).expect("messages are far shorter than 4 GiB"));
    frame.put_slice(message);
    frame.freeze()
}

/// Percent-encodes a string for a header: `%` and everything but printable ASCII.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'%' | ..b' ' | b'\x7f'.. => escaped.push_str(&format!("%{byte:02X}")),
            _ => escaped.push(char::from(byte)),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use bytes::{BufMut as _, Bytes, BytesMut};
    use futures_util::stream;
    use http::{HeaderMap, Request};
    use http_body_util::{BodyExt as _, Full};
    use hyper::client::conn::http2::{SendRequest, handshake};
    use hyper_util::rt::{TokioExecutor, TokioIo};

    use super::{Code, Messages, Reply, Replying, Service, Status, serve, unknown};

    /// Counts the responses that were asked for, and the calls that run.
    #[derive(Default)]
    struct Echo {
        asked: Arc<AtomicUsize>,
        running: Arc<AtomicUsize>,
    }

    struct Running(Arc<AtomicUsize>);

    impl Drop for Running {
        fn drop(&mut self) {
            self.0.fetch_sub(1, Ordering::SeqCst);
        }
    }

    impl Service for Echo {
        fn call(&self, path: &str, metadata: &HeaderMap, message: Bytes) -> Replying {
            let messages: Messages = match path {
                "/test.Echo/Once" => {
                    let reply = Reply { metadata: metadata.clone(), ..Reply::from(Ok(message)) };
                    return Box::pin(async { reply });
                }
                "/test.Echo/Thrice" => {
                    let failed = Err(Status::new(Code::Aborted, "100% über"));
                    Box::pin(stream::iter([Ok(message.clone()), Ok(Bytes::new()), failed, Ok(message)]))
                }
                "/test.Echo/Forever" => {
                    self.running.fetch_add(1, Ordering::SeqCst);
                    let (asked, running) = (Arc::clone(&self.asked), Running(Arc::clone(&self.running)));
                    Box::pin(stream::unfold(running, move |running| {
                        asked.fetch_add(1, Ordering::SeqCst);
                        let message = message.clone();
                        async { Some((Ok(message), running)) }
                    }))
                }
                _ => {
                    let unknown = unknown(path, &["test.Echo"]);
                    return Box::pin(async { Err(unknown).into() });
                }
            };
            Box::pin(async { messages.into() })
        }
    }

    type Client = SendRequest<Full<Bytes>>;

    async fn connect(echo: Echo) -> (Client, tokio::task::JoinHandle<()>) {
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        let serving = tokio::spawn(async move {
            let _ = serve(Box::new(theirs), Arc::new(echo), 10).await;
        });
        let (client, connection) = handshake(TokioExecutor::new(), TokioIo::new(ours)).await.unwrap();
        tokio::spawn(connection);
        (client, serving)
    }

    fn call(method: &str, message: &[u8]) -> Request<Full<Bytes>> {
        let mut body = BytesMut::new();
        body.put_u8(0);
        body.put_u32(u32::try_from(message.len()).unwrap());
        body.put_slice(message);
        Request::post(format!("http://server/test.Echo/{method}")).body(Full::new(body.freeze())).unwrap()
    }

    /// The body of the response, its status and its error message.
    async fn answer(client: &mut Client, request: Request<Full<Bytes>>) -> (Vec<u8>, String, String) {
        let response = client.send_request(request).await.unwrap();
        assert_eq!(response.headers()["content-type"], "application/grpc");
        let body = response.into_body().collect().await.unwrap();
        let trailers = body.trailers().unwrap().clone();
        let text = |name: &str| trailers.get(name).map_or("", |value| value.to_str().unwrap()).to_owned();
        (body.to_bytes().to_vec(), text("grpc-status"), text("grpc-message"))
    }

    #[tokio::test]
    async fn calls_are_answered_and_end_with_a_status() {
        let (mut client, _) = connect(Echo::default()).await;
        let once = answer(&mut client, call("Once", b"abc")).await;
        assert_eq!(once, (b"\0\0\0\0\x03abc".to_vec(), "0".to_owned(), String::new()));
        let thrice = answer(&mut client, call("Thrice", b"a")).await;
        assert_eq!(thrice, (b"\0\0\0\0\x01a\0\0\0\0\0".to_vec(), "10".to_owned(), "100%25 %C3%BCber".to_owned()));
        let none = answer(&mut client, call("None", b"")).await;
        assert_eq!((&*none.1, &*none.2), ("12", "unknown method None for service test.Echo"));
        let other = Request::post("http://server/a.B/C").body(Full::new(Bytes::from_static(&[0; 5]))).unwrap();
        assert_eq!(answer(&mut client, other).await.2, "unknown service a.B");
    }

    #[tokio::test]
    async fn unary_call_returns_a_response_or_a_status() {
        let call = async |path: &str| {
            let (ours, theirs) = tokio::io::duplex(64 << 10);
            let serving = tokio::spawn(serve(Box::new(theirs), Arc::new(Echo::default()), 10));
            let answer = super::call(Box::new(ours), path, HeaderMap::new(), b"abc").await;
            serving.await.unwrap().unwrap();
            answer
        };
        assert_eq!(call("/test.Echo/Once").await.unwrap(), "abc");
        assert_eq!(call("/test.Echo/Thrice").await.unwrap_err().message, "100% über");
        assert_eq!(call("/a.B/C").await.unwrap_err().message, "unknown service a.B");
    }

    #[tokio::test]
    async fn malformed_messages_are_rejected() {
        let (mut client, _) = connect(Echo::default()).await;
        for body in [&b""[..], b"\0\0\0", b"\x01\0\0\0\x01a", b"\0\0\0\0\x02a", b"\0\0\0\0\x01aa"] {
            let request = Request::post("http://server/test.Echo/Once").body(Full::new(Bytes::from_static(body)));
            let (body, status, _) = answer(&mut client, request.unwrap()).await;
            assert!(body.is_empty() && (status == "13" || status == "12"), "{status}");
        }
        let long = Bytes::from(vec![0; super::REQUEST_MAX + 10]);
        let request = Request::post("http://server/test.Echo/Once").body(Full::new(long)).unwrap();
        // The rest of it is not read.
        let refused = client.send_request(request).await;
        assert!(refused.is_err() || answer(&mut client, call("Once", b"a")).await.1 == "0");
    }

    #[tokio::test]
    async fn a_reader_that_stalls_is_not_sent_more_and_leaves_nothing_behind() {
        let echo = Echo::default();
        let (asked, running) = (Arc::clone(&echo.asked), Arc::clone(&echo.running));
        let (mut client, serving) = connect(echo).await;
        let response = client.send_request(call("Forever", &[7; 10_000])).await.unwrap();
        let until = |done: fn(usize) -> bool, count: Arc<AtomicUsize>| async move {
            let waited = async {
                while !done(count.load(Ordering::SeqCst)) {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            };
            tokio::time::timeout(Duration::from_secs(20), waited).await.expect("it comes to that");
        };
        until(|asked| asked > 1, Arc::clone(&asked)).await;
        // The window is 64 KiB, and some more data is buffered.
        assert!(asked.load(Ordering::SeqCst) < 200);
        assert_eq!(running.load(Ordering::SeqCst), 1);
        serving.abort();
        until(|running| running == 0, running).await;
        drop(response);
    }
}
