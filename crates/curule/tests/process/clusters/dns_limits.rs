//! No limit drops DNS records silently.

use std::net::Ipv4Addr;

use conformance::{Agent, free_port, json};

use crate::fixture::Fixture;
use crate::harness::{Home, wait_until};
use crate::name_server::{self, Says};
use crate::netns::{self, in_own_network};

const WEB: &str = "web.service.consul";

fn register(agent: &Agent, node: &str, address: &str) {
    let body = json!({"Node": node, "Address": address, "Service": {"Service": "web", "Port": 80}});
    agent.put_json("/v1/catalog/register", &body).status(200);
}

fn register_many(agent: &Agent, count: u8) {
    for number in 0..count {
        register(agent, &format!("node{number}"), &format!("10.0.0.{number}"));
    }
}

fn with_recursor(zone: fn(&str) -> Says) -> Home {
    Home::dev().flag(format!("-recursor={}", name_server::start(free_port(), zone)))
}

#[test]
fn a_resolver_on_loopback_gets_the_size_that_it_offers() {
    let cluster = Fixture::servers(1).clients(1).start();
    register_many(&cluster.servers[0].1, 100);

    for (home, agent) in [&cluster.servers[0], &cluster.clients[0]] {
        wait_until("all are registered", || agent.dig(WEB, "SRV").tcp().ask().answer.len() == 100);
        let reply = agent.dig(WEB, "SRV").edns(8192).ask();
        assert_eq!((reply.answer.len(), reply.additional.len()), (100, 100));

        assert!(agent.dig(WEB, "SRV").edns(1232).ask().answer.len() < 100);
        home.logged("the client accepts no larger packet");
    }
}

#[test]
fn a_public_address_gets_less_and_the_log_says_so() {
    in_own_network(|_| {
        netns::run("ip address add 192.0.2.1/32 dev lo");
        let home = Home::dev().client(Ipv4Addr::new(192, 0, 2, 1));
        let agent = home.start();
        register_many(&agent, 100);

        let reply = agent.dig(WEB, "SRV").edns(8192).ask();
        assert!((4000..=4096).contains(&reply.size), "{}", reply.size);
        assert!(home.logged("a public address gets at most 4096 bytes").contains(WEB));
    });
}

#[test]
fn a_refusal_has_an_opt_record() {
    let home = Home::dev();
    let reply = home.start().dig("example.test", "A").edns(1232).ask();

    assert_eq!((reply.code, reply.payload), (5, Some(1232)));
}

#[test]
fn a_chain_of_aliases_ends_with_addresses_or_the_tc_flag() {
    let home = with_recursor(|name| {
        let padding = if name == "long.test" { "x".repeat(60) } else { String::new() };
        let aliases = (0..8).map(|step| format!("a{step}{padding}.test"));
        Says::Records(aliases.collect(), (1..=100).map(|last| Ipv4Addr::new(10, 0, 0, last)).collect())
    });
    let agent = home.start();
    let addresses = |answer: &[String]| answer.iter().filter(|record| record.contains(" A ")).count();

    register(&agent, "db", "short.test");
    let plain = agent.dig(WEB, "A").ask();
    assert_eq!((addresses(&plain.answer), plain.flags.contains(&"tc")), (3, false));

    register(&agent, "db", "long.test");
    assert!(agent.dig(WEB, "A").ask().flags.contains(&"tc"));
    assert_eq!(addresses(&agent.dig(WEB, "A").tcp().ask().answer), 100);
}

#[test]
fn the_host_name_in_a_reply_is_the_one_that_was_resolved() {
    let home = with_recursor(|_| Says::address([10, 0, 0, 1]));
    let agent = home.start();
    for number in 0..10 {
        register(&agent, &format!("db{number}"), &format!("db{number}.test"));
    }

    let answers: Vec<_> = (0..30).map(|_| agent.dig(WEB, "A").ask().answer).collect();
    assert!(answers.iter().all(|answer| answer.len() == 2), "{answers:?}");
    assert!(answers.iter().any(|answer| *answer != answers[0]), "only one instance is used");
}

#[test]
fn each_host_name_of_an_srv_reply_has_its_address() {
    let home = with_recursor(|_| Says::address([10, 0, 0, 1]));
    let agent = home.start();
    let own = format!("{}.node.consul", agent.get("/v1/agent/self").json()["Config"]["NodeName"].as_str().unwrap());
    for number in 0..100 {
        register(&agent, &format!("outside{number}"), &format!("host{number}.test"));
        register(&agent, &format!("inside{number}"), &own);
    }

    wait_until("the agent's node is in the catalog", || agent.dig(&own, "A").ask().answer.len() == 1);
    let reply = agent.dig(WEB, "SRV").tcp().ask();
    assert_eq!((reply.answer.len(), reply.additional.len()), (200, 200));
}

#[test]
fn srv_targets_resolve_whatever_the_name_of_the_node() {
    let home = Home::dev();
    let agent = home.start();
    let nodes = ["订单", "two words", "a@b", "a..b", &"x".repeat(64), "dot.ted", "under_score"];
    for (number, node) in nodes.iter().enumerate() {
        register(&agent, node, &format!("10.0.0.{number}"));
    }

    let records = agent.dig(WEB, "SRV").tcp().ask().answer;
    assert_eq!(records.len(), nodes.len(), "{records:?}");
    assert_eq!(records.iter().filter(|record| record.ends_with(".node.dc1.consul.")).count(), 2, "{records:?}");
    for record in records {
        let target = record.rsplit(' ').next().unwrap();
        assert_eq!(agent.dig(target, "A").ask().answer.len(), 1, "{record}");
    }
}
