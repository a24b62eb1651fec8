//! An agent gossips, but cannot bring the catalog up to date.

use std::time::Duration;

use conformance::{Agent, json};
use nix::sys::signal::Signal;

use crate::clusters::cluster_acl::{ACL, ROOT, token};
use crate::faults::servers_away::{SERVFAIL, outlast_the_hold};
use crate::faults::upkeep::{Server, three_with};
use crate::fixture::{Fixture, Member, settle, this};
use crate::harness::{Home, WAIT_TIMEOUT, assert_throughout, wait_until, wait_within};
use crate::netns::{Net, Node, in_own_network};
use crate::single::commands::run;

/// Gossip notices no failure during a test.
const PATIENT: &str = "gossip_lan { suspicion_mult = 5000 } performance { raft_multiplier = 3 }";

fn home_on(node: &Node, name: &str) -> Home {
    let home = Home::bare().config(PATIENT).flag(format!("-node={name}"));
    let data = format!("-data-dir={}", home.data_dir().display());
    node.houses(home.flag(data))
}

fn client_on(node: &Node, servers: &[Server]) -> Member {
    let home = home_on(node, "c1").flag(format!("-retry-join={}", servers[0].node.address()));
    let agent = home.start_alone();
    settle(servers.iter().map(|server| &server.process).chain([&agent]));
    (home, agent)
}

/// Registers the instances `1`, `2` and `3` of `web`.
fn register(agent: &Agent, secret: &str) {
    for port in 1..=3 {
        let service =
            json!({"ID": port.to_string(), "Name": "web", "Port": port, "Check": {"TTL": "1h", "Status": "passing"}});
        agent.put_json("/v1/agent/service/register", &service).header("X-Consul-Token", secret).status(200);
    }
}

/// Three servers, and the node of a client agent whose instances pass.
fn with_instances(net: &Net) -> (Vec<Server>, Node, Member) {
    let servers = three_with(net, PATIENT);
    let node = net.node(4);
    let client = client_on(&node, &servers);

    register(&client.1, "");
    await_catalog(&servers[0].process, "123", 0);
    (servers, node, client)
}

fn order(agent: &Agent, route: &str) {
    agent.put(format!("/v1/agent/{route}"), "").header("X-Consul-Token", ROOT).status(200);
}

/// Waits until these instances pass, and the leader has added this many checks.
#[track_caller]
fn await_catalog(server: &Agent, passing: &str, added: usize) {
    let read = |route: &str| server.get(format!("/v1/health/{route}")).header("X-Consul-Token", ROOT).json();
    wait_within(3 * WAIT_TIMEOUT, &format!("{passing} pass, with {added} added checks"), || {
        let rows = read("service/web?passing&stale");
        let ids: String =
            rows.as_array().into_iter().flatten().filter_map(|row| row["Service"]["ID"].as_str()).collect();
        ids == passing && read("checks/web?stale").to_string().matches("_unsynced:").count() == added
    });
}

fn make_leader(server: &Agent) {
    wait_until("the server leads", || {
        let id = this(server)["Config"]["NodeID"].take();
        server.post(format!("/v1/operator/raft/transfer-leader?id={}", id.as_str().expect("it has one")), "").send();
        this(server)["Stats"]["raft"]["state"] == "Leader"
    });
}

/// Makes `leader` lead, and blocks the follower's open connection to it.
fn block_forwarding(follower: &Server, leader: &Server) {
    make_leader(&leader.process);
    wait_until("the follower forwards", || follower.process.put("/v1/kv/a", "1").send().code == 200);

    follower.node.block_rpc(&leader.node.address().to_string());
}

/// The position of the server that the client on this node has called last.
fn server_in_use(node: &Node, client: &Agent) -> usize {
    client.get("/v1/kv/any?stale").send();
    let sockets = node.run("ss -HOtni state established dport :8300");
    let number_after = |line: &str, start: &str| {
        line.rsplit_once(start).and_then(|(_, rest)| rest.split([' ', ':']).next()?.parse::<usize>().ok())
    };

    let newest = sockets.lines().min_by_key(|line| number_after(line, "lastsnd:")).expect("it has a connection");
    number_after(newest, "10.7.0.").expect("a connection has a peer") - 1
}

/// Waits until the kernel has resent data this often on this many RPC connections. Each pause is twice the last one.
fn await_retransmissions(node: &Node, times: u32, connections: usize) {
    let backoff = |socket: &str| socket.split_once("backoff:")?.1.split(' ').next()?.parse::<u32>().ok();

    wait_until("the kernel has resent the data", || {
        let sockets = node.run("ss -HOtni state established dport :8300");
        sockets.lines().filter(|socket| backoff(socket) >= Some(times)).count() >= connections
    });
}

