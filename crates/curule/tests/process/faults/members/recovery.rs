//! A managed cluster after a lost majority: servers that were left out or expelled, and that return.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use conformance::Agent;
use nix::sys::signal::Signal;

use super::{Founder, Host, assert_refused, curule};
use crate::harness::{Process, wait_until};

#[test]
fn after_a_lost_majority_a_client_agent_lists_the_peers_and_expel_waits_for_no_lost_server() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let lost = ["s2", "s3"].map(|name| founder.add(name, &["-server"]));
    let (_host, client) = founder.add("c1", &[]);
    founder.await_healthy_voters(&founder.agent, 3);

    let _homes = lost.map(|(host, agent)| {
        agent.crash();
        host
    });
    wait_until("gossip has given both up", || {
        founder.get(&founder.agent, "/v1/agent/members").text().matches(r#""Status":4"#).count() == 2
    });
    let peers = founder.get(&client, "/v1/operator/raft/configuration?stale");
    assert!(peers.code == 200 && peers.json()["Servers"].as_array().unwrap().len() == 3, "{}", peers.text());

    let Founder { host, mut agent, token } = founder;
    agent.signal(Signal::SIGTERM);
    agent.wait();
    host.prepare_recovery();
    let founder = Founder { agent: host.start(), host, token };
    wait_until("it takes writes", || founder.order(&["kv", "put", "a", "1"]).is_ok());

    let said = founder.order(&["cluster", "expel", "-wait=45s", "s2"]).unwrap();
    assert!(said.contains("gossip key is replaced") && said.contains("left out these servers: s3."), "{said}");
}

impl Founder {
    /// Starts the server again from a copy of its data directory, with a `peers.json` that names only it.
    fn recover_from(self, copy: &Path) -> Founder {
        let Founder { host, agent, token } = self;
        agent.crash();
        fs::remove_dir_all(host.home.data_dir()).expect("it has a data directory");
        fs::rename(copy, host.home.data_dir()).expect("there is a copy");
        host.prepare_recovery();

        let founder = Founder { agent: host.start(), host, token };
        wait_until("it takes writes", || founder.order(&["kv", "put", "secret", "new"]).is_ok());
        founder
    }

    /// Copies the data directory while the server is frozen.
    fn copy_data(&self) -> PathBuf {
        let copy = self.host.home.path().join("copy");
        self.agent.signal(Signal::SIGSTOP);
        let copied = Command::new("cp").arg("-a").arg(self.host.home.data_dir()).arg(&copy).status();
        self.agent.signal(Signal::SIGCONT);

        assert!(copied.expect("cp runs").success());
        copy
    }

    /// Waits until a server has given way, and checks that it gets no data and no place in Raft's configuration.
    #[track_caller]
    fn assert_kept_out(&self, host: &Host, agent: &Agent) {
        host.home.logged("this server follows the history of");
        wait_until("it knows", || self.get(agent, "/v1/status/ready").text().contains("left this server out"));
        // The leader asks such a server each second, and would then add it.
        std::thread::sleep(Duration::from_secs(3));

        for path in ["/v1/kv/secret", "/v1/kv/secret?stale"] {
            let answer = self.get(agent, path);
            assert!(answer.code == 500 && answer.text().contains("-node=s2 -replace"), "{path}: {}", answer.text());
        }
        let peers = self.get(&self.agent, "/v1/operator/raft/configuration").json();
        assert_eq!(peers["Servers"].as_array().map(Vec::len), Some(1), "{peers}");
    }
}

#[test]
fn a_recovery_that_has_missed_an_expulsion_does_not_undo_it() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let [(gone, agent), (_host, lost)] = ["s2", "s3"].map(|name| founder.add(name, &["-server"]));
    founder.await_healthy_voters(&founder.agent, 3);
    agent.crash();

    let copy = founder.copy_data();
    founder.order(&["cluster", "expel", "-wait=0s", "s2"]).unwrap();
    lost.crash();
    let founder = founder.recover_from(&copy);

    founder.assert_kept_out(&gone, &gone.start());
    assert_eq!(founder.member(&founder.agent, "s2").unwrap()["LeftOut"], true);
}

#[test]
fn a_server_whose_joining_a_recovery_has_missed_needs_an_invitation() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let copy = founder.copy_data();
    let (unknown, agent) = founder.add("s2", &["-server"]);
    founder.await_healthy_voters(&founder.agent, 2);
    agent.crash();
    let founder = founder.recover_from(&copy);

    let agent = unknown.start();
    let address = format!("-http-addr={}", unknown.http);
    let follow = format!("-follow=127.0.0.1:{}", founder.host.rpc_port);
    let order = ["operator", "raft", "discard-history", &address, "-token", &founder.token, &follow];
    wait_until("it gives up its history", || curule(&order).is_ok());
    founder.assert_kept_out(&unknown, &agent);

    unknown.set_up("join", &[&founder.invite(&["-server", "-node=s2", "-replace"])]).unwrap();
    founder.await_healthy_voters(&founder.agent, 2);
}

