//! Clients that disappear without closing their connections, as in a network outage, do not count against the limit
//! forever.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::harness::{Home, wait_until};
use crate::netns::{in_own_network, run};

const CONNECTIONS: usize = 8;

/// Opens a connection and sends a request.
fn ask(to: SocketAddr, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(to).expect("the agent accepts");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("the socket takes a timeout");
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes()).expect("the agent takes it");
    stream
}

fn is_answered(stream: &mut TcpStream) -> bool {
    let mut part = [0; 1024];
    stream.read(&mut part).is_ok_and(|count| part[..count].starts_with(b"HTTP/1.1 200 "))
}

#[test]
fn an_outage_leaves_no_connections_behind() {
    in_own_network(|net| {
        let node = net.node(1);
        // Otherwise the kernel tries for a quarter of an hour to deliver what was written.
        node.run("sysctl -qw net.ipv4.tcp_retries2=2");
        let home = node.houses(Home::dev()).config(&format!("limits {{ http_max_conns_per_client = {CONNECTIONS} }}"));
        let agent = home.start();
        let index = agent.get("/v1/catalog/services").send().index();
        let blocked = format!("/v1/catalog/services?index={index}&wait=1s");
        let mut held = Vec::new();
        wait_until("all places are taken", || {
            held.clear();
            held.extend((0..CONNECTIONS).map(|_| ask(agent.http, "/v1/status/leader")));
            held.iter_mut().all(is_answered)
        });
        for stream in &mut held {
            stream.write_all(format!("GET {blocked} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes()).expect("it is taken");
        }
        run("ip link set control1 down");
        let open = || node.run(&format!("ss -Htn state established sport = :{}", agent.http.port()));
        wait_until("the agent has given them up", || open().is_empty());
        run("ip link set control1 up");
        // An ARP request from the time of the outage may still fail. A closed port tests the path without taking a place.
        wait_until("the node is reachable", || {
            TcpStream::connect((agent.http.ip(), 1)).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
        });
        let mut again: Vec<TcpStream> = (0..CONNECTIONS).map(|_| ask(agent.http, "/v1/status/leader")).collect();
        assert!(again.iter_mut().all(is_answered), "places are still taken");
    });
}
