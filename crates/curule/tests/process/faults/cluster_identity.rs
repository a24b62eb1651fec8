//! Agents keep two clusters apart, follow rebuilt servers, and stay with their side of a fork.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use conformance::{Agent, Value};
use nix::sys::signal::Signal;
use serde_json::json;

use crate::clusters::datacenters;
use crate::faults::discarding::await_cause;
use crate::fixture::{FAST, Fixture, Member, client, client_home, lan, leading, metric, server, server_home, settle};
use crate::harness::{Home, Process, assert_throughout, wait_until};

const CLUSTER: &str = "curule_cluster";
const SIDE: &str = "curule_side";

/// The tags of the live members, by name.
fn alive(agent: &Agent) -> BTreeMap<String, Value> {
    let members = agent.get("/v1/agent/members").json();
    let alive = members.as_array().expect("a list").iter().filter(|member| member["Status"] == 1);
    alive.map(|member| (member["Name"].as_str().expect("a name").to_owned(), member["Tags"].clone())).collect()
}

/// Waits until the agent sees this tag of a member.
fn tag(agent: &Agent, member: &str, tag: &str) -> String {
    let mut found = None;
    wait_until(&format!("{member} announces {tag}"), || {
        found = alive(agent).get(member).and_then(|tags| tags[tag].as_str()).map(str::to_owned);
        found.is_some()
    });
    found.unwrap_or_default()
}

fn write_owner(agent: &Agent, owner: &str) {
    wait_until("the key is written", || agent.put("/v1/kv/owner", owner).send().code == 200);
}

fn reads(agent: &Agent, owner: &str) -> bool {
    agent.get("/v1/kv/owner?raw&stale").send().text() == owner
}

fn reads_from_dc1(agent: &Agent, owner: &str) -> bool {
    agent.get("/v1/kv/owner?raw&stale&dc=dc1").send().text() == owner
}

fn known_servers(agent: &Agent) -> Value {
    agent.get("/v1/agent/self").json()["Stats"]["consul"]["known_servers"].clone()
}

/// A cluster of one server, which has an ID.
fn founded(node: &str) -> [(Home, Process); 1] {
    let (home, process) = server(node, "", &["-bootstrap-expect=1"], &[]);
    write_owner(&process, node);
    tag(&process, node, CLUSTER);
    [(home, process)]
}

fn wait_until_saved(home: &Home, id: &str) {
    let number = u64::from_str_radix(id, 16).expect("a number").to_string();
    let file = home.data_dir().join("serf/cluster.json");
    wait_until("the agent has saved it", || fs::read_to_string(&file).is_ok_and(|text| text.contains(&number)));
}

/// Kills an agent. It gets the same gossip port at its next start.
fn crashed((home, process): (Home, Process)) -> Home {
    let address = lan(&process);
    process.crash();
    home.flag(format!("-serf-lan-port={}", address.rsplit(':').next().expect("a port")))
}

fn join(agent: &Agent, other: &Agent) {
    let path = format!("/v1/agent/join/{}", lan(other));
    wait_until("the join succeeds", || agent.put(path.clone(), "").send().code == 200);
}

#[test]
fn a_killed_agent_with_another_retry_join_merges_no_clusters() {
    let [(_a_home, a)] = founded("a");
    let [(_b_home, b)] = founded("b");
    let mover = client("mover", "", &[]);
    join(&mover.1, &a);
    wait_until_saved(&mover.0, &tag(&a, "a", CLUSTER));

    let home = crashed(mover).flag(format!("-retry-join={}", lan(&b)));
    let mut mover = home.start_alone();
    let log = home.logged("refusing to merge two clusters");
    assert!(log.contains(&tag(&a, "a", CLUSTER)) && log.contains(&tag(&b, "b", CLUSTER)), "{log}");
    wait_until("it reads from its old cluster", || reads(&mover, "a"));
    assert!(!alive(&a).contains_key("b") && !alive(&b).contains_key("a"));

    // The way out that the log names.
    mover.put("/v1/agent/leave", "").status(200);
    assert_eq!(mover.wait(), 0);
    fs::remove_file(home.data_dir().join("serf/local.snapshot")).unwrap();
    let mover = home.start_alone();
    wait_until("it reads from its new cluster", || reads(&mover, "b"));
    assert!(!alive(&a).contains_key("b") && !alive(&b).contains_key("a"));
    assert!(!a.get("/v1/agent/members?wan=1").send().text().contains(CLUSTER));
}