fn leads(server: &&Server) -> bool {
    this(&server.process)["Stats"]["raft"]["state"] == "Leader"
}

fn elections_heard(home: &Home) -> usize {
    home.log().matches("New leader elected").count()
}

/// A client agent that has seen no election, and the position of the follower that it uses.
fn client_of_follower(node: &Node, servers: &[Server]) -> (Member, usize) {
    let (home, mut agent) = client_on(node, servers);
    for _ in 0..20 {
        let used = server_in_use(node, &agent);
        if !leads(&&servers[used]) {
            return ((home, agent), used);
        }

        agent.crash();
        agent = home.start_alone();
        wait_until("it has a server", || agent.get("/v1/catalog/nodes?stale").send().code == 200);
    }
    panic!("the client always chooses the leader");
}

#[test]
fn calls_leave_a_server_whose_rpc_port_is_silent() {
    in_own_network(|net| {
        let servers = three_with(net, PATIENT);
        let node = net.node(4);
        let (_home, client) = client_on(&node, &servers);
        servers[0].process.put("/v1/kv/a", "1").status(200);

        let blocked = servers[server_in_use(&node, &client)].node.address();
        node.block_rpc(&blocked.to_string());
        std::thread::scope(|scope| {
            scope.spawn(|| client.put("/v1/kv/b?cas=0", "v").expect(200, "true"));
            client.get("/v1/kv/a?raw").expect(200, "1");
        });
    });
}

#[test]
fn a_read_waits_for_only_one_of_several_blocked_ports() {
    in_own_network(|net| {
        let servers = three_with(net, PATIENT);
        let node = net.node(4);
        node.block_rpc("10.7.0.0/24");
        let client_home = home_on(&node, "c1").flag(format!("-retry-join={}", servers[0].node.address()));
        let client = client_home.start_alone();
        wait_until("it knows all servers", || this(&client)["Stats"]["consul"]["known_servers"] == "3");

        // Three connections that time out would take longer than this call waits.
        client.get("/v1/kv/a").status(500).contains("does not answer");
        assert_eq!(client.dig("unseen.service.consul", "A").ask().code, SERVFAIL);
    });
}

#[test]
fn a_connection_ends_when_its_data_is_not_acknowledged() {
    in_own_network(|net| {
        let servers = three_with(net, PATIENT);
        let node = net.node(4);
        let home = home_on(&node, "c1").flag(format!("-retry-join={}", servers[0].node.address()));
        let home = home.flag("-log-level=debug");
        let client = home.start_alone();
        wait_until("the client writes", || client.put("/v1/kv/a", "1").send().code == 200);

        // The keep-alive would need up to 70 s, because the server's packets still arrive.
        node.block_rpc("10.7.0.0/24");
        client.put("/v1/kv/a", "2").patience(4 * WAIT_TIMEOUT).status(500);

        let is_kernels_verdict = |line: &str| line.contains("RPC session ended") && line.contains("timed out");
        wait_until("the kernel has ended it", || home.log().lines().any(is_kernels_verdict));
    });
}

#[test]
fn a_write_outlasts_a_short_block_of_all_ports() {
    in_own_network(|net| {
        let servers = three_with(net, PATIENT);
        let node = net.node(4);
        let (_home, client) = client_on(&node, &servers);
        client.put("/v1/kv/a", "1").status(200);

        node.block_rpc("10.7.0.0/24");
        std::thread::scope(|scope| {
            scope.spawn(|| client.put("/v1/kv/a", "2").expect(200, "true"));

            // That takes 7 s. The next one would follow after 13 s.
            await_retransmissions(&node, 5, 1);
            node.unblock_rpc();
        });
    });
}

#[test]
fn a_follower_that_cannot_reach_the_leader_calls_it_through_another_one() {
    in_own_network(|net| {
        let servers = three_with(net, PATIENT);
        let [old, follower, next] = [0, 1, 2].map(|at| &servers[at]);
        let create = |key| follower.process.put(format!("/v1/kv/{key}?cas=0"), "v").expect(200, "true");

        block_forwarding(follower, old);
        create("with-heartbeats");

        old.node.block_rpc(&follower.node.address().to_string());
        wait_until("it has no leader", || follower.process.get("/v1/status/leader").json() == "");
        create("without-heartbeats");

        std::thread::scope(|scope| {
            scope.spawn(|| create("during-a-handover"));
            make_leader(&next.process);
        });
        create("afterwards");
    });
}

