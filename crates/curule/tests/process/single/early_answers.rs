//! Clients receive responses that are sent before their request's body was read, even while they are still sending it.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::harness::Home;

/// More than the buffers between client and agent hold.
const SIZE: usize = 24 << 20;

/// Sends the whole request before it reads anything, as simple clients do. Returns the response and whether the
/// connection can be used again.
#[track_caller]
fn send(to: SocketAddr, method: &str, path: &str, is_chunked: bool) -> (String, bool) {
    let mut stream = TcpStream::connect(to).expect("the agent accepts");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("the socket takes a timeout");
    let length = if is_chunked { "Transfer-Encoding: chunked".to_owned() } else { format!("Content-Length: {SIZE}") };
    let head = format!("{method} {path} HTTP/1.1\r\nHost: a\r\n{length}\r\n\r\n");
    let mut body = vec![b'v'; SIZE];
    if is_chunked {
        body = [format!("{SIZE:x}\r\n").into_bytes(), body, b"\r\n0\r\n\r\n".to_vec()].concat();
    }
    stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(&body)).expect("the agent reads to the end");
    let answer = answer(&mut stream).expect("it is answered");
    let again = stream.write_all(b"GET /v1/status/leader HTTP/1.1\r\nHost: a\r\n\r\n");
    let is_kept = again.is_ok() && self::answer(&mut stream).is_some_and(|answer| answer.starts_with("HTTP/1.1 200 "));
    (answer, is_kept)
}

/// Reads one response that has a length.
fn answer(stream: &mut TcpStream) -> Option<String> {
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).ok()?;
        answer.push(byte[0]);
    }
    let head = String::from_utf8(answer).ok()?;
    let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: "))?.parse().ok()?;
    let mut body = vec![0; length];
    stream.read_exact(&mut body).ok()?;
    Some(head + &String::from_utf8(body).ok()?)
}

#[test]
fn clients_that_are_still_sending_see_the_answer() {
    let home = Home::dev().config(r#"http_config { block_endpoints = ["v1/event"] }"#);
    let agent = home.start();
    for (method, path, status, text) in [
        ("PUT", "/v1/kv/a", 413, "too large, max size: 524288 bytes"),
        ("PUT", "/v1/event/fire/a", 403, "Endpoint is blocked by agent configuration"),
        ("PUT", "/v1/nowhere", 404, "Invalid URL path"),
        ("PATCH", "/v1/kv/a", 405, "method PATCH not allowed"),
        ("PUT", "/v1/kv/", 400, "Missing key name"),
        ("PUT", "/v1/kv/a?cas=x", 500, "invalid syntax"),
        ("PUT", "/v1/catalog/register", 413, ""),
    ] {
        for is_chunked in [false, true] {
            let (answer, is_kept) = send(agent.http, method, path, is_chunked);
            assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{method} {path}: {answer}");
            assert!(answer.contains(text), "{method} {path}: {answer}");
            assert!(is_kept, "{method} {path}: the connection was closed");
        }
    }
}

/// A client that first asks whether the body is wanted does not have to send it.
#[test]
fn a_body_that_is_held_back_is_not_asked_for() {
    let agent = Home::dev().start();
    let mut stream = TcpStream::connect(agent.http).expect("the agent accepts");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("the socket takes a timeout");
    let head = format!("PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: {SIZE}\r\nExpect: 100-continue\r\n\r\n");
    stream.write_all(head.as_bytes()).expect("the agent takes it");
    let answer = answer(&mut stream).expect("it is answered");
    assert!(answer.starts_with("HTTP/1.1 413 "), "{answer}");
}
