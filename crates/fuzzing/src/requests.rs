//! HTTP/1 connections: our server and `hyper` must find the same requests, however the bytes are split into packets.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use api::http::{Connection, Contents, Head, Incoming, Limits, Service, Wire};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt as _;
use hyper::{Response, Version};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{AsyncRead, ReadBuf};

/// Below the limits for lines and heads, which differ between the servers.
const INPUT_BYTES_MAX: usize = 4000;
/// Our handler answers this path without reading the body, which the connection must then skip.
const EARLY: &[u8] = b"/early";

/// The input is what a client sends on one connection. The sizes of its packets are derived from it.
pub fn http_connections(input: &[u8]) {
    let input = &input[..input.len().min(INPUT_BYTES_MAX)];
    let seed = input.iter().fold(0_u64, |seed, byte| seed.wrapping_mul(31).wrapping_add((*byte).into()));
    let mut rng = StdRng::seed_from_u64(seed);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("it needs no resources");
    runtime.block_on(async {
        let whole = ours(Packets::new(input, || input.len())).await;
        for most in [2, 30, 300] {
            let split = ours(Packets::new(input, || rng.random_range(1..=most))).await;
            assert_eq!(split, whole, "packets of up to {most} bytes change the requests");
        }
        compare(input, &whole, &of_hyper(Packets::new(input, || input.len())).await);
    });
}

/// A request whose body has been read completely, or skipped.
#[derive(Debug, PartialEq)]
struct Request {
    method: String,
    version: Version,
    /// Decoded, since we escape some bytes.
    path: Vec<u8>,
    query: Vec<u8>,
    /// Sorted, and without `Content-Length`, which either server may drop or merge.
    headers: Vec<(String, Vec<u8>)>,
    body: Bytes,
}

impl Request {
    fn new<'a>(
        (method, version): (&str, Version),
        (path, query): (&str, Option<&str>),
        headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> Request {
        let headers = headers.map(|(name, value)| (name.to_ascii_lowercase(), value.to_vec()));
        let mut headers: Vec<_> = headers.filter(|(name, _)| !matches!(&**name, "" | "content-length")).collect();
        headers.sort();
        let [path, query] = [path, query.unwrap_or_default()].map(|text| percent_decode_str(text).collect());
        Request { method: method.to_owned(), version, path, query, headers, body: Bytes::new() }
    }

    fn values(&self, name: &str) -> Vec<Vec<u8>> {
        self.headers.iter().filter(|(own, _)| own == name).map(|(_, value)| value.to_ascii_lowercase()).collect()
    }

    /// A client that waits for `100 Continue` cannot be answered early without ending the connection.
    fn is_answered_early(&self) -> bool {
        self.path == EARLY && self.values("expect").is_empty()
    }

    fn target_has(&self, is_wanted: impl Fn(&u8) -> bool) -> bool {
        self.path.iter().chain(&self.query).any(is_wanted)
    }
}

/// Either server may stop before the other only for a known reason.
fn compare(input: &[u8], ours: &[Request], theirs: &[Request]) {
    for (our, their) in ours.iter().zip(theirs) {
        // `hyper` drops a fragment.
        if our.target_has(|byte| *byte == b'#') {
            assert_eq!((&our.headers, &our.body), (&their.headers, &their.body));
        } else {
            assert_eq!(our, their);
        }
    }
    // `hyper` ignores a `Connection` header that is not ASCII. Go's server and ours read its other options.
    let last_of_both = ours.iter().take(theirs.len()).next_back();
    if last_of_both.is_some_and(|request| !request.values("connection").concat().is_ascii()) {
        return;
    }
    if let Some(request) = ours.get(theirs.len()) {
        let has_lone_return = input.windows(2).any(|pair| pair[0] == b'\r' && pair[1] != b'\n');
        let is_unusual = request.target_has(|byte| b"\"<>\\^`{|}".contains(byte) || !byte.is_ascii());
        assert!(is_unusual || has_lone_return, "only we accept {request:?}");
    }
    if let Some(request) = theirs.get(ours.len()) {
        // In trailers, `hyper` takes a line feed without a carriage return.
        let has_lone_feed = input.windows(2).any(|pair| pair[0] != b'\r' && pair[1] == b'\n');
        let may_have_odd_trailer = has_lone_feed && !request.values("transfer-encoding").is_empty();
        assert!(is_refused_by_consul(request) || may_have_odd_trailer, "only hyper accepts {request:?}");
    }
}

