//! systemd is told when the agent is ready, reloads and stops: otherwise it kills units with `Type=notify`.

use std::io::ErrorKind;
use std::os::unix::net::UnixDatagram;

use conformance::free_port;
use nix::sys::signal::Signal;

use crate::fixture::{client, client_home, lan};
use crate::harness::{Home, WAIT_TIMEOUT, wait_until};

/// The socket on which systemd would listen.
struct Notify(UnixDatagram);

impl Notify {
    /// Creates the socket, and a home whose agent is told about it.
    fn for_agent(home: Home) -> (Self, Home) {
        let path = home.path().join("notify");
        let socket = UnixDatagram::bind(&path).expect("the home can be written");
        socket.set_read_timeout(Some(WAIT_TIMEOUT * 2)).expect("the socket takes a timeout");
        let variable = format!("NOTIFY_SOCKET={}", path.display());
        (Notify(socket), home.under(&["env", &variable]))
    }

    #[track_caller]
    fn next(&self) -> String {
        let mut message = [0; 200];
        let length = self.0.recv(&mut message).expect("the agent says something");
        String::from_utf8_lossy(&message[..length]).into_owned()
    }

    /// Whether the agent has sent no further messages.
    fn is_silent(&self) -> bool {
        self.0.set_nonblocking(true).expect("the socket is ours");
        let received = self.0.recv(&mut [0; 200]);
        self.0.set_nonblocking(false).expect("the socket is ours");
        received.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }
}

#[test]
fn a_single_server_is_ready_at_once_and_says_what_it_does() {
    let (notify, home) = Notify::for_agent(Home::durable().config(""));
    let agent = home.start();
    assert_eq!(notify.next(), "READY=1");
    for config in ["", "no such key = 1"] {
        // A failed reload must also report readiness, because systemd waits for it.
        home.write("config1.hcl", config);
        agent.signal(Signal::SIGHUP);
        let reloading = notify.next();
        let since_boot = reloading.strip_prefix("RELOADING=1\nMONOTONIC_USEC=").expect(&reloading);
        assert!(since_boot.parse::<u64>().is_ok_and(|micros| micros > 0), "{reloading}");
        assert_eq!(notify.next(), "READY=1");
    }
    agent.end(Signal::SIGTERM);
    assert_eq!(notify.next(), "STOPPING=1");
    assert!(notify.is_silent());
}

#[test]
fn an_agent_with_retry_join_is_ready_after_joining() {
    let port = free_port();
    let client = Home::bare().flag(format!("-retry-join=127.0.0.1:{port}")).flag("-retry-interval=1s");
    let data = format!("-data-dir={}", client.data_dir().display());
    let (notify, client) = Notify::for_agent(client.flag(data));
    let agent = client.start_alone();
    // The reload runs after everything else that the start has left to do.
    agent.put("/v1/agent/reload", "").status(200);
    assert!(notify.is_silent(), "the agent says that it is ready before it has joined");
    let server = Home::durable().flag(format!("-serf-lan-port={port}"));
    let _server = server.start();
    assert_eq!(notify.next(), "READY=1");
}

/// A client agent whose `retry_join` names a port on which nothing listens.
fn without_servers() -> (Notify, Home) {
    Notify::for_agent(client_home("c1", "", &[]).flag(format!("-retry-join=127.0.0.1:{}", free_port())))
}

#[test]
fn an_agent_that_cannot_join_is_ready_all_the_same_and_says_so() {
    let (notify, home) = without_servers();
    let agent = home.start_alone();
    assert_eq!(notify.next(), "READY=1\nSTATUS=Serving, but still trying to join the cluster");

    let (_home, peer) = client("c2", "", &[]);
    peer.put(format!("/v1/agent/join/{}", lan(&agent)), "").status(200);
    assert_eq!(notify.next(), "STATUS=");
}

#[test]
fn an_agent_that_rejoins_after_a_crash_is_ready() {
    let (_home, peer) = client("c2", "", &[]);
    let (notify, home) = without_servers();
    let home = home.flag(format!("-serf-lan-port={}", free_port()));
    let agent = home.start_alone();
    agent.put(format!("/v1/agent/join/{}", lan(&peer)), "").status(200);
    assert_eq!(notify.next(), "READY=1");

    let snapshot = home.data_dir().join("serf/local.snapshot");
    wait_until("the peer is saved", || std::fs::read_to_string(&snapshot).is_ok_and(|text| text.contains("alive: c2")));
    agent.crash();

    let _agent = home.start_alone();
    assert_eq!(notify.next(), "READY=1");
}
