//! Recursors that are silent, or that lead back to the agent, cost no service lookup.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use conformance::{Agent, free_port, json};

use crate::fixture::Fixture;
use crate::harness::{Home, wait_until};
use crate::name_server::{self, Says, query, receive, send};

const SERVERS: &str = "consul.service.consul";

/// The timeout is longer than the test.
fn patient(recursor: SocketAddr) -> String {
    format!("recursors = [\"{recursor}\"]\ndns_config {{ recursor_timeout = \"1h\" }}")
}

/// Waits until the agent answers.
fn dns_address(agent: &Agent) -> SocketAddr {
    wait_until("the service resolves", || agent.dig(SERVERS, "A").ask().answer.len() == 1);
    let port = agent.get("/v1/agent/self").json()["DebugConfig"]["DNSPort"].as_u64().expect("it is a number");
    (Ipv4Addr::LOCALHOST, u16::try_from(port).expect("it is a port")).into()
}

#[test]
fn a_silent_zone_costs_no_lookup_over_udp() {
    let zone = |name: &str| if name == "db.test" { Says::address([10, 0, 0, 1]) } else { Says::Nothing };
    let config = patient(name_server::start(free_port(), zone));
    let cluster = Fixture::servers(1).clients(1).config(&config).start();
    let external = json!({"Node": "db", "Address": "db.test", "Service": {"Service": "db"}});
    cluster.servers[0].1.put_json("/v1/catalog/register", &external).status(200);

    for (home, agent) in [&cluster.clients[0], &cluster.servers[0]] {
        let address = dns_address(agent);
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        for _ in 0..60 {
            for id in 0..20 {
                socket.send_to(&query(id, "silent.test"), address).unwrap();
            }
            assert_eq!(agent.dig(SERVERS, "A").ask().answer.len(), 1);
        }

        home.logged("too many requests wait for recursors");
        assert_eq!(agent.dig(SERVERS, "A").tcp().ask().answer.len(), 1);
        assert_eq!(agent.dig("db.service.consul", "A").ask().answer.len(), 2);
    }
}

#[test]
fn a_silent_recursor_does_not_take_all_connections() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    // DNS gets 32 connections.
    let home = Home::dev().config(&patient(silent.local_addr().unwrap())).under(&["prlimit", "--nofile=512"]);
    let agent = home.start();
    let address = dns_address(&agent);

    for id in 0..50 {
        send(&mut TcpStream::connect(address).unwrap(), &query(id, "silent.test")).unwrap();
    }
    assert_eq!(agent.dig(SERVERS, "A").tcp().ask().answer.len(), 1);
}

#[test]
fn a_lookup_overtakes_recursion_on_its_connection() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let home = Home::dev().config(&patient(silent.local_addr().unwrap()));
    let agent = home.start();
    let mut stream = TcpStream::connect(dns_address(&agent)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();

    send(&mut stream, &query(1, "silent.test")).unwrap();
    send(&mut stream, &query(2, SERVERS)).unwrap();
    assert_eq!(receive(&mut stream).unwrap()[..2], [0, 2]);
}

#[test]
fn an_agent_that_is_its_own_recursor_asks_the_next_one() {
    let next = name_server::start(free_port(), |_| Says::address([10, 0, 0, 1]));
    let home = Home::dev().config("");
    let agent = home.start();
    let own = dns_address(&agent);
    home.write("config1.hcl", &format!("recursors = [\"{own}\", \"{next}\"]"));
    agent.put("/v1/agent/reload", "").status(200);

    let question = agent.dig("db.test", "A");
    assert_eq!(question.clone().ask().answer, ["db.test. 0 A 10.0.0.1"]);
    assert_eq!(question.tcp().ask().answer, ["db.test. 0 A 10.0.0.1"]);
    assert!(!home.logged("the agent is its own recursor").contains("too many requests"));
}