fn is_refused_by_consul(request: &Request) -> bool {
    let is_of_host = |byte: &u8| byte.is_ascii_graphic() && !b"\"#/<>?@\\^`{|}".contains(byte);
    let encodings = request.values("transfer-encoding");
    !(encodings.is_empty() || encodings == [b"chunked"])
        || request.values("expect").iter().any(|value| value != b"100-continue")
        || !request.values("host").concat().iter().all(is_of_host)
        || !(request.path.starts_with(b"/") || request.path == b"*")
}

async fn ours(packets: Packets) -> Vec<Request> {
    let (recorder, (_running, stop)) = (Recorder::default(), tokio::sync::watch::channel(false));
    Connection::new(&recorder, Box::new(tokio::io::join(packets, tokio::io::sink())), None, &stop).serve().await;
    recorder.0.into_inner()
}

#[derive(Default)]
struct Recorder(Mutex<Vec<Request>>);

impl Service for Recorder {
    fn limits(&self) -> Limits {
        let never = Duration::from_secs(3600);
        Limits {
            max_header_bytes: 1 << 20,
            read_header_timeout: never,
            read_timeout: never,
            write_timeout: never,
            idle_timeout: never,
        }
    }

    fn shortcut(&self, _: &Head<'_>) -> Option<Vec<u8>> {
        None
    }

    fn answer(&self, head: &Head<'_>, body: Incoming, _: Option<SocketAddr>) -> BoxFuture<'_, Wire> {
        let headers = head.headers.iter().map(|header| (header.name, header.value));
        let mut request = Request::new((head.method.as_str(), head.version), (head.path, head.query), headers);
        Box::pin(async move {
            if request.is_answered_early() {
                drop(body);
                self.0.lock().push(request);
            } else if let Ok(body) = body.collect().await {
                // The connection reads ahead while a blocking query waits.
                tokio::task::yield_now().await;
                request.body = body.to_bytes();
                self.0.lock().push(request);
            }
            Response::new(Contents::Whole(Bytes::new()))
        })
    }
}

async fn of_hyper(packets: Packets) -> Vec<Request> {
    let requests = Mutex::new(Vec::new());
    let service = hyper::service::service_fn(|request: hyper::Request<hyper::body::Incoming>| async {
        let (head, body) = request.into_parts();
        let headers = head.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
        let mut request =
            Request::new((head.method.as_str(), head.version), (head.uri.path(), head.uri.query()), headers);
        let body = body.collect().await;
        if request.is_answered_early() {
            requests.lock().push(request);
        } else if let Ok(body) = &mut body.map(|body| body.to_bytes()) {
            request.body = std::mem::take(body);
            requests.lock().push(request);
        }
        // A successful `CONNECT` would end the connection.
        Response::builder().status(404).body(String::new())
    });
    let stream = TokioIo::new(tokio::io::join(packets, tokio::io::sink()));
    // After an error, the requests before it count.
    let _ = hyper::server::conn::http1::Builder::new().half_close(true).serve_connection(stream, service).await;
    requests.into_inner()
}

/// A client's bytes, with a pause after each packet.
struct Packets {
    left: VecDeque<Bytes>,
    is_paused: bool,
}

impl Packets {
    fn new(input: &[u8], mut size: impl FnMut() -> usize) -> Packets {
        let mut input = Bytes::copy_from_slice(input);
        let packets = std::iter::from_fn(|| (!input.is_empty()).then(|| input.split_to(size().min(input.len()))));
        Packets { left: packets.collect(), is_paused: false }
    }
}

impl AsyncRead for Packets {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.is_paused) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if let Some(mut packet) = self.left.pop_front() {
            buf.put_slice(&packet.split_to(packet.len().min(buf.remaining())));
            if packet.is_empty() {
                self.is_paused = true;
            } else {
                self.left.push_front(packet);
            }
        }
        Poll::Ready(Ok(()))
    }
}
