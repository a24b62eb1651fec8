//! Targets that hang affect no other check.

use std::net::{TcpListener, UdpSocket};

use conformance::{Agent, Value, json};

use crate::harness::{Home, wait_until};
use crate::netns::{self, in_own_network};
use crate::single::commands::run;
use crate::target::{OK, Target};

/// Its timeout is longer than the test.
fn register(agent: &Agent, name: &str, url: &str) {
    let check = json!({"Name": name, "HTTP": url, "Interval": "1s", "Timeout": "1h"});
    agent.put_json("/v1/agent/check/register", &check).status(200);
}

fn check(agent: &Agent, name: &str) -> Value {
    agent.get("/v1/agent/checks").json()[name].take()
}

#[track_caller]
fn follows_its_target(agent: &Agent, host: &str) {
    let target = Target::start("127.0.0.1", OK);
    register(agent, host, &format!("http://{host}:{}/", target.address.port()));
    wait_until("it runs several times", || target.calls() > 3 && check(agent, host)["Status"] == "passing");

    "503 Down".clone_into(&mut target.head.lock().expect("no panic"));
    wait_until("its failure is noticed", || check(agent, host)["Status"] == "critical");
}

/// Replaces a file in the test's own mount namespace.
pub(crate) fn replace(home: &Home, name: &str, text: &str) {
    netns::run(&format!("mount --bind {} /etc/{name}", home.write(name, text).display()));
}

#[test]
fn more_targets_hang_than_the_agent_has_files() {
    let home = Home::dev().under(&["prlimit", "--nofile=256"]);
    let agent = home.start();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    for number in 0..300 {
        register(&agent, &number.to_string(), &format!("http://{}/", silent.local_addr().unwrap()));
    }

    wait_until("doctor names the cause", || run(&agent, "", &["doctor"]).1.contains("it may open too few files"));
    follows_its_target(&agent, "127.0.0.1");

    let all = agent.get("/v1/agent/checks").json();
    assert!((0..300).all(|number| all[number.to_string()]["Output"] == ""), "waiting in the agent is no result");
}

#[test]
fn a_silent_name_server_delays_no_other_name() {
    in_own_network(|_| {
        let home = Home::dev();
        let _silent = UdpSocket::bind("127.0.0.1:53").unwrap();
        replace(&home, "resolv.conf", "nameserver 127.0.0.1\noptions timeout:30 attempts:5\n");

        let agent = home.start();
        for number in 0..200 {
            register(&agent, &number.to_string(), &format!("http://host{number}.test/"));
        }
        follows_its_target(&agent, "localhost");
    });
}

#[test]
fn a_silent_address_leaves_time_for_the_next_one() {
    in_own_network(|_| {
        let home = Home::dev();
        replace(&home, "hosts", "10.8.0.253 db.test\n10.8.0.254 db.test\n");
        replace(&home, "gai.conf", "precedence ::ffff:10.8.0.253/128 100\n");
        netns::run("ip neighbour add 10.8.0.253 lladdr 02:00:00:00:00:01 dev control");

        let agent = home.start();
        let port = Target::start("10.8.0.254", OK).address.port();
        let definition =
            json!({"Name": "db", "HTTP": format!("http://db.test:{port}/"), "Interval": "1s", "Timeout": "6s"});
        agent.put_json("/v1/agent/check/register", &definition).status(200);
        wait_until("it passes", || check(&agent, "db")["Status"] == "passing");
    });
}
