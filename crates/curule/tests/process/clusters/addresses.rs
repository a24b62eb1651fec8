//! An agent can be reached at all IPv4 and IPv6 addresses of its machine, and answers from the address that was asked.

use std::net::{IpAddr, SocketAddr};

use conformance::Agent;

use crate::harness::{Home, wait_until};
use crate::netns::{in_own_network, run};

/// The test's own address on the network that connects it to the nodes.
const OWN: &str = "fd08::fe";

#[test]
fn a_wildcard_is_every_address_of_the_machine() {
    in_own_network(|net| {
        let node = net.node(1);
        run(&format!("ip address add {OWN}/64 dev control nodad"));
        // A second address for each protocol, like a virtual IP.
        for address in ["10.8.0.101/24", "fd08::1/64", "fd08::2/64"] {
            let nodad = if address.contains(':') { " nodad" } else { "" };
            node.run(&format!("ip address add {address} dev control{nodad}"));
        }
        for wildcard in ["0.0.0.0", "::"] {
            let home = node.houses(Home::dev()).flag(format!("-client={wildcard}"));
            let agent = home.start();
            let dns = agent.dns.expect("ours have DNS");
            for address in [&node.control().to_string(), "10.8.0.101", "fd08::1", "fd08::2"] {
                let at = |port| SocketAddr::new(address.parse::<IpAddr>().expect("an address"), port);
                let agent = Agent::at(at(agent.http.port()), Some(at(dns.port())));
                agent.get("/v1/status/leader").status(200);
                for question in [agent.dig("n1.node.consul", "A"), agent.dig("n1.node.consul", "A").tcp()] {
                    assert_eq!(question.ask().answer, ["n1.node.consul. 0 A 10.7.0.1"], "{wildcard} {address}");
                }
            }
        }
    });
}

/// ifupdown and keepalived label addresses. The C library reports such a label as the name of an interface.
#[test]
fn a_labelled_address_belongs_to_its_interface() {
    in_own_network(|net| {
        let node = net.node(1);
        node.run("ip address add 10.6.0.5/24 dev lan label lan:1");
        node.run("ip address add 10.6.1.5/24 dev lan label vip");
        node.run("ip address add 10.6.2.5/24 dev lan label lo");

        let by_interface = |network: &str| {
            format!(r#"GetAllInterfaces | include "name" "^lan$" | include "network" "{network}" | attr "address""#)
        };
        for (template, address) in [
            (by_interface("10.6.0.0/24"), "10.6.0.5"),
            (by_interface("10.6.1.0/24"), "10.6.1.5"),
            (by_interface("10.6.2.0/24"), "10.6.2.5"),
            (r#"GetInterfaceIP "lan:1""#.to_owned(), "10.6.0.5"),
            (r#"GetInterfaceIP "vip""#.to_owned(), "10.6.1.5"),
        ] {
            let home = node.houses(Home::dev()).flag(format!("-advertise-wan={{{{ {template} }}}}"));
            let own = home.start().get("/v1/agent/self").json();
            assert_eq!(own["DebugConfig"]["AdvertiseAddrWAN"], address, "{template}");
        }
    });
}

/// Limits and logs use a client's IPv4 address, though the socket is an IPv6 one.
#[test]
fn ipv4_clients_are_known_by_their_address() {
    let home = Home::dev()
        .flag("-client=0.0.0.0")
        .flag("-log-level=debug")
        .config(r#"http_config { allow_write_http_from = ["127.0.0.0/8"] }"#);
    let agent = home.start();
    agent.put("/v1/kv/a", "1").expect(200, "true");
    wait_until("the request is in the log", || {
        home.log().lines().any(|line| line.contains("method=PUT url=/v1/kv/a from=127.0.0.1:"))
    });
    assert!(!home.log().contains("::ffff:"), "{}", home.log());
}

/// The default bind address, and an IPv6 address to advertise.
#[test]
fn agents_meet_over_ipv6() {
    in_own_network(|net| {
        let nodes = [net.node(1), net.node(2)];
        let agents = nodes.iter().zip(["server", "client"]).enumerate().map(|(at, (node, name))| {
            let address = format!("fd07::{}", at + 1);
            node.run(&format!("ip address add {address}/64 dev lan nodad"));
            let home = if name == "server" { Home::durable() } else { Home::bare() };
            let data = format!("-data-dir={}", home.data_dir().display());
            let home = node.houses(home.flag(data).flag(format!("-node={name}")).flag("-retry-join=[fd07::1]:8301"));
            let home = home.flag("-bind=0.0.0.0").flag(format!("-advertise={address}")).flag("-retry-interval=1s");
            let process = home.start_alone();
            (home, process)
        });
        let agents: Vec<_> = agents.collect();
        // The client reaches the server's RPC port, and the server knows the client from gossip.
        wait_until("both are members of one cluster", || {
            let nodes = agents[1].1.get("/v1/health/state/passing").send();
            nodes.code == 200 && ["server", "client"].iter().all(|name| nodes.text().contains(&format!("\"{name}\"")))
        });
        let members = agents[1].1.get("/v1/agent/members").json();
        let mut addresses: Vec<_> = members.as_array().into_iter().flatten().map(|member| &member["Addr"]).collect();
        addresses.sort_by_key(ToString::to_string);
        assert_eq!(addresses, ["fd07::1", "fd07::2"]);
    });
}