#[test]
fn running_and_restarted_agents_follow_rebuilt_servers() {
    let old = founded("old");
    let (_home, running) = client("running", "", &old);
    let stopped = client("stopped", "", &old);
    let old_id = tag(&old[0].1, "running", CLUSTER);
    wait_until_saved(&stopped.0, &old_id);
    let stopped = crashed(stopped);

    let [(_new_home, new)] = founded("new");
    let new_id = tag(&new, "new", CLUSTER);
    new.put(format!("/v1/agent/join/{}", lan(&running)), "").status(500);

    drop(old);
    let stopped = stopped.flag(format!("-retry-join={}", lan(&new)));
    let restarted = stopped.start_alone();
    for (name, agent) in [("running", &running), ("stopped", &restarted)] {
        wait_until("it reads from the new server", || reads(agent, "new"));
        wait_until("it announces the new ID", || tag(&new, name, CLUSTER) == new_id);
    }
}

/// Kills an agent. Neither it nor the other agent of its pool will notice that the server stops.
fn killed_beside_an_unaware_agent(old: &[Member; 1]) -> (Home, Member) {
    let unaware = client("unaware", r#"gossip_lan { probe_interval = "1h" gossip_interval = "1h" }"#, old);
    tag(&old[0].1, "unaware", "role");

    let mover = client("mover", r#"gossip_lan { probe_interval = "1h" }"#, old);
    wait_until_saved(&mover.0, &tag(&mover.1, "old", CLUSTER));

    let snapshot = mover.0.data_dir().join("serf/local.snapshot");
    wait_until("it has saved the other agent", || fs::read_to_string(&snapshot).is_ok_and(|it| it.contains("unaware")));
    (crashed(mover), unaware)
}

#[test]
fn a_restarted_agent_follows_new_servers_before_gossip_gives_up_the_old_ones() {
    let old = founded("old");
    let [(_new_home, new)] = founded("new");
    let (home, (unaware_home, unaware)) = killed_beside_an_unaware_agent(&old);
    drop(old);

    let home = home.flag(format!("-retry-join={}", lan(&new)));
    let mover = home.start_alone();
    wait_until("it reads from the new server", || reads(&mover, "new"));
    home.logged("now uses the servers of another cluster");

    // The agent that it has left behind does not take its word for it.
    unaware_home.logged("refusing to merge two clusters");
    assert!(alive(&unaware).contains_key("old") && !alive(&unaware).contains_key("new"));
    assert!(!alive(&new).contains_key("unaware"));
}

#[test]
fn a_restarted_agent_waits_for_its_slow_server() {
    let [(_own_home, own)] = founded("own");
    let [(_other_home, other)] = founded("other");
    let agent = client("c1", "", &[]);
    join(&agent.1, &own);
    wait_until_saved(&agent.0, &tag(&own, "own", CLUSTER));

    let home = crashed(agent).flag(format!("-retry-join={}", lan(&other)));
    own.signal(Signal::SIGSTOP);
    let agent = home.start_alone();
    std::thread::sleep(Duration::from_secs(1));
    own.signal(Signal::SIGCONT);

    home.logged("refusing to merge two clusters");
    wait_until("it reads from its own cluster", || reads(&agent, "own"));
}

#[test]
fn a_restarted_agent_returns_to_its_pool_if_retry_join_finds_no_server_either() {
    let old = founded("old");
    let (home, _unaware) = killed_beside_an_unaware_agent(&old);
    drop(old);

    let home = home.flag("-retry-join=127.0.0.1:1");
    let _mover = home.start_alone();
    home.logged("Re-joined to previously known node: unaware");
}

#[test]
fn an_agent_does_not_follow_a_former_server_into_another_cluster() {
    let mut own = Fixture::servers(3).start_for_faults();
    write_owner(&own[0].1, "own");
    let home = client_home("c1", FAST, &own[..1]).flag("-log-level=debug");
    let agent = home.start_alone();
    tag(&agent, "s3", CLUSTER);

    let former = own.remove(2);
    let gossip_port = lan(&former.1).replace("127.0.0.1:", "-serf-lan-port=");
    let rpc_port = format!("-server-port={}", tag(&agent, "s3", "port"));
    former.1.crash();
    wait_until("s3 has failed", || !alive(&agent).contains_key("s3"));

    // Servers that fail within 10 s count as failing together.
    assert_throughout(Duration::from_secs(11), "it uses the others", || reads(&agent, "own"));
    drop(own);
    wait_until("the others have failed", || alive(&agent).len() == 1);

    let other_home = server_home("s3", "", &["-bootstrap-expect=1", &gossip_port, &rpc_port]);
    let other = other_home.start();
    write_owner(&other, "other");

    // The agent picks one of its three servers at random.
    let attempts = || home.log().matches("trying a failed server").count();
    let before = attempts();
    wait_until("it has tried often", || attempts() >= before + 7);
    assert!(!alive(&other).contains_key("c1") && !alive(&agent).contains_key("s3"));
}

#[test]
fn an_agent_follows_a_server_that_is_rebuilt_before_it_seems_to_fail() {
    let old = founded("s1");
    let home = client_home("c1", r#"gossip_lan { probe_interval = "1h" }"#, &old);
    let agent = home.start_alone();
    wait_until("it reads from the old server", || reads(&agent, "s1"));

    let port = lan(&old[0].1).replace("127.0.0.1:", "-serf-lan-port=");
    let [(_old_home, old)] = old;
    agent.signal(Signal::SIGSTOP);
    old.crash();
    let new_home = server_home("s1", "", &["-bootstrap-expect=1", &port]);
    let new = new_home.start();
    write_owner(&new, "rebuilt");
    tag(&new, "s1", CLUSTER);

    agent.signal(Signal::SIGCONT);
    join(&agent, &new);
    wait_until("it reads from the new server", || reads(&agent, "rebuilt"));
}

#[test]
fn a_server_at_the_address_of_the_old_one_gets_writes_only_if_it_lets_the_agent_join() {
    let other_key = r#"encrypt = "AAAAAAAAAAAAAAAAAAAAAA==""#;
    let cases = [("s1", "", true), ("renamed", "", true), ("s1", other_key, true), ("s1", other_key, false)];
    for (name, config, is_voter) in cases {
        let [(old_home, old)] = founded("s1");
        let gossip_port = lan(&old).replace("127.0.0.1:", "-serf-lan-port=");
        let rpc_port = format!("-server-port={}", tag(&old, "s1", "port"));
        let old = [(old_home, old)];

        // Gossip alone would not notice the change.
        let slow = r#"gossip_lan { probe_interval = "1h" } performance { rpc_hold_timeout = "1s" }"#;
        let home = client_home("c1", slow, &old);
        let agent = home.start_alone();
        wait_until("it reads from the old server", || reads(&agent, "s1"));
        wait_until("it has a name", || agent.dig("consul.service.consul", "A").ask().answer.len() == 1);
        tag(&agent, "s1", CLUSTER);

        agent.signal(Signal::SIGSTOP);
        drop(old);
        let leader = (!is_voter).then(|| server("leader", config, &["-bootstrap-expect=1"], &[]));
        let others: Vec<_> = leader.iter().map(|(_, leader)| leader).collect();
        let role = if is_voter { "-bootstrap-expect=1" } else { "-read-replica" };
        let (_new_home, new) = server(name, config, &[role, &gossip_port, &rpc_port], &others);
        write_owner(&new, "new");
        tag(&new, name, CLUSTER);
        agent.signal(Signal::SIGCONT);

        let is_rebuilt = config != other_key;
        if is_rebuilt {
            write_owner(&agent, "c1");
        } else {
            await_cause(&agent, "", "awaiting_history", "servers of another history answer");
            agent.put("/v1/kv/owner", "c1").status(500).contains("No cluster leader");
            assert_eq!(agent.dig("consul.service.consul", "A").ask().answer.len(), 1, "from its memory");

            let is_in_outage = || {
                let log = home.log();
                log.rfind("no leader can be reached") > log.rfind("a leader can be reached again")
            };
            wait_until("it notices the outage", is_in_outage);
            assert_throughout(Duration::from_secs(3), "the foreign leader does not end it", is_in_outage);
        }
        assert_eq!(reads(&new, "c1"), is_rebuilt);
    }
}

/// Rebuilds the only voter beside a read replica. Before that, the client agent must know so many servers.
fn rebuild_beside_a_read_replica(gossip: &str, known_in_outage: &str) {
    let config = format!(r#"{gossip} performance {{ rpc_hold_timeout = "1s" }}"#);
    let old = founded("s1");
    let gossip_port = lan(&old[0].1).replace("127.0.0.1:", "-serf-lan-port=");
    let rpc_port = format!("-server-port={}", tag(&old[0].1, "s1", "port"));

    let (_replica_home, replica) = server("replica", &config, &["-read-replica"], &[&old[0].1]);
    wait_until("the replica has the key", || reads(&replica, "s1"));
    tag(&replica, "replica", CLUSTER);
    let (_home, agent) = client("c1", &config, &old);
    wait_until("the agent knows both", || known_servers(&agent) == "2");

    drop(old);
    wait_until("it uses the replica", || reads(&agent, "s1") && known_servers(&agent) == known_in_outage);
    wait_until("that has no leader", || agent.put("/v1/kv/other", "").send().text().contains("No cluster leader"));

    let (_new_home, new) = server("s1", "", &["-bootstrap-expect=1", &gossip_port, &rpc_port], &[]);
    write_owner(&new, "new");
    wait_until("its stale reads move to the new server", || reads(&agent, "new"));
}

#[test]
fn a_read_replica_does_not_keep_an_agent_from_quickly_rebuilt_servers() {
    rebuild_beside_a_read_replica(r#"gossip_lan { probe_interval = "1h" gossip_interval = "1h" }"#, "2");
}

#[test]
fn a_read_replica_does_not_keep_an_agent_from_servers_that_are_rebuilt_after_gossip_gave_them_up() {
    rebuild_beside_a_read_replica("", "1");
}

/// Starts a stopped server as the only voter, while the others are frozen.
fn recovered_alone(home: &Home) -> Process {
    let id = fs::read_to_string(home.data_dir().join("node-id")).expect("the server has run");
    home.write("data/raft/peers.json", &json!([{"id": id, "address": "127.0.0.1:1"}]).to_string());
    home.start_alone()
}

/// Two sides that serve. The large one is frozen.
fn forked() -> (Vec<Member>, [Member; 1]) {
    let mut large = Fixture::servers(3).start_for_faults();
    write_owner(&large[0].1, "all");
    wait_until("all have the key", || large.iter().all(|(_, server)| reads(server, "all")));
    let home = crashed(large.remove(2));
    write_owner(&large[0].1, "large");
    wait_until("s3 has failed", || large.iter().all(|(_, server)| reads(server, "large") && alive(server).len() == 2));

    large.iter().for_each(|(_, server)| server.signal(Signal::SIGSTOP));
    let process = recovered_alone(&home);
    write_owner(&process, "small");
    (large, [(home, process)])
}

#[test]
fn another_datacenter_uses_the_larger_side() {
    let (large, [(_small_home, small)]) = forked();
    let (_home, remote) = datacenters::server("dc2", "r1", FAST, None);
    let uses = |owner: &str| reads_from_dc1(&remote, owner);

    datacenters::federate(&remote, &small);
    wait_until("it uses the only side that it knows", || uses("small"));

    large.iter().for_each(|(_, server)| server.signal(Signal::SIGCONT));
    large.iter().for_each(|(_, server)| datacenters::federate(&remote, server));
    wait_until("it uses the larger side", || uses("large"));

    // Each picks one of the usable servers at random.
    for number in 3..10 {
        let (_home, other) = datacenters::server(&format!("dc{number}"), "r1", FAST, None);
        datacenters::federate(&other, &remote);
        wait_until("a new one does too", || reads_from_dc1(&other, "large"));
    }

    let members = remote.get("/v1/agent/members?wan=1").send().text();
    assert!(members.contains(SIDE) && !members.contains(CLUSTER), "{members}");
}

#[test]
fn the_larger_side_gets_new_servers_and_its_agents_wait_for_it() {
    let (large, [(small_home, small)]) = forked();
    let signal = |signal| large.iter().for_each(|(_, server)| server.signal(signal));
    signal(Signal::SIGCONT);
    join(&small, &large[0].1);
    join(&small, &large[1].1);

    let (home, agent) = client("c1", FAST, &large);
    home.logged("its history has a leader beside the other");
    assert!(reads(&agent, "large"));

    wait_until("the small side sees that the other serves", || {
        let report = small.get("/v1/operator/doctor").json();
        let table = report["Findings"][0]["Cause"].as_str().unwrap_or_default();
        table.lines().filter(|row| row.split_whitespace().nth(1) == Some("yes")).count() == 2
    });
    signal(Signal::SIGSTOP);
    let (_new_home, new) = server("s4", FAST, &[], &[&small]);
    small_home.logged("a larger history of this cluster is serving");
    drop(new);

    home.logged("It waits 5 minutes before it uses another history");
    assert_eq!(known_servers(&agent), "0");
    await_cause(&agent, "", "awaiting_history", "another history runs");
    signal(Signal::SIGCONT);
    wait_until("it returns", || {
        join(&agent, &large[0].1);
        reads(&agent, "large")
    });
}

#[test]
fn agents_stay_with_their_side_while_it_has_a_live_server() {
    let (mut large, small) = forked();
    let loyal = client("loyal", "", &small);
    wait_until_saved(&loyal.0, &tag(&small[0].1, "s3", SIDE));

    let uses_only = |agent: &Agent, owner: &str, servers: &str| {
        wait_until("it sees both sides", || tag(agent, "s1", SIDE) != tag(agent, "s3", SIDE));
        wait_until("it knows the servers of its side", || known_servers(agent) == servers);
        assert!(reads(agent, owner));
    };
    large.iter().for_each(|(_, server)| server.signal(Signal::SIGCONT));
    join(&small[0].1, &large[0].1);
    join(&loyal.1, &large[0].1);
    uses_only(&loyal.1, "small", "1");

    let home = crashed(loyal);
    let loyal = home.start_alone();
    uses_only(&loyal, "small", "1");
    let (newcomers_home, newcomer) = client("newcomer", "", &large);
    uses_only(&newcomer, "large", "2");
    newcomers_home.logged("its history has a leader beside the other");

    // The large side loses its leader and its majority.
    drop(large.remove(leading(&large)));
    wait_until("one of its servers is left", || known_servers(&newcomer) == "1");
    assert!(reads(&newcomer, "large"));

    drop(large);
    newcomers_home.logged("It waits 5 minutes before it uses another history");
    join(&newcomer, &small[0].1);
    wait_until("it follows what is left", || reads(&newcomer, "small"));
}

#[test]
fn an_agent_follows_a_recovery_before_gossip_gives_up_the_lost_servers() {
    const NO_PROBES: &str = r#"gossip_lan { probe_interval = "1h" } gossip_wan { probe_interval = "1h" }"#;
    let mut servers = Fixture::servers(3).config(NO_PROBES).start_for_faults();
    let (_home, agent) = client("c1", NO_PROBES, &servers);
    write_owner(&agent, "all");
    wait_until("all have the key", || servers.iter().all(|(_, server)| reads(server, "all")));
    tag(&agent, "s1", SIDE);

    let (_remote_home, remote) = datacenters::server("dc2", "r1", NO_PROBES, None);
    servers.iter().for_each(|(_, server)| datacenters::federate(&remote, server));
    let wan_port = datacenters::pool(&servers[2].1, true).replace("127.0.0.1:", "-serf-wan-port=");

    let home = crashed(servers.remove(2)).flag(wan_port);
    servers.into_iter().for_each(|(_, server)| server.crash());
    let survivor = recovered_alone(&home);
    write_owner(&survivor, "recovered");
    join(&survivor, &agent);
    wait_until("it reads from the survivor", || reads(&agent, "recovered"));

    datacenters::federate(&remote, &survivor);
    wait_until("the other datacenter does too", || reads_from_dc1(&remote, "recovered"));
}

#[test]
fn a_blocking_query_ends_when_its_server_gives_up_the_history() {
    let [(_old_home, old)] = founded("old");
    let metrics = r#"telemetry { prometheus_retention_time = "1h" disable_hostname = true }"#;
    let (_home, empty) = server("empty", metrics, &["-bootstrap-expect=1", "-retry-join=127.0.0.1:1"], &[]);
    settle([&empty].into_iter());

    let parked = || metric(&empty, "consul_rpc_queries_blocking");
    let modes = ["stale", "consistent"].repeat(20);

    std::thread::scope(|scope| {
        for mode in &modes {
            let read = empty.get(format!("/v1/kv/?keys&{mode}&index=9999"));
            scope.spawn(|| read.status(200));
        }
        wait_until("the queries wait", || parked() >= Some(modes.len() as f64));
        join(&empty, &old);
    });
}

#[test]
fn an_empty_server_that_only_agents_have_used_still_joins_a_cluster() {
    let [(_old_home, old)] = founded("old");
    let empty = [server("empty", "", &["-bootstrap-expect=1", "-retry-join=127.0.0.1:1"], &[])];
    let (_home, agent) = client("c1", r#"service { name = "web" }"#, &empty);
    let has_web = |server: &Agent| server.get("/v1/catalog/services").send().text().contains("web");
    wait_until("the empty server has the service", || has_web(&empty[0].1));

    join(&empty[0].1, &old);
    wait_until("all are in the old cluster", || reads(&empty[0].1, "old") && reads(&agent, "old") && has_web(&old));
}
