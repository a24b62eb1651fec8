//! The gRPC ports: when they are open, TLS, and the limit of connections.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use conformance::free_port;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::harness::{Home, WAIT_TIMEOUT, wait_until};
use crate::netns::in_own_network;
use crate::single::https::certify;

/// A connection on which the agent has begun to speak HTTP/2.
fn connect(port: u16) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).ok()?;
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").ok()?;
    let mut head = [0; 9];
    stream.read_exact(&mut head).ok()?;
    let is_settings_frame = head[3] == 4;
    is_settings_frame.then_some(stream)
}

/// Gives the agents of a home a certificate for gRPC. `ca.pem` is its authority.
pub(crate) fn with_certificate(home: Home, settings: &str) -> Home {
    certify(&home);
    let [cert, key, ca] = ["server.pem", "server.key", "ca.pem"].map(|name| home.path().join(name));
    home.config(&format!("tls {{ grpc {{ cert_file = {cert:?} key_file = {key:?} ca_file = {ca:?} {settings} }} }}"))
}

#[test]
fn connections_of_a_client_are_limited() {
    let port = free_port();
    let home = Home::dev().flag(format!("-grpc-port={port}")).config("limits { grpc_max_conns_per_client = 2 }");
    let agent = home.start();
    let mut open = vec![connect(port).unwrap(), connect(port).unwrap()];
    assert!(connect(port).is_none());
    open.pop();
    open.push(conformance::eventually("a closed connection to make room", || connect(port)));
    home.write("config1.hcl", "limits { grpc_max_conns_per_client = 3 }");
    agent.signal(Signal::SIGHUP);
    wait_until("the new limit applies", || connect(port).is_some());
}

#[test]
fn the_tls_port_follows_its_settings() {
    for (settings, is_admitted) in [("", true), ("verify_incoming = true", false)] {
        let port = free_port();
        let home = with_certificate(Home::dev().flag(format!("-grpc-tls-port={port}")), settings);
        let agent = home.start();
        assert!(connect(port).is_none(), "plain text is served");
        // The agent's own gRPC check is a client without a certificate.
        let check = json!({"Name": "c", "GRPC": format!("127.0.0.1:{port}"), "GRPCUseTLS": true,
            "TLSSkipVerify": true, "Interval": "1s"});
        agent.put_json("/v1/agent/check/register", &check).status(200);
        let output = || -> Value { agent.get("/v1/agent/checks").json()["c"]["Output"].take() };
        wait_until("the check has run", || output() != "");
        assert_eq!(output().to_string().contains("unknown service grpc.health.v1.Health"), is_admitted, "{}", output());
    }
}

#[test]
fn only_a_default_port_may_be_in_use() {
    in_own_network(|_| {
        let _taken = [8502, 9502].map(|port| TcpListener::bind(("127.0.0.1", port)).unwrap());
        let home = Home::dev().flag("-grpc-port=8502");
        let _agent = home.start();
        home.logged("a default gRPC port is in use");
        let said = Home::dev().flag("-grpc-port=9502").refused();
        assert!(said.contains("listen tcp 127.0.0.1:9502: bind: address already in use"), "{said}");
    });
}