#[test]
fn a_server_that_a_recovery_has_left_out_returns_with_an_invitation() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (lost, agent) = founder.add("s2", &["-server"]);
    founder.await_healthy_voters(&founder.agent, 2);
    agent.crash();
    let copy = founder.copy_data();
    let founder = founder.recover_from(&copy);
    lost.home.write("etc/patient.hcl", r#"performance { rpc_hold_timeout = "10m" }"#);

    let agent = lost.start();
    founder.assert_kept_out(&lost, &agent);
    assert!(founder.get(&founder.agent, "/v1/operator/doctor").text().contains("server_left_out"));
    assert_eq!(founder.get(&founder.agent, "/v1/health/node/s2").json()[0]["Status"], "critical");
    assert_refused(lost.set_up("join", &[&founder.invite(&["-server"])]), "has left out the server");

    let said = founder.order(&["cluster", "rotate", "-wait=20s"]).unwrap();
    assert!(said.contains("gossip key is replaced"), "{said}");

    lost.set_up("join", &[&founder.invite(&["-server", "-node=s2", "-replace"])]).unwrap();
    founder.await_healthy_voters(&founder.agent, 2);
    founder.await_current(&founder.agent, "s2");
    wait_until("it has the data", || founder.get(&agent, "/v1/kv/secret?stale&raw").text() == "new");
}

#[test]
fn status_shows_an_invited_server_that_stays_apart_because_of_its_writes() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (lost, agent) = founder.add("s2", &["-server"]);
    founder.await_healthy_voters(&founder.agent, 2);
    let copy = founder.copy_data();
    founder.order(&["kv", "put", "missed", "1"]).unwrap();
    agent.crash();
    let founder = founder.recover_from(&copy);

    lost.set_up("join", &[&founder.invite(&["-server", "-node=s2", "-replace"])]).unwrap();
    let _agent = lost.start();
    founder.host.home.logged("histories_differ");
    founder.await_current(&founder.agent, "s2");

    let status = founder.order(&["cluster", "status"]).unwrap();
    assert!(status.lines().any(|line| line.starts_with("s2") && line.contains("not in Raft")), "{status}");
}

#[test]
fn of_two_servers_that_are_each_recovered_alone_one_says_that_it_is_left_out() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (second, other) = founder.add("s2", &["-server"]);
    founder.await_healthy_voters(&founder.agent, 2);
    let Founder { host, agent, token } = founder;
    agent.crash();
    other.crash();

    let hosts = [host, second];
    hosts.iter().for_each(Host::prepare_recovery);
    let agents = hosts.each_ref().map(Host::start);
    let says = |agent: &Process, path: &str| agent.get(path).header("X-Consul-Token", &token).send().text();
    let is_left_out = |agent: &Process| says(agent, "/v1/status/ready").contains("left this server out");
    wait_until("one has given way", || agents.iter().any(is_left_out));

    let report = says(agents.iter().find(|agent| is_left_out(agent)).unwrap(), "/v1/operator/doctor");
    assert!(report.contains("server_left_out") && !report.contains("quorum_lost"), "{report}");
}

#[test]
fn a_file_for_all_keeps_the_survivors_write_although_the_others_have_met_it_only_briefly() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let [(second, s2), (third, s3)] = ["s2", "s3"].map(|name| founder.add(name, &["-server"]));
    founder.await_healthy_voters(&founder.agent, 3);
    [s2, s3].into_iter().for_each(Process::crash);
    let copy = founder.copy_data();
    let Founder { host, agent, token } = founder.recover_from(&copy);

    // One at a time, so that they elect no leader. The long timeout keeps them from giving way.
    for lost in [&second, &third] {
        lost.home.write("etc/slow.hcl", "performance { raft_multiplier = 10 }");
        let returned = lost.start();
        lost.home.logged("This server stays out of elections");
        returned.crash();
        fs::remove_file(lost.etc().join("slow.hcl")).unwrap();
    }
    agent.crash();

    let all = [&host, &second, &third];
    all.iter().for_each(|server| server.prepare_recovery_of(&all));
    let early = [&second, &third].map(Host::start);
    early[0].get("/v1/kv/secret").header("X-Consul-Token", &token).status(500);

    let founder = Founder { agent: host.start(), host, token };
    wait_until("they have the write", || founder.get(&early[0], "/v1/kv/secret?raw").text() == "new");
}

