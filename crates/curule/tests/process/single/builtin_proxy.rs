//! `connect proxy`: traffic between two services, and everything that must stop it or must not.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;

use conformance::{Agent, free_port, json};
use nix::sys::signal::Signal;

use crate::harness::{Home, Process, WAIT_TIMEOUT, wait_until};

/// Starts a service that returns what it receives, and returns its port.
fn echo_service() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let port = listener.local_addr().expect("it is bound").port();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            std::thread::spawn(move || io::copy(&mut &stream, &mut &stream));
        }
    });
    port
}

fn proxy(home: &Home, agent: &Agent, flags: &str) -> Process {
    let ready = || home.log().matches("ready to serve").count();
    let before = ready();
    let line = format!("connect proxy -http-addr={} {flags}", agent.http);
    let process =
        home.spawn(Agent::at(agent.http, None), Command::new(env!("CARGO_BIN_EXE_curule")).args(line.split(' ')));
    wait_until("the proxy is ready", || ready() > before);
    process
}

fn echoes(mut stream: &TcpStream) -> bool {
    let mut reply = [0; 5];
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("the timeout is not zero");
    stream.write_all(b"hello").and_then(|()| stream.read_exact(&mut reply)).is_ok() && reply == *b"hello"
}

/// A new connection, if it reaches the service.
fn reach(port: u16) -> Option<TcpStream> {
    TcpStream::connect(("127.0.0.1", port)).ok().filter(echoes)
}

/// Runs `db` behind a proxy that registers itself; returns the proxy and its public port.
fn database(home: &Home, agent: &Agent) -> (Process, u16) {
    let port = free_port();
    let process = proxy(
        home,
        agent,
        &format!("-service=db -register -listen=127.0.0.1:{port} -service-addr=127.0.0.1:{}", echo_service()),
    );
    wait_until("it is in the catalog", || agent.get("/v1/health/connect/db?passing").json() != json!([]));
    (process, port)
}

/// Adds an instance to the catalog that claims to be this service.
fn announce(agent: &Agent, service: &str, port: u16) {
    let service = json!({"Service": service, "Port": port, "Connect": {"Native": true}});
    agent
        .put_json("/v1/catalog/register", &json!({"Node": "other", "Address": "127.0.0.1", "Service": service}))
        .status(200);
}

#[test]
fn open_connections_survive_every_change() {
    let home = Home::dev();
    let agent = home.start();
    let _db = database(&home, &agent);
    let (public, first, second) = (free_port(), free_port(), free_port());
    let register = |port: u16| {
        let sidecar = json!({"Address": "127.0.0.1", "Port": public, "Proxy": {"Upstreams": [{"DestinationName": "db", "LocalBindPort": port}]}});
        agent
            .put_json(
                "/v1/agent/service/register",
                &json!({"Name": "web", "Port": 80, "Connect": {"SidecarService": sidecar}}),
            )
            .status(200);
    };
    register(first);
    let _web = proxy(&home, &agent, "-sidecar-for=web");
    let mut open = reach(first).expect("traffic is allowed by default");

    for action in ["deny", "allow"] {
        let entry = json!({"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": action}]});
        agent.put_json("/v1/config", &entry).status(200);
        wait_until(action, || reach(first).is_some() == (action == "allow"));
    }
    register(second);
    wait_until("the listener has moved", || reach(second).is_some() && reach(first).is_none());
    announce(&agent, "db", free_port());
    assert!((0..10).all(|_| reach(second).is_some()), "an instance that is down is skipped");

    // Without cross-signing, only a proxy that follows the roots accepts the certificates of the new CA.
    let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
    let rotation = json!({"Provider": "consul", "Config": {"PrivateKey": key}, "ForceWithoutCrossSigning": true});
    agent.put_json("/v1/connect/ca/configuration", &rotation).status(200);
    let third = free_port();
    let _api = proxy(&home, &agent, &format!("-service=api -upstream=db:{third}"));
    wait_until("the new root is trusted", || reach(third).is_some() && reach(second).is_some());

    agent.crash();
    assert!(reach(second).is_none(), "nothing new is allowed without the agent");
    open.write_all(b"last words").unwrap();
    open.shutdown(Shutdown::Write).unwrap();
    assert_eq!(io::read_to_string(open).unwrap(), "last words");
}

#[test]
fn peers_must_prove_their_identity() {
    let (home, foreign_home) = (Home::dev(), Home::dev());
    let (agent, foreign) = (home.start(), foreign_home.start());
    let (db, public) = database(&home, &agent);
    assert!(reach(public).is_none(), "plain TCP");

    announce(&agent, "bank", public);
    agent.post("/v1/query", r#"{"Name": "nearest", "Service": {"Service": "db"}}"#).status(200);
    let (bank, query, outside) = (free_port(), free_port(), free_port());
    let _web = proxy(&home, &agent, &format!("-service=web -upstream=bank:{bank} -upstream=nearest.query:{query}"));
    assert!(reach(query).is_some());
    assert!(reach(bank).is_none(), "db is not bank");
    wait_until("the cause is logged", || home.log().contains("peer certificate mismatch"));

    announce(&foreign, "db", public);
    let _stranger = proxy(&foreign_home, &foreign, &format!("-service=web -upstream=db:{outside}"));
    assert!(reach(outside).is_none(), "another CA");

    assert_eq!(db.end(Signal::SIGTERM), 0);
    agent.get("/v1/agent/service/db-proxy").status(404);
}

#[test]
fn a_proxy_that_cannot_work_ends_with_the_cause() {
    let home = Home::dev().config(r#"acl { enabled = true default_policy = "deny" }"#);
    let agent = home.start_alone();
    for (flags, cause) in [
        ("-service=web", "Permission denied"),
        ("-sidecar-for=web", "No sidecar proxy registered for web"),
        ("-upstream=db:1", "-service or -proxy-id must be specified"),
        ("-service=web -upstream=db:70000", "does not end in a port"),
        ("-service=web -listen=:1", "-service-addr must be specified"),
        ("-service=web -register", "-register may only be specified"),
    ] {
        let line = format!("connect proxy -http-addr={} {flags}", agent.http);
        let mut process =
            home.spawn(Agent::at(agent.http, None), Command::new(env!("CARGO_BIN_EXE_curule")).args(line.split(' ')));
        assert_eq!(process.wait(), 1, "{flags}");
        assert!(home.log().lines().any(|line| !line.contains("agent.http") && line.contains(cause)), "{flags}");
    }
}
