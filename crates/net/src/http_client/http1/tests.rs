//! Responses from a server in memory, which does not wait for the request.

use bytes::Bytes;
use http::Method;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::{Exchange, HEAD_BYTES_MAX};

fn exchange(stream: DuplexStream, body: &'static [u8]) -> Exchange<DuplexStream> {
    Exchange::new(stream, Method::GET, Bytes::from_static(b"GET / HTTP/1.1\r\n\r\n"), Bytes::from_static(body))
}

/// The status, the header `X` and the body, or the error.
async fn outcome(mut exchange: Exchange<DuplexStream>) -> String {
    let short = |error: super::Cause| error.to_string().replace("net/http: HTTP/1.x transport connection broken: ", "");
    let mut text = match exchange.head().await {
        Ok(head) => {
            let header = head.headers.get("x").map_or(&[][..], |value| value.as_bytes());
            format!("{}|{}|", head.status.as_str(), String::from_utf8_lossy(header)).into_bytes()
        }
        Err(error) => return short(error),
    };
    loop {
        match exchange.chunk().await {
            Ok(Some(piece)) => text.extend_from_slice(&piece),
            Ok(None) => return String::from_utf8_lossy(&text).into_owned(),
            Err(error) => return format!("{}|{}", String::from_utf8_lossy(&text), short(error)),
        }
    }
}

/// The outcome if the server sends `response` in pieces of this size, without ever reading the request.
async fn answered(response: &[u8], piece_bytes: usize) -> String {
    let (near, mut far) = duplex(piece_bytes);
    let server = async {
        let _ = far.write_all(response).await;
        let _ = far.shutdown().await;
    };
    tokio::join!(outcome(exchange(near, b"")), server).0
}

const CASES: &[(&str, &str)] = &[
    // Consul's HTTP checks pass with these.
    ("HTTP/1.1 200 OK\r\nX: a;\r\n  b\r\n\tc\r\n\r\nhi", "200|a; b c|hi"),
    ("HTTP/1.1 200 OK\r\nServer : a\r\nPowered By: b\r\nContent-Length : 1\r\n\r\nhi", "200||hi"),
    ("HTTP/1.1   200 OK\r\n\r\nhi", "200||hi"),
    ("HTTP/1.1 200 \x01\u{e9}\r\nX: \u{e9}\r\n\r\nhi", "200|\u{e9}|hi"),
    ("HTTP/1.1 200 OK\nX:a\n\nhi", "200|a|hi"),
    ("HTTP/1.1 200 OK\r\nContent-Length:\r\n\r\nhi", "200||hi"),
    ("HTTP/1.1 200 OK\r\nContent-Length: 02\r\nContent-Length: 02\r\n\r\nhi!", "200||hi"),
    ("HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi", "200||2\r\nhi"),
    ("HTTP/2.0 200 OK\r\nTransfer-Encoding: Chunked\r\nContent-Length: 1\r\n\r\n2 \r\nhi\r\n0\r\n", "200||hi"),
    ("HTTP/0.9 200 OK\r\n\r\nhi", "200||hi"),
    ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1;a=b\r\nh\r\n1\r\ni\r\n0\r\nX: a\r\n\r\n", "200||hi"),
    ("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Hints\r\nX: a\r\n\r\nHTTP/1.1 200 OK\r\n\r\nhi", "200||hi"),
    ("HTTP/1.1 204 No Content\r\nContent-Length: 2\r\n\r\nhi", "204||"),
    // Not every version of Go accepts these.
    ("\r\nHTTP/1.1 200 OK\r\n: a\r\nContent-Length: 2, 2\r\n\r\nhi!", "200||hi"),
    ("HTTP/1.1 200 OK\r\nTransfer-Encoding: identity\r\n\r\nhi", "200||hi"),
    ("HTTP/1.1 200 OK\r\nX: \x01\r\nA/b: c\r\nContent-Length: +2\r\n\r\nhi!", "200||hi"),
    // A body that breaks off is never taken as complete.
    ("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nhi", "200||hi|unexpected EOF"),
    ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n", "200||hi|unexpected EOF"),
    ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0", "200||hi|unexpected EOF"),
    ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nhi\r\n0\r\n", "200||h|malformed chunked encoding"),
    ("HTTP/1.1 101 Switching Protocols\r\n\r\nhi", "101||"),
    ("HTTP/1.1 200 OK\r\n", "unexpected EOF"),
    ("hello", "malformed HTTP response \"hello\""),
    ("ICY 200 OK\r\n\r\n", "malformed HTTP version \"ICY\""),
    ("HTTP/1.1 200 OK\r\n X: a\r\n\r\n", "malformed MIME header initial line: \" X: a\""),
    ("HTTP/1.1 200 OK\r\nContent-Length: -2\r\n\r\nhi", "bad Content-Length \"-2\""),
    (
        "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nhi",
        "http: message cannot contain multiple Content-Length headers",
    ),
];

#[tokio::test]
async fn odd_responses_are_read_as_in_go() {
    for (response, expect) in CASES {
        for piece_bytes in [1, 4096] {
            assert_eq!(answered(response.as_bytes(), piece_bytes).await, *expect, "{response:?}");
        }
    }
}

#[tokio::test]
async fn damaged_responses_do_not_depend_on_how_they_arrive() {
    let mut random = StdRng::seed_from_u64(1);
    for (response, _) in CASES.iter().cycle().take(1000) {
        let mut response = response.as_bytes().to_vec();
        let (at, from) = (random.random_range(0..response.len()), random.random_range(0..response.len()));
        response[at] = if random.random() { random.random() } else { response[from] };
        assert_eq!(answered(&response, 3).await, answered(&response, 4096).await, "{response:?}");
    }
}

#[tokio::test]
async fn a_response_counts_if_the_server_has_closed_before_the_request() {
    let (near, mut far) = duplex(4096);
    far.write_all(b"HTTP/1.1 200 OK\r\n\r\nhi").await.unwrap();
    drop(far);
    assert_eq!(outcome(exchange(near, b"")).await, "200||hi");
}

#[tokio::test]
async fn the_request_is_still_sent_after_an_early_head() {
    let (near, mut far) = duplex(4);
    let server = async move {
        far.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        let mut request = [0; 23];
        far.read_exact(&mut request).await.unwrap();
        far.write_all(&request[18..]).await.unwrap();
    };
    assert_eq!(tokio::join!(outcome(exchange(near, b"hello")), server).0, "200||hello");
}

#[tokio::test]
async fn heads_are_limited_by_their_size() {
    let with = |headers: String| format!("HTTP/1.1 200 OK\r\n{headers}\r\nhi").into_bytes();
    let many = (0..5000).map(|number| format!("X-{number}: a\r\n")).collect();
    assert_eq!(answered(&with(many), 4096).await, "200||hi");
    let informational = format!("HTTP/1.1 100 {}\r\n\r\n", "a".repeat(1000)).repeat(HEAD_BYTES_MAX / 1000);
    for response in [with(format!("X: {}\r\n", "a".repeat(HEAD_BYTES_MAX))), informational.into_bytes()] {
        assert_eq!(answered(&response, 4096).await, "the response's headers are too large");
    }
}