#[test]
fn a_corrected_peers_file_needs_no_invitation() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (second, agent) = founder.add("s2", &["-server"]);
    founder.await_healthy_voters(&founder.agent, 2);
    agent.crash();
    let copy = founder.copy_data();
    let founder = founder.recover_from(&copy);

    let agent = second.start();
    wait_until("it has given way", || founder.get(&agent, "/v1/status/ready").text().contains("left this server out"));
    agent.crash();

    let Founder { host, agent, token } = founder;
    agent.crash();
    for survivor in [&host, &second] {
        survivor.prepare_recovery_of(&[&host, &second]);
    }
    let [agent, other] = [&host, &second].map(Host::start);
    let founder = Founder { host, agent, token };

    founder.await_healthy_voters(&founder.agent, 2);
    founder.await_current(&founder.agent, "s2");
    wait_until("it has the data", || founder.get(&other, "/v1/kv/secret?stale&raw").text() == "new");
}

/// Two of three servers are off. The third is recovered, expels them, and is off too. Returns it, them and the token.
fn expelled_majority() -> (Host, [Host; 2], String) {
    let founder = Founder::new(Host::new("s1"), &[]);
    let lost = ["s2", "s3"].map(|name| founder.add(name, &["-server"]));
    founder.await_healthy_voters(&founder.agent, 3);
    let lost = lost.map(|(host, agent)| {
        agent.crash();
        host
    });

    let Founder { host, agent, token } = founder;
    agent.crash();
    host.prepare_recovery();
    let founder = Founder { agent: host.start(), host, token };
    for name in ["s2", "s3"] {
        wait_until("it is expelled", || founder.order(&["cluster", "expel", name]).is_ok());
    }

    let Founder { host, agent, token } = founder;
    agent.crash();
    (host, lost, token)
}

#[test]
fn a_server_that_knows_of_its_expulsion_makes_no_majority_with_one_that_does_not() {
    let (host, [first, second], token) = expelled_majority();
    let write = |agent: &Process| agent.put("/v1/kv/a", "1").header("X-Consul-Token", &token).send();
    let role = |agent: &Process| {
        agent.get("/v1/agent/self").header("X-Consul-Token", &token).json()["Stats"]["raft"]["state"].take()
    };

    let survivor = host.start();
    let informed = first.start();
    wait_until("it knows of its expulsion", || write(&informed).text().contains("was expelled"));
    survivor.crash();

    let unaware = second.start();
    for _ in 0..2 {
        assert_eq!(write(&unaware).code, 500);
    }
    unaware.get("/v1/status/leader").expect(200, "\"\"");
    assert_eq!(role(&informed), "Follower");
    assert!(!first.home.log().contains("has writes that the cluster lacks"));
}

#[test]
fn a_lost_majority_learns_of_its_expulsion_although_it_has_elected_a_leader() {
    let (host, lost, token) = expelled_majority();

    // The two get their certificates from their own leader.
    let returned = lost.each_ref().map(Host::start);
    let write = |agent: &Process| agent.put("/v1/kv/a", "1").header("X-Consul-Token", &token).send();
    wait_until("they have a leader", || returned.iter().all(|agent| write(agent).code == 200));
    std::thread::sleep(Duration::from_secs(2));

    let _survivor = host.start();
    for agent in &returned {
        wait_until("it knows of its expulsion", || write(agent).text().contains("was expelled"));
    }

    for path in ["kv/a", "kv/a?stale", "kv/a?consistent", "catalog/nodes", "acl/tokens", "status/ready"] {
        for agent in &returned {
            let answer = agent.get(format!("/v1/{path}")).header("X-Consul-Token", &token).send();
            assert!(answer.code >= 500 && answer.text().contains("was expelled"), "{path}: {}", answer.text());
        }
    }
}

#[test]
fn the_writes_of_an_expelled_majority_are_reported_and_can_be_saved() {
    let (host, lost, token) = expelled_majority();
    let returned = lost.each_ref().map(Host::start);
    let write = |agent: &Process| agent.put("/v1/kv/precious", "1").header("X-Consul-Token", &token).send().code == 200;
    wait_until("they have a leader", || returned.iter().all(write));

    let founder = Founder { agent: host.start(), host, token };
    let reports = |agent: &Agent, text: &str| founder.get(agent, "/v1/operator/doctor").text().contains(text);
    wait_until("the cluster reports it", || reports(&founder.agent, "the expelled server s2 has writes"));
    wait_until("the server reports it", || reports(&returned[0], "snapshot extract"));

    let data = lost[0].home.data_dir();
    let archive = lost[0].home.path().join("discarded.snap");
    let extract = || curule(&["snapshot", "extract", &data.to_string_lossy(), &archive.to_string_lossy()]);
    assert_refused(extract(), "stop the server first");

    returned.into_iter().for_each(Process::crash);
    extract().unwrap();
    founder.order(&["snapshot", "restore", &archive.to_string_lossy()]).unwrap();
    assert_eq!(founder.get(&founder.agent, "/v1/kv/precious?raw").text(), "1");
}
