//! Limits for one client: connections, time for a head or a body, size of a body. Waiting for a response is not
//! limited.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use nix::unistd::Pid;
use socket2::{Domain, Socket, Type};

use crate::harness::{Home, wait_until};

const CONNECTIONS: usize = 8;
const TIMEOUTS: &str = r#"http_config { read_header_timeout = "3s" read_timeout = "3s" write_timeout = "3s" }"#;
/// A test that waits longer than this has failed.
const TOO_LONG: Duration = Duration::from_secs(50);

/// Together more than the buffers between client and agent hold.
const LARGE_VALUES: usize = 48;
const LARGE_VALUE: usize = 512 * 1024;

/// The largest body here; an agent that buffered it would grow by as much.
const HUGE_MIB: u64 = 96;

/// A keep-alive connection after one request.
fn kept(to: SocketAddr) -> TcpStream {
    let mut stream = connect(to);
    stream.write_all(b"GET /v1/status/leader HTTP/1.1\r\nHost: a\r\n\r\n").expect("the agent takes it");
    let mut part = [0; 1024];
    let count = stream.read(&mut part).expect("the agent answers");
    assert!(part[..count].starts_with(b"HTTP/1.1 200 "), "{}", String::from_utf8_lossy(&part[..count]));
    stream
}

fn connect(to: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(to).expect("the agent accepts");
    stream.set_read_timeout(Some(TOO_LONG)).expect("the socket takes a timeout");
    stream
}

#[test]
fn excess_connections_are_rejected_and_slots_are_freed() {
    let home = Home::dev().config(&format!("limits {{ http_max_conns_per_client = {CONNECTIONS} }}"));
    let agent = home.start();
    let index = agent.get("/v1/catalog/services").send().index();
    for round in 0..3 {
        // The connections that checked whether the agent is ready may still be open.
        let mut held = Vec::new();
        wait_until("all connections are ours", || {
            held.clear();
            held.extend((0..CONNECTIONS).map(|_| connect(agent.http)));
            held.iter_mut().all(is_served)
        });
        let mut refused = String::new();
        connect(agent.http).read_to_string(&mut refused).expect("the refusal is sent whole");
        assert!(refused.starts_with("HTTP/1.1 429 Too Many Requests\r\n"), "{refused:?}");
        assert!(refused.contains("too many concurrent connections"), "{refused:?}");
        // A client is no longer counted after it has disconnected, whatever it was doing.
        let last_words = match round {
            0 => String::new(),
            1 => "PUT /v1/kv/x HTTP/1.1\r\nContent-".to_owned(),
            _ => format!("GET /v1/catalog/services?index={index}&wait=300s HTTP/1.1\r\nHost: a\r\n\r\n"),
        };
        held.iter_mut().for_each(|stream| stream.write_all(last_words.as_bytes()).expect("the agent takes it"));
        if round == 2 {
            // Parked queries hold their connections as others do.
            assert!(!is_served(&mut connect(agent.http)));
        }
    }
    wait_until("the last ones are forgotten", || {
        let mut stream = connect(agent.http);
        is_served(&mut stream)
    });
}

/// Many addresses with few connections each cannot take the files that the agent needs for itself.
#[test]
fn all_clients_together_leave_files_for_the_agent() {
    const FILES: usize = 600;
    let home = Home::durable().under(&["prlimit", &format!("--nofile={FILES}:{FILES}")]);
    let agent = home.start();
    let mut held: Vec<TcpStream> = Vec::new();
    let mut refused = String::new();
    for number in 0..FILES {
        let from = SocketAddr::from(([127, 0, 1, (number % 100) as u8], 0));
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("the test has files");
        socket.bind(&from.into()).and_then(|()| socket.connect(&agent.http.into())).expect("the agent accepts");
        let mut stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(TOO_LONG)).expect("the socket takes a timeout");
        if is_served(&mut stream) {
            held.push(stream);
            continue;
        }
        drop(stream);
        connect(agent.http).read_to_string(&mut refused).expect("the refusal is sent whole");
        break;
    }
    assert!(refused.starts_with("HTTP/1.1 503 Service Unavailable\r\n"), "after {}: {refused:?}", held.len());
    assert!(held.len() > FILES / 4 && held.len() < FILES * 3 / 4, "{}", held.len());
    // The agent can still open the files and connections that it needs for itself.
    assert_eq!(agent.dig("n1.node.consul", "A").tcp().ask().code, 0);
    assert!(is_served(&mut held[0]));
    held.clear();
    wait_until("there is room again", || is_served(&mut connect(agent.http)));
}

/// Whether a request on this connection is served rather than rejected.
fn is_served(stream: &mut TcpStream) -> bool {
    let mut part = [0; 1024];
    let asked = stream.write_all(b"GET /v1/status/leader HTTP/1.1\r\nHost: a\r\n\r\n");
    asked.is_ok() && stream.read(&mut part).is_ok_and(|count| part[..count].starts_with(b"HTTP/1.1 200 "))
}

