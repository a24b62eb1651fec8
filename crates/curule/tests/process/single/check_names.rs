//! Checks find names and dial wildcard addresses as Go does.

use std::fmt::Display;

use conformance::{Agent, eventually, json};

use crate::faults::hanging_checks::replace;
use crate::harness::Home;
use crate::name_server::{self, Says};
use crate::netns::{self, in_own_network};
use crate::target::{OK, Target};

/// The output of the first run of a TCP check.
fn dial(agent: &Agent, host: &str, port: impl Display) -> String {
    let name = format!("{host}:{port}");
    agent.put_json("/v1/agent/check/register", &json!({"Name": name, "TCP": name, "Interval": "1s"})).status(200);

    eventually("the check has run", || {
        let checks = agent.get("/v1/agent/checks").json();
        checks[&name]["Output"].as_str().filter(|output| !output.is_empty()).map(str::to_owned)
    })
}

#[track_caller]
fn reaches(agent: &Agent, host: &str, address: &str) {
    let output = dial(agent, host, Target::start(address, OK).address.port());
    assert!(output.ends_with("Success"), "{output}");
}

fn home(resolv_conf: &str, sources: &str, hosts: &str) -> Home {
    let home = Home::dev();
    replace(&home, "resolv.conf", &format!("nameserver 127.0.0.1\n{resolv_conf}\n"));
    replace(&home, "nsswitch.conf", &format!("hosts: {sources}\n"));
    replace(&home, "hosts", hosts);
    home
}

/// Only the second search domain has `db`, and the first one is silent.
fn zone(name: &str) -> Says {
    match name {
        "db.first.test" => Says::Nothing,
        "db.second.test" => Says::address([127, 0, 0, 9]),
        _ => Says::NoSuchName,
    }
}

#[test]
fn a_silent_search_domain_hides_no_later_one() {
    in_own_network(|_| {
        name_server::start(53, zone);

        let resolv_conf = "search first.test second.test\noptions timeout:1 attempts:1";

        let plain = home(resolv_conf, "files dns", "");
        reaches(&plain.start(), "db", "127.0.0.9");

        let system_first = home(resolv_conf, "files mdns4_minimal [NOTFOUND=return] dns", "");
        reaches(&system_first.start(), "db", "127.0.0.9");
    });
}

#[test]
fn all_lines_of_the_hosts_file_count_also_with_a_final_dot() {
    in_own_network(|_| {
        let home = home("", "files dns", "127.0.0.8 db.test\n127.0.0.9 db.test\n");
        replace(&home, "host.conf", "");
        let agent = home.start();

        reaches(&agent, "db.test", "127.0.0.9");
        reaches(&agent, "db.test.", "127.0.0.8");
    });
}

#[test]
fn a_slow_name_server_keeps_its_place_before_the_hosts_file() {
    in_own_network(|_| {
        name_server::start(53, zone);
        let resolv_conf = "search first.test second.test\noptions timeout:3 attempts:1";
        let home = home(resolv_conf, "dns files", "127.0.0.8 db web\n");
        let agent = home.start();

        reaches(&agent, "db", "127.0.0.9");
        reaches(&agent, "web", "127.0.0.8");
    });
}

#[test]
fn names_that_only_the_system_knows_are_found() {
    in_own_network(|_| {
        name_server::start(53, zone);
        let home = home("", "files dns", "").under(&["env", "LOCALDOMAIN=second.test"]);
        let agent = home.start();

        reaches(&agent, "db", "127.0.0.9");
        assert_eq!(dial(&agent, "web", 80), "dial tcp: lookup web on 127.0.0.1:53: no such host");
    });
}

#[test]
fn the_ipv6_wildcard_reaches_a_machine_without_ipv6() {
    in_own_network(|_| {
        // A kernel without IPv6 lacks the file.
        let _ = std::fs::write("/proc/sys/net/ipv6/conf/lo/disable_ipv6", "1");
        let home = Home::dev();
        let agent = home.start();

        reaches(&agent, "[::]", "0.0.0.0");
        assert!(dial(&agent, "[::]", 1).ends_with("connection refused"));
    });
}

#[test]
fn a_port_may_have_a_name_of_the_services_file() {
    in_own_network(|_| {
        let target = Target::start("127.0.0.9", OK);
        let home = Home::dev();
        // A minimal system has no such file to mount over.
        home.write("services", &format!("shop {}/tcp\n", target.address.port()));
        netns::run(&format!("mount --bind {} /etc", home.path().display()));

        let output = dial(&home.start(), "127.0.0.9", "shop");
        assert!(output.ends_with("Success"), "{output}");
    });
}
