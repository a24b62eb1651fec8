//! The timeouts of `http_config`. Each test shortens one; the others are longer than the test waits.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::harness::{Home, Process, WAIT_TIMEOUT, wait_until};

fn agent(timeout: &str) -> (Home, Process) {
    let home = Home::dev()
        .config(r#"http_config { read_header_timeout = "1h" } limits { kv_max_value_size = 33554432 }"#)
        .config(&format!("http_config {{ {timeout} }}"));
    let agent = home.start();
    (home, agent)
}

fn send(agent: &Process, bytes: &str) -> TcpStream {
    let mut stream = TcpStream::connect(agent.http).expect("the agent accepts");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("the socket takes a timeout");
    stream.write_all(bytes.as_bytes()).expect("the agent reads");
    stream
}

fn until_closed(mut stream: TcpStream) -> String {
    let mut received = String::new();
    stream.read_to_string(&mut received).expect("the agent closes the connection");
    received
}

#[test]
fn a_head_must_arrive_in_time() {
    let (_home, agent) = agent(r#"read_header_timeout = "1s""#);
    for stream in ["", "GET /v1/status/leader HTTP/1.1\r\n"].map(|sent| send(&agent, sent)) {
        assert_eq!(until_closed(stream), "");
    }
}

#[test]
fn a_body_must_arrive_in_time() {
    let (_home, agent) = agent(r#"read_timeout = "1s""#);
    let response = until_closed(send(&agent, "PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nv"));
    assert!(response.starts_with("HTTP/1.1 408 "), "{response}");
    agent.get("/v1/kv/a").status(404);
}

#[test]
fn a_response_must_be_read_in_time_but_queries_may_block_longer() {
    let (_home, agent) = agent(r#"write_timeout = "1s""#);
    // Larger than the buffers of the kernel.
    agent.put("/v1/kv/large", vec![b'v'; 16 << 20]).status(200);
    let mut unread = send(&agent, "GET /v1/kv/large?raw HTTP/1.1\r\nHost: a\r\n\r\n");
    agent.get("/v1/catalog/services?index=1000000&wait=2s").status(200);
    wait_until("the agent closes the connection", || unread.write_all(b"\r\n").is_err());
}

#[test]
fn idle_connections_are_closed() {
    let (_home, agent) = agent(r#"idle_timeout = "10s""#);
    let request = |query| send(&agent, &format!("GET /v1/catalog/services?{query} HTTP/1.1\r\nHost: a\r\n\r\n"));
    for stream in ["", "index=1000000&wait=10ms"].map(request) {
        assert!(until_closed(stream).starts_with("HTTP/1.1 200 "));
    }
}
