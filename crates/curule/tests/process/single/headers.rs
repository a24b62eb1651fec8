//! All responses have the header `X-Content-Type-Options`, whichever code writes them.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::harness::{Home, Process};

/// Sends one request on a new connection and returns the raw response.
fn told(agent: &Process, request: &str) -> String {
    let mut stream = TcpStream::connect(agent.http).expect("the agent listens");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("it can be set");
    stream.write_all(request.as_bytes()).expect("the agent reads");
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).expect("the agent answers and closes");
    String::from_utf8_lossy(&answer).into_owned()
}

#[test]
fn every_response_has_nosniff() {
    let home = Home::dev().config("limits { http_max_conns_per_client = 3 }");
    let agent = home.start();
    let head = "Host: a\r\nConnection: close\r\n";
    agent.put("/v1/kv/page", "<script>alert(1)</script>").status(200);
    let index = agent.get("/v1/kv/page").send().index();
    let waits = format!("/v1/kv/page?raw&index={index}&wait=1ms");
    let mut codes = BTreeSet::new();
    for (method, path) in [
        ("GET", "/v1/kv/page?raw"),
        ("GET", "/v1/kv/missing"),
        ("GET", &waits),
        ("GET", "/v1/agent/self"),
        ("GET", "/v1/snapshot"),
        ("GET", "/v1/acl/tokens"),
        ("GET", "/v1/kv/a?index=x"),
        ("GET", "/v1//kv/page"),
        ("GET", "/nothing"),
        ("GET", "/"),
        ("GET", "/v1/kv/%07"),
        ("GET", "/v1/kv/%zz"),
        ("DELETE", "/v1/agent/self"),
        ("OPTIONS", "/v1/kv/page"),
        ("OPTIONS", "*"),
        ("HEAD", "/v1/kv/page"),
    ] {
        let answer = told(&agent, &format!("{method} {path} HTTP/1.1\r\n{head}\r\n"));
        assert!(answer.contains("\r\nX-Content-Type-Options: nosniff\r\n"), "{method} {path}: {answer}");
        codes.insert(answer.split(' ').nth(1).unwrap_or_default().to_owned());
    }
    for code in ["200", "307", "400", "401", "404", "405"] {
        assert!(codes.contains(code), "no {code} among {codes:?}");
    }
    // This one is written before any request is read.
    let held: Vec<TcpStream> = (0..3).map(|_| TcpStream::connect(agent.http).expect("the agent listens")).collect();
    let mut refused = TcpStream::connect(agent.http).expect("the agent listens");
    refused.set_read_timeout(Some(Duration::from_secs(20))).expect("it can be set");
    let mut answer = String::new();
    refused.read_to_string(&mut answer).expect("the agent says why");
    assert!(
        answer.starts_with("HTTP/1.1 429 ") && answer.contains("\r\nX-Content-Type-Options: nosniff\r\n"),
        "{answer}"
    );
    drop(held);
}
