//! The gRPC server and client over connections in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::task::JoinHandle;
use tonic::{Code, Request, Response, Status};

use super::{KeepAlive, Method, Methods, Port, serve};

const TIMEOUT: Duration = Duration::from_secs(20);

/// `Forever` counts its messages here, and holds a clone while it runs.
type Produced = Arc<AtomicUsize>;

fn methods(produced: &Produced) -> Methods {
    let produced = Arc::downgrade(produced);
    let once = |request: Request<String>| async move {
        let tag = request.metadata().get("x-tag").map_or("", |tag| tag.to_str().unwrap());
        Ok(Response::new(format!("{}{tag}", request.get_ref())))
    };
    Methods::new([
        Method::unary("/test.Echo/Once", Port::Rpc, once),
        Method::unary("/test.Public/Once", Port::Public, once),
        Method::server_streaming("/test.Echo/Fails", Port::Rpc, |request: Request<String>| {
            stream::iter([Ok(request.into_inner()), Err(Status::aborted("100% über"))]).boxed()
        }),
        Method::server_streaming("/test.Echo/Forever", Port::Rpc, move |request: Request<String>| {
            let produced = produced.upgrade().unwrap();
            let count = move |_: &_| _ = produced.fetch_add(1, Ordering::SeqCst);
            stream::repeat(Ok(request.into_inner())).inspect(count).boxed()
        }),
    ])
}

fn start(produced: &Produced) -> (DuplexStream, JoinHandle<Result<(), String>>) {
    let (ours, theirs) = tokio::io::duplex(64 << 10);
    (ours, tokio::spawn(serve(Box::new(theirs), methods(produced), Port::Rpc, KeepAlive::DEFAULT)))
}

async fn call(path: &'static str, text: String) -> Result<String, (Code, String)> {
    let called = super::call(Box::new(start(&Produced::default()).0), path, Request::new(text)).await;
    called.map(Response::into_inner).map_err(|status| (status.code(), status.message().to_owned()))
}

async fn connect(stream: DuplexStream) -> SendRequest<Full<Bytes>> {
    let (client, connection) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    client
}

fn post(method: &str, body: impl Into<Bytes>) -> http::request::Request<Full<Bytes>> {
    http::Request::post(format!("http://server/test.Echo/{method}")).body(Full::new(body.into())).unwrap()
}

fn framed(text: &str) -> Vec<u8> {
    let message = prost::Message::encode_to_vec(&text.to_owned());
    [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), &message].concat()
}

#[tokio::test]
async fn a_call_returns_its_response_or_its_status() {
    let failed = |code, text: &str| Err((code, text.to_owned()));
    assert_eq!(call("/test.Echo/Once", "abc".into()).await, Ok("abc".to_owned()));
    assert_eq!(call("/test.Echo/Fails", "abc".into()).await, failed(Code::Aborted, "100% über"));
    let unknown = failed(Code::Unimplemented, "unknown method None for service test.Echo");
    assert_eq!(call("/test.Echo/None", String::new()).await, unknown);
    assert_eq!(
        call("/test.Public/Once", String::new()).await,
        failed(Code::Unimplemented, "unknown service test.Public")
    );
    assert_eq!(call("/test.Echo/Once", "a".repeat(5 << 20)).await.unwrap_err().0, Code::OutOfRange);
}

#[tokio::test]
async fn malformed_messages_are_rejected() {
    let mut client = connect(start(&Produced::default()).0).await;
    for body in [&b""[..], b"\0\0\0", b"\x01\0\0\0\0", b"\0\0\0\0\x02a", b"\0\0\0\0\x01a", &[0; 10]] {
        let response = client.send_request(post("Once", body)).await.unwrap();
        assert_eq!(response.headers()["grpc-status"], "13", "{body:?}");
    }
}

#[tokio::test]
async fn a_reader_that_stalls_is_not_sent_more_and_leaves_nothing_behind() {
    let produced = Produced::default();
    let (stream, serving) = start(&produced);
    let response = connect(stream).await.send_request(post("Forever", framed(&"a".repeat(100_000)))).await.unwrap();
    let until = async |done: &dyn Fn() -> bool| {
        let waited = async {
            while !done() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, waited).await.expect("it comes to that");
    };
    until(&|| produced.load(Ordering::SeqCst) > 1).await;
    // The client's window has 2 MiB, and some more data is buffered.
    assert!(produced.load(Ordering::SeqCst) < 40);
    assert_eq!(Arc::strong_count(&produced), 2);
    serving.abort();
    until(&|| Arc::strong_count(&produced) == 1).await;
    drop(response);
}

