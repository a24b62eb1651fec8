//! A server without free file descriptors continues to work, and recovers when there are some again.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Command;

use crate::harness::{Home, Process, WAIT_TIMEOUT};

/// More than fits into the current segment of the log.
const VALUES: usize = 40;

/// Sets the limit of file descriptors. Those that are open stay open, even above the limit.
fn limit(agent: &Process, files: usize) {
    let (pid, files) = (agent.pid.to_string(), format!("--nofile={files}:"));
    let status = Command::new("prlimit").args(["--pid", &pid, &files]).status().expect("prlimit is there");
    assert!(status.success(), "prlimit {files}: {status}");
}

/// Writes a key over a connection that is already open; returns the status line and body.
fn put(stream: &mut BufReader<TcpStream>, key: &str, value: &str) -> (String, String) {
    let head = format!("PUT /v1/kv/{key} HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", value.len());
    let sent = stream.get_mut().write_all(head.as_bytes()).and_then(|()| stream.get_mut().write_all(value.as_bytes()));
    sent.expect("the agent takes it");
    let (mut status, mut length) = (String::new(), 0);
    stream.read_line(&mut status).expect("the agent answers");
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).expect("the agent answers");
        if line.trim().is_empty() {
            break;
        }
        if let Some((_, value)) = line.split_once(':').filter(|(name, _)| name.eq_ignore_ascii_case("content-length")) {
            length = value.trim().parse().expect("it is a number");
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).expect("the agent answers");
    (status, String::from_utf8_lossy(&body).into_owned())
}

#[test]
fn a_server_without_descriptors_goes_on() {
    let home = Home::durable().config(
        r#"
        raft_snapshot_threshold = 10
        raft_snapshot_interval = "100ms"
        raft_trailing_logs = 2"#,
    );
    let agent = home.start();
    let stream = TcpStream::connect(agent.http).expect("the agent accepts");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("the socket takes a timeout");
    let mut writer = BufReader::new(stream);
    assert!(put(&mut writer, "first", "v").0.contains(" 200 "));

    // The first few numbers are in use: nothing can be opened any more.
    limit(&agent, 3);
    let value = "v".repeat(500_000);
    for key in 0..VALUES {
        let (status, body) = put(&mut writer, &format!("k{key}"), &value);
        assert!(status.contains(" 200 ") && body == "true", "key {key}: {status}{body}");
    }
    limit(&agent, 1024);
    assert_ne!(agent.get("/v1/status/leader").json(), "");
    agent.put("/v1/kv/last", "v").expect(200, "true");
    agent.crash();
    let agent = home.start();
    for key in 0..VALUES {
        agent.get(format!("/v1/kv/k{key}?raw")).expect(200, &value);
    }
    agent.get("/v1/kv/last?raw").expect(200, "v");
}

#[test]
fn more_connections_than_the_soft_limit_may_be_configured() {
    let home = Home::dev().config("limits { http_max_conns_per_client = 2000 }");
    let home = home.under(&["sh", "-c", "ulimit -Sn 1024 && exec \"$@\"", "limited"]);
    home.start().get("/v1/status/leader").status(200);
}
