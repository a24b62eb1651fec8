//! Where HTTP/1 requests end: several on one connection, split anywhere, refused, or followed by a half-close.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use crate::fixture::{Fixture, client};
use crate::harness::{Home, Process, WAIT_TIMEOUT, wait_until};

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

fn send(agent: &Process, bytes: &str) -> TcpStream {
    let mut stream = TcpStream::connect(agent.http).expect("the agent accepts");
    stream.set_nodelay(true).and_then(|()| stream.set_read_timeout(Some(WAIT_TIMEOUT))).expect("it takes options");
    stream.write_all(bytes.as_bytes()).expect("the agent reads");
    stream
}

fn until_closed(mut stream: TcpStream) -> String {
    let mut received = String::new();
    stream.read_to_string(&mut received).expect("the agent closes the connection");
    received
}

/// Sends the last bytes, closes the sending side, and reads all responses.
fn finish(mut stream: TcpStream, bytes: &str) -> String {
    stream.write_all(bytes.as_bytes()).and_then(|()| stream.shutdown(Shutdown::Write)).expect("the agent reads");
    until_closed(stream)
}

/// Reads up to the end of a head.
fn head(stream: &mut TcpStream) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("the agent answers");
        head.push(byte[0].into());
    }
    head
}

#[test]
fn responses_keep_their_order_however_the_requests_are_split() {
    let home = Home::dev();
    let agent = home.start();
    let requests = EXCHANGES.map(|(request, ..)| request).concat();
    for piece in [requests.len(), 100, 7, 1] {
        let mut stream = send(&agent, "");
        requests.as_bytes().chunks(piece).for_each(|bytes| stream.write_all(bytes).unwrap());
        let received = until_closed(stream);
        let responses: Vec<&str> = received.split("HTTP/1.1 ").skip(1).collect();
        assert_eq!(responses.len(), EXCHANGES.len(), "{received}");
        for (response, (request, status, end)) in responses.into_iter().zip(EXCHANGES) {
            assert!(response.starts_with(status) && response.ends_with(end), "{request}{response}");
        }
    }
}

#[test]
fn a_pipelined_body_is_stored_as_sent() {
    let home = Home::dev();
    let agent = home.start();
    let value = r#"{"a": "<b>"} "#.repeat(10);
    let put = format!("PUT /v1/kv/b HTTP/1.1\r\nHost: h\r\nContent-Length: {}\r\n\r\n", value.len());
    for late_bytes in [1, put.len(), value.len()] {
        let (early, late) = value.split_at(value.len() - late_bytes);
        let mut stream = send(&agent, &format!("GET /v1/kv/a|b HTTP/1.1\r\nHost: h\r\n\r\n{put}{early}"));
        assert!(head(&mut stream).starts_with("HTTP/1.1 404 "));
        let received = finish(stream, &format!("{late}GET /v1/kv/b?raw HTTP/1.1\r\nHost: h\r\n\r\n"));
        assert!(received.ends_with(&format!("\r\n\r\n{value}")), "{received}");
        agent.delete("/v1/kv/b").status(200);
    }
}

#[test]
fn quotes_in_a_url_work_after_any_request() {
    let home = Home::dev();
    let agent = home.start();
    let quoted = "GET /v1/catalog/services?filter=ServiceName==\"consul\" HTTP/1.1\r\nHost: h\r\n\r\n";
    for before in [
        quoted,
        "PUT /v1/kv/a HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n",
        "PUT /v1/kv/a HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\na\r\n",
    ] {
        let received = finish(send(&agent, before), quoted);
        assert_eq!(received.matches("HTTP/1.1 200 ").count(), 2, "{received}");
        assert!(received.rsplit("\r\n\r\n").next().unwrap().contains("\"consul\""), "{received}");
    }
}