/// `h2` refers to its dynamic table in the later requests, and evicts entries from it.
#[tokio::test]
async fn headers_arrive_unchanged_on_a_long_connection() {
    let mut client = connect(start(&Produced::default()).0).await;
    for round in 0..600 {
        let tag = format!("{}{}", round % 151, "~x".repeat(round % 7 * (round % 40)));
        let mut request = post("Once", framed(""));
        request.headers_mut().insert("x-tag", tag.parse().unwrap());
        let body = client.send_request(request).await.unwrap().into_body().collect().await.unwrap();
        assert_eq!(body.to_bytes(), framed(&tag), "round {round}");
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&u32::try_from(payload.len()).unwrap().to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Sends the preface and these frames byte by byte. Returns the payload of the first DATA frame, unless the server
/// refuses the request.
async fn raw(frames: &[Vec<u8>]) -> Option<Vec<u8>> {
    let (mut stream, _serving) = start(&Produced::default());
    for byte in [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(4, 0, 0, b""), &frames.concat()].concat() {
        stream.write_all(&[byte]).await.ok()?;
        tokio::task::yield_now().await;
    }
    for _ in 0..20 {
        let mut head = [0; 9];
        tokio::time::timeout(TIMEOUT, stream.read_exact(&mut head)).await.unwrap().ok()?;
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        stream.read_exact(&mut payload).await.ok()?;
        match head[3] {
            0 => return Some(payload),
            3 | 7 => return None,
            _ => {}
        }
    }
    None
}

/// `:method: POST`, `:scheme: http` and the path, then this.
fn fields(authority: &[u8]) -> Vec<u8> {
    [b"\x83\x86\x04\x0f/test.Echo/Once", authority].concat()
}

#[tokio::test]
async fn an_empty_authority_is_accepted_in_every_encoding() {
    let data = |stream| frame(0, 1, stream, &framed("a"));
    let huffman = b"\x10\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f\x80";
    for authority in [&b"\x81"[..], b"\x01\x00", b"\x41\x80", b"\x00\x0a:authority\x00", huffman, b"\x01\x01h"] {
        assert_eq!(raw(&[frame(1, 4, 1, &fields(authority)), data(1)]).await, Some(framed("a")), "{authority:?}");
    }
    // The first request puts it and a tag in the dynamic table. The second is padded, and comes in two frames.
    let (first, second) = (fields(b"\x40\x0a:authority\x00\x40\x05x-tag\x01b"), fields(b"\xbf\xbe"));
    let padded = [&[2, 0, 0, 0, 0, 7][..], &second[..5], &[0, 0]].concat();
    let frames = [frame(1, 4, 1, &first), frame(1, 0x28, 3, &padded), frame(9, 4, 3, &second[5..]), data(3)];
    assert_eq!(raw(&frames).await, Some(framed("ab")));
}

#[tokio::test]
async fn broken_or_endless_headers_close_the_connection() {
    let large = [&b"\x40\x01a\x7f\x81\x0f"[..], &[b'v'; 2048], &[0xbe; 9]].concat();
    let endless = [vec![frame(1, 0, 1, &fields(b""))], vec![frame(9, 0, 1, b""); 2000]].concat().concat();
    let interrupted = [frame(1, 0, 1, &fields(b"")), frame(9, 4, 3, b"")].concat();
    let broken = [&b"\xbe"[..], b"\x80", b"\x01\x05a", b"\xff\xff\xff\xff\xff\xff", &large]
        .map(|rest| frame(1, 4, 1, &fields(rest)));
    for headers in broken.into_iter().chain([endless, interrupted, frame(1, 0x0c, 1, b"\x09a")]) {
        assert_eq!(raw(&[headers, frame(0, 1, 1, &framed("a"))]).await, None);
    }
}

#[tokio::test]
async fn unreadable_details_of_a_status_are_ignored() {
    for in_trailers in [false, true] {
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        tokio::spawn(async move {
            let mut connection = h2::server::handshake(theirs).await.unwrap();
            let (_request, mut respond) = connection.accept().await.unwrap().unwrap();
            let status = http::Response::builder().header("grpc-status", "5").header("grpc-status-details-bin", "!");
            let status = status.body(()).unwrap();
            if in_trailers {
                let mut body = respond.send_response(http::Response::new(()), false).unwrap();
                body.send_trailers(status.into_parts().0.headers).unwrap();
            } else {
                respond.send_response(status, true).unwrap();
            }
            connection.accept().await;
        });
        let called =
            super::call::<String, String>(Box::new(ours), "/test.Echo/Once", Request::new(String::new())).await;
        assert_eq!(called.unwrap_err().code(), Code::NotFound);
    }
}
