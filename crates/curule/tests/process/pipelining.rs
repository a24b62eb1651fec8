//! Simple requests bypass the HTTP library. A connection that switches back and forth must lose no byte.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::harness::{Home, WAIT_TIMEOUT};

/// Requests, each with the status and the end of its response.
const EXCHANGES: [(&str, &str, &str); 10] = [
    ("PUT /v1/kv/a HTTP/1.1\r\nHost: h\r\nContent-Length: 16\r\n\r\nGET / HTTP/1.1\n\n", "200", "true"),
    ("GET /v1/kv/a?raw HTTP/1.1\r\nHost: h\r\nConnection: keep-alive\r\n\r\n", "200", "GET / HTTP/1.1\n\n"),
    ("PUT /v1/kv/a HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n3\r\ntwo\r\n0\r\n\r\n", "200", "true"),
    ("GET /v1/kv/a?raw&index=999999&wait=10ms HTTP/1.1\r\nHost: h\r\n\r\n", "200", "two"),
    ("GET /v1/kv/none HTTP/1.1\r\nHost: h\r\n\r\n", "404", "\r\n\r\n"),
    ("GET /v1//kv/a HTTP/1.1\r\nHost: h\r\n\r\n", "307", "</a>.\n\n"),
    ("GET /v1/kv/a?raw&index=1 HTTP/1.1\r\nHost: h\r\n\r\n", "200", "two"),
    ("HEAD /v1/kv/a HTTP/1.1\r\nHost: h\r\n\r\n", "405", "\r\n\r\n"),
    ("GET /v1/kv/a?raw&index=1 HTTP/1.1\r\nHost: h\r\n\r\n", "200", "two"),
    ("DELETE /v1/kv/a HTTP/1.1\r\nHost: h\r\nConnection: TE, Close\r\n\r\n", "200", "true"),
];

#[test]
fn responses_keep_their_order_however_the_requests_are_split() {
    let home = Home::dev();
    let agent = home.start();
    let requests = EXCHANGES.map(|(request, ..)| request).concat();
    for piece in [requests.len(), 100, 7, 1] {
        let mut stream = TcpStream::connect(agent.http).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        requests.as_bytes().chunks(piece).for_each(|bytes| stream.write_all(bytes).unwrap());
        let mut received = String::new();
        stream.read_to_string(&mut received).unwrap();
        let responses: Vec<&str> = received.split("HTTP/1.1 ").skip(1).collect();
        assert_eq!(responses.len(), EXCHANGES.len(), "{received}");
        for (response, (request, status, end)) in responses.into_iter().zip(EXCHANGES) {
            assert!(response.starts_with(status) && response.ends_with(end), "{request}{response}");
        }
    }
}