#[test]
fn a_write_outlasts_a_block_between_all_servers_that_is_longer_than_the_hold() {
    in_own_network(|net| {
        let servers =
            three_with(net, &PATIENT.replace("raft_multiplier", r#"rpc_hold_timeout = "10s" raft_multiplier"#));
        let follower = &servers.iter().find(|server| !leads(server)).expect("one of them follows").process;
        let campaigns = |agent: &Agent| this(agent)["Stats"]["raft"]["state"] == "Candidate";

        servers.iter().for_each(|server| server.node.block_rpc("10.7.0.0/24"));
        wait_until("it has no leader", || campaigns(follower));
        std::thread::scope(|scope| {
            scope.spawn(|| follower.put("/v1/kv/a", "1").expect(200, "true"));

            outlast_the_hold(follower);
            wait_until("the former leader says so too", || servers.iter().all(|server| campaigns(&server.process)));
            servers.iter().for_each(|server| server.node.unblock_rpc());
        });
    });
}

#[test]
fn a_leader_that_is_cut_off_stops_saying_so_before_it_steps_down() {
    in_own_network(|net| {
        let servers = three_with(net, "performance { raft_multiplier = 10 }");
        let leader = servers.iter().find(leads).expect("one of them leads");
        let losses = || leader.home.log().matches("leadership lost").count();
        let before = losses();

        leader.node.cut();
        wait_until("it names no leader", || leader.process.get("/v1/status/leader").json() == "");
        assert_eq!(this(&leader.process)["Stats"]["consul"]["leader"], "false");
        assert_eq!(losses(), before);
    });
}

#[test]
fn a_follower_replaces_a_connection_that_is_stuck() {
    in_own_network(|net| {
        let servers = three_with(net, PATIENT);
        let [leader, follower, other] = [0, 1, 2].map(|at| &servers[at]);
        make_leader(&leader.process);
        wait_until("the follower forwards", || follower.process.put("/v1/kv/a", "1").send().code == 200);

        follower.node.block_rpc(&other.node.address().to_string());
        leader.node.lose_responses(&follower.node);
        follower.process.put("/v1/kv/new?cas=0", "v").expect(200, "true");
    });
}

#[test]
fn a_read_does_not_wait_for_old_connections_after_a_block() {
    in_own_network(|net| {
        let servers = three_with(net, PATIENT);
        let node = net.node(4);
        let (_home, client) = client_on(&node, &servers);
        let ports = || servers.iter().flat_map(|server| server.node.rpc_ports_of(&node)).collect::<Vec<_>>();

        // To leave a server, the agent pings the others.
        node.block_rpc(&servers[server_in_use(&node, &client)].node.address().to_string());
        client.get("/v1/catalog/nodes?stale").status(200);
        node.unblock_rpc();
        wait_until("all its data has arrived", || {
            let sockets = node.run("ss -Htn state established dport :8300");
            sockets.lines().all(|line| line.split_whitespace().nth(1) == Some("0"))
        });

        let old_ports = ports();
        node.block_rpc("10.7.0.0/24");
        std::thread::scope(|scope| {
            // The agent would answer discovery from memory.
            scope.spawn(|| client.get("/v1/kv/missing?stale").patience(2 * WAIT_TIMEOUT).status(404));

            // That takes 13 s for the read, and 2 s more for the pings of the others. The next ones follow after 27 s.
            await_retransmissions(&node, 6, 3);
            node.unblock_rpc();
        });

        // The connection of a probe is closed again. If the read had waited for the kernel, only the old ones would stay.
        let has_new_connection = || ports().iter().any(|port| !old_ports.contains(port));
        assert_throughout(Duration::from_secs(2), "it has a new connection", has_new_connection);
    });
}

#[test]
fn failing_instances_leave_discovery_although_the_rpc_port_is_blocked() {
    in_own_network(|net| {
        let (servers, node, (_home, client)) = with_instances(net);
        let server = &servers[0].process;

        node.block_rpc("10.7.0.0/24");
        order(&client, "check/fail/service:1");
        order(&client, "service/deregister/2");
        await_catalog(server, "3", 2);
        wait_until("doctor names it", || run(server, "", &["doctor"]).1.contains("are refused: 1, such as c1"));

        order(&client, "check/pass/service:1");
        await_catalog(server, "13", 1);
        node.unblock_rpc();
        await_catalog(server, "13", 0);
    });
}

#[test]
fn a_held_result_does_not_undo_the_report_of_a_recovery() {
    in_own_network(|net| {
        let (servers, node, (_home, client)) = with_instances(net);
        let server = &servers[0].process;

        // Even a short failure in the catalog ends a session.
        for check in ["service:1", "service:2"] {
            let session = json!({"Node": "c1", "NodeChecks": [], "ServiceChecks": [{"ID": check}]});
            server.put_json("/v1/session/create", &session).status(200);
        }

        node.block_rpc("10.7.0.0/24");
        order(&client, "check/fail/service:1");
        order(&client, "check/fail/service:2");
        await_catalog(server, "3", 2);

        order(&client, "check/pass/service:1?note=recovered");
        order(&client, "check/pass/service:2?note=recovered");
        await_catalog(server, "123", 0);

        node.unblock_rpc();
        wait_within(3 * WAIT_TIMEOUT, "the catalog has the newer results", || {
            server.get("/v1/health/checks/web").status(200).text().matches("recovered").count() == 2
        });
        assert_eq!(server.get("/v1/session/node/c1").json().as_array().map(Vec::len), Some(2));
    });
}

#[test]
fn failing_instances_leave_discovery_although_udp_is_blocked_too() {
    in_own_network(|net| {
        let (servers, node, (_home, client)) = with_instances(net);
        let server = &servers[0].process;

        node.block_rpc("10.7.0.0/24");
        node.block_udp();
        order(&client, "check/fail/service:1");
        await_catalog(server, "23", 1);

        order(&client, "check/pass/service:1");
        await_catalog(server, "123", 0);
    });
}

#[test]
fn a_failure_is_reported_although_the_token_of_its_service_is_gone() {
    let cluster = Fixture::servers(1).clients(1).config(ACL).start();
    let server = &cluster.servers[0].1;
    let client = &cluster.clients[0].1;
    let secret = token(server, "web", r#"service "web" { policy = "write" }"#);
    register(client, &secret);
    await_catalog(server, "123", 0);

    assert_eq!(run(server, ROOT, &["acl", "policy", "delete", "-name=web"]).0, 0);
    order(client, "check/fail/service:2");
    await_catalog(server, "13", 1);
}

#[test]
fn a_result_goes_to_another_server_if_one_is_silent() {
    in_own_network(|net| {
        let (servers, node, (home, client)) = with_instances(net);

        let blocked = servers[server_in_use(&node, &client)].node.address();
        node.block_rpc(&format!("{blocked}/32"));
        order(&client, "check/fail/service:1");
        home.logged("the server in use does not answer; trying another");
        await_catalog(&servers[0].process, "23", 0);

        let left = node.run(&format!("ss -Htn state connected exclude syn-sent dst {blocked}:8300"));
        assert_eq!(left.trim(), "", "the first write may still arrive");
    });
}

#[test]
fn a_result_goes_to_another_server_if_one_cannot_reach_the_leader() {
    in_own_network(|net| {
        let servers = three_with(net, PATIENT);
        let node = net.node(4);
        let ((home, client), _) = client_of_follower(&node, &servers);
        register(&client, "");

        let leader = servers.iter().find(leads).expect("one of them leads");
        await_catalog(&leader.process, "123", 0);

        let used = server_in_use(&node, &client);
        servers[used].node.block_rpc(&format!("{}/32", leader.node.address()));
        order(&client, "check/fail/service:1");
        home.logged("the server in use does not answer; trying another");
        await_catalog(&leader.process, "23", 0);
    });
}

#[test]
fn an_overtaken_result_ends_no_session() {
    in_own_network(|net| {
        let servers = three_with(net, PATIENT);
        let node = net.node(4);
        let ((_home, client), used) = client_of_follower(&node, &servers);
        let follower = &servers[used];
        let leader = servers.iter().find(leads).expect("one of them leads");
        register(&client, "");
        await_catalog(&leader.process, "123", 0);

        follower.process.put("/v1/kv/before", "v").status(200);
        follower.node.block_rpc(&leader.node.address().to_string());
        let session = std::thread::scope(|scope| {
            scope.spawn(|| follower.process.put("/v1/kv/waiting", "v").patience(3 * WAIT_TIMEOUT).send());
            let _unblock = conformance::cleanup(|| follower.node.unblock_rpc());

            order(&client, "check/fail/service:1");
            await_catalog(&leader.process, "23", 0);
            order(&client, "check/pass/service:1");
            await_catalog(&leader.process, "123", 0);

            let session = json!({"Node": "c1", "NodeChecks": [], "ServiceChecks": [{"ID": "service:1"}]});
            leader.process.put_json("/v1/session/create", &session).status(200).json()["ID"].take()
        });

        follower.process.put("/v1/kv/after", "v").status(200);
        assert_eq!(leader.process.get("/v1/session/node/c1").json()[0]["ID"], session);
    });
}

#[test]
fn a_write_outlasts_a_frozen_follower_and_a_change_of_the_leader() {
    in_own_network(|net| {
        let servers = three_with(net, PATIENT);
        let node = net.node(4);
        let ((home, client), used) = client_of_follower(&node, &servers);
        let others = || servers.iter().filter(|server| server.node.address() != servers[used].node.address());
        let next = others().find(|server| !leads(server)).expect("there is a second follower");
        let before = elections_heard(&home);
        // The first write begins with a read, which would find another server for it.
        client.put("/v1/kv/first", "v").status(200);

        servers[used].process.signal(Signal::SIGSTOP);
        std::thread::scope(|scope| {
            scope.spawn(|| client.put("/v1/kv/a?cas=0", "v").expect(200, "true"));
            make_leader(&next.process);
            wait_until("the client hears of the election", || elections_heard(&home) > before);
        });
    });
}

#[test]
fn a_wiped_server_that_leads_alone_gets_no_write() {
    in_own_network(|net| {
        let mut servers = three_with(net, PATIENT);
        let node = net.node(4);
        let (_home, client) = client_on(&node, &servers);

        // The followers forward to its address too.
        let used = server_in_use(&node, &client);
        make_leader(&servers[used].process);

        let lost = servers.remove(used);
        client.signal(Signal::SIGSTOP);
        lost.process.crash();
        let wiped =
            home_on(&lost.node, "wiped").flag("-server").flag("-bootstrap-expect=1").flag("-serf-lan-port=9301");
        let stray = wiped.start();
        client.signal(Signal::SIGCONT);

        wait_until("the client writes", || client.put("/v1/kv/order", "1").send().code == 200);
        stray.get("/v1/kv/order").status(404);
    });
}

#[test]
fn servers_that_start_without_a_network_fail_no_running_host() {
    in_own_network(|net| {
        let servers = three_with(net, PATIENT);
        let node = net.node(4);
        let (_home, client) = client_on(&node, &servers);
        let session = client.put("/v1/session/create", "").status(200).json()["ID"].take();

        // Its port still takes connections, but gossip cannot tell the servers that it runs.
        client.signal(Signal::SIGSTOP);
        let restart = |Server { node, home, process }| {
            node.cut();
            process.crash();
            Server { process: home.start_alone(), node, home }
        };
        let servers: Vec<Server> = servers.into_iter().map(restart).collect();

        // A search for absent hosts takes 14 s at most.
        assert_throughout(Duration::from_secs(16), "no server leads", || !servers.iter().any(|server| leads(&server)));
        servers.iter().for_each(|server| server.node.heal());
        let first = &servers[0].process;
        wait_within(2 * WAIT_TIMEOUT, "they have a leader", || first.put("/v1/kv/a", "v").send().code == 200);

        std::thread::sleep(Duration::from_secs(3));
        assert_eq!(first.get("/v1/session/node/c1").json()[0]["ID"], session);
    });
}

#[test]
fn a_wiped_server_gets_no_write_while_a_second_one_is_down() {
    in_own_network(|net| {
        let mut servers = three_with(net, PATIENT);
        let node = net.node(4);
        let (_home, client) = client_on(&node, &servers);

        let lost = servers.remove(server_in_use(&node, &client));
        client.signal(Signal::SIGSTOP);
        lost.process.crash();
        servers.remove(0).process.crash();
        let wiped =
            home_on(&lost.node, "wiped").flag("-server").flag("-bootstrap-expect=1").flag("-serf-lan-port=9301");
        let stray = wiped.start();

        // A write that a leader has taken is repeated for a minute.
        wait_until("the survivor does not lead", || !leads(&&servers[0]));
        client.signal(Signal::SIGCONT);

        // The second server has just fallen silent, so a write may be held for 28 s.
        for _ in 0..2 {
            client.put("/v1/kv/order", "1").patience(2 * WAIT_TIMEOUT).status(500);
        }
        stray.get("/v1/kv/order").status(404);
    });
}