#[test]
fn a_body_that_breaks_off_is_not_stored() {
    let home = Home::dev();
    let agent = home.start();
    for rest in [
        "Content-Length: 2\r\n\r\na",
        "Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n",
        "Transfer-Encoding: chunked\r\n\r\n1\r\na\r\nPUT /v1/kv/a HTTP/1.1\r\nHost: h\r\n\r\n",
    ] {
        let received = finish(send(&agent, "PUT /v1/kv/a HTTP/1.1\r\nHost: h\r\n"), rest);
        assert!(received.starts_with("HTTP/1.1 400 ") && received.matches("HTTP/1.1 ").count() == 1, "{received}");
        agent.get("/v1/kv/a").status(404);
    }
}

#[test]
fn a_body_that_is_held_back_is_asked_for() {
    let home = Home::dev();
    let agent = home.start();
    let mut stream =
        send(&agent, "PUT /v1/kv/a HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\n");
    assert_eq!(head(&mut stream), "HTTP/1.1 100 Continue\r\n\r\n");
    assert!(finish(stream, "vGET /v1/kv/a?raw HTTP/1.1\r\nHost: h\r\n\r\n").ends_with("\r\n\r\nv"));
}

#[test]
fn heads_that_consul_refuses_end_the_connection() {
    let home = Home::dev();
    let agent = home.start();
    for (headers, status, text) in [
        ("Host: h\r\nTransfer-Encoding: gzip, chunked", 501, "Unsupported transfer encoding"),
        ("Host: h\r\nTransfer-Encoding: chunked, chunked", 501, "Unsupported transfer encoding"),
        ("Host: a b", 400, "400 Bad Request: malformed Host header"),
        ("Host: h\r\nExpect: more", 417, ""),
        ("Host: h\r\nContent-Length: 1\r\nContent-Length: 2", 400, "400 Bad Request"),
        (&format!("Host: h\r\nA: {}", "a".repeat(2 << 20)), 431, "431 Request Header Fields Too Large"),
    ] {
        let received = until_closed(send(&agent, &format!("PUT /v1/kv/a HTTP/1.1\r\n{headers}\r\n\r\n0\r\n\r\n")));
        assert!(received.starts_with(&format!("HTTP/1.1 {status} ")), "{received}");
        assert!(received.ends_with(&format!("\r\n\r\n{text}")), "{received}");
    }
    agent.get("/v1/kv/a").status(404);
}

#[test]
fn a_half_closed_connection_gets_its_answer() {
    let cluster = Fixture::servers(3).start();
    let servers = &cluster.servers;
    let (_home, client) = client("client", "", servers);
    wait_until("the client knows servers", || client.put("/v1/kv/a", "v").send().code == 200);
    for agent in servers.iter().map(|(_, server)| server).chain([&client]) {
        for query in ["index=0", "index=1", "index=1&consistent", "index=999999&wait=500ms"] {
            let received = finish(send(agent, ""), &format!("GET /v1/kv/a?raw&{query} HTTP/1.1\r\nHost: h\r\n\r\n"));
            assert!(received.starts_with("HTTP/1.1 200 ") && received.ends_with("\r\n\r\nv"), "{query}: {received}");
        }
    }
}

#[test]
fn a_disconnect_ends_a_blocking_query_or_a_stream() {
    let home = Home::dev().config("limits { http_max_conns_per_client = 1 }");
    let agent = home.start();
    for target in ["/v1/kv/a?index=999999&wait=600s", "/v1/watch?key=a", "/v1/status/leader"] {
        // Only one connection is admitted, so the one before it must be gone.
        wait_until("the connection is admitted", || {
            let mut stream = send(&agent, "HEAD / HTTP/1.1\r\nHost: h\r\n\r\n");
            let is_admitted = !head(&mut stream).starts_with("HTTP/1.1 429 ");
            is_admitted && stream.write_all(format!("GET {target} HTTP/1.1\r\nHost: h\r\n\r\n\r\n").as_bytes()).is_ok()
        });
    }
}