/// Sends `begin`, then repeats `drop` until the agent ends the connection. Returns how long that took, and the
/// response.
fn drip(to: SocketAddr, begin: &str, drop: &str) -> (Duration, String) {
    let start = Instant::now();
    let mut stream = connect(to);
    stream.set_read_timeout(Some(Duration::from_secs(1))).expect("the socket takes a timeout");
    stream.write_all(begin.as_bytes()).expect("the agent takes it");
    let mut answer = Vec::new();
    let mut part = [0; 1024];
    while start.elapsed() < TOO_LONG {
        // The end shows as an error of either direction, or as nothing more to read.
        match stream.read(&mut part) {
            Ok(0) => break,
            Ok(count) => answer.extend_from_slice(&part[..count]),
            Err(error) if matches!(error.kind(), std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut) => {}
            Err(_) => break,
        }
        if stream.write_all(drop.as_bytes()).is_err() {
            break;
        }
    }
    (start.elapsed(), String::from_utf8_lossy(&answer).into_owned())
}

#[test]
fn slow_clients_time_out_but_blocking_queries_do_not() {
    let home = Home::dev().config(TIMEOUTS);
    let agent = home.start();
    agent.put("/v1/kv/watched", "1").expect(200, "true");
    let index = agent.get("/v1/kv/watched").send().index();
    for number in 0..LARGE_VALUES {
        agent.put(format!("/v1/kv/large/{number}"), "v".repeat(LARGE_VALUE)).expect(200, "true");
    }
    let to = agent.http;

    // Clients keep connections for minutes, and one that is just being closed would cost them a request.
    let mut idle = kept(to);
    let mut parked = connect(to);
    let request = format!("GET /v1/kv/watched?index={index} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    parked.write_all(request.as_bytes()).expect("the agent takes it");

    // The agent starts to wait only when it has encoded the response, which takes long on a busy machine.
    let mut deaf = connect(to);
    deaf.write_all(b"GET /v1/kv/large?recurse HTTP/1.1\r\nHost: a\r\n\r\n").expect("the agent takes it");
    deaf.peek(&mut [0]).expect("the response begins");

    std::thread::scope(|scope| {
        let head = scope.spawn(move || drip(to, "GET /v1/status/leader HTTP/1.1\r\nHost: a\r\n", "X-Slow: 1\r\n"));
        let silent = scope.spawn(move || drip(to, "GET /v1/sta", ""));
        let body = scope.spawn(move || drip(to, "PUT /v1/kv/slow HTTP/1.1\r\nContent-Length: 9\r\n\r\nx", ""));

        for (what, dropped) in [("a slow head", head), ("half a head", silent), ("half a body", body)] {
            let (after, answer) = dropped.join().expect("it does not panic");
            assert!(after < TOO_LONG, "{what} was borne with for {after:?}");
            assert!(!answer.starts_with("HTTP/1.1 200 "), "{what}: {answer}");
        }
    });
    wait_until("a client that does not read is dropped", || deaf.write_all(b"\r\n").is_err());

    // These two have now waited longer than all that were dropped.
    assert!(is_served(&mut idle), "an idle connection was closed");
    agent.put("/v1/kv/watched", "2").expect(200, "true");

    let mut answer = String::new();
    parked.read_to_string(&mut answer).expect("it is answered");
    assert!(answer.starts_with("HTTP/1.1 200 ") && answer.contains("\"Mg==\""), "{answer}");
    agent.get("/v1/kv/slow").status(404);
}

#[test]
fn bodies_are_capped_with_and_without_a_length() {
    let home = Home::dev();
    let agent = home.start();
    let value = |size: usize| "v".repeat(size);
    let most = 512 * 1024;
    agent.put("/v1/kv/most", value(most)).expect(200, "true");
    agent.put("/v1/kv/most", value(most)).chunked().expect(200, "true");
    let huge = usize::try_from(HUGE_MIB << 20).expect("it fits");
    let before = peak_mib(agent.pid);
    for chunked in [false, true] {
        let sized = |path: &str, size: usize| {
            let call = agent.put(path, value(size));
            if chunked { call.chunked() } else { call }
        };
        sized("/v1/kv/over", most + 1).status(413).contains("too large, max size: 524288 bytes");
        sized("/v1/kv/over", huge).status(413);
        sized("/v1/txn", most + 1).status(413);
        for path in ["/v1/catalog/register", "/v1/agent/service/register", "/v1/session/create", "/v1/event/fire/e"] {
            let answer = sized(path, 5 << 20).send();
            assert!((400..500).contains(&answer.code), "{path}: {} {}", answer.code, answer.text());
        }
    }
    agent.get("/v1/kv/over").status(404);
    let grown = peak_mib(agent.pid) - before;
    assert!(grown < HUGE_MIB / 2, "refusing bodies took {grown} MiB on top of {before}");
}

/// The most memory that a process ever held.
fn peak_mib(pid: Pid) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the agent runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("the kernel counts it");
    line.split_whitespace().next().and_then(|kib| kib.parse::<u64>().ok()).expect("it is a number") / 1024
}
