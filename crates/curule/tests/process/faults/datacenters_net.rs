//! Three datacenters in separate network namespaces recover from partitions, packet loss, and the loss of the primary
//! datacenter and of a server.

use std::time::Duration;

use conformance::{Agent, json};

use crate::fixture::{FAST, RECOVERY};
use crate::harness::{Home, Process, wait_until, wait_within};
use crate::netns::{Net, Node, in_own_network, reunite, separate};

const ROOT: &str = "9b4c5f0e-6d0a-4d3a-8f0e-2f6f1f2c7a11";
const CONFIG: &str = r#"
performance { rpc_hold_timeout = "2s" }
# The second server of dc2 gets no vote, so the first one can do without it.
autopilot { server_stabilization_time = "1h" }
primary_datacenter = "dc1"
retry_interval_wan = "1s"
"#;

fn home(node: &Node, datacenter: &str, name: &str, lan: Option<&Node>, wan: Option<&Node>) -> Home {
    let tokens = format!("replication = {ROOT:?} agent = {ROOT:?} agent_recovery = {RECOVERY:?}");
    let first = if datacenter == "dc1" { format!("initial_management = {ROOT:?}") } else { String::new() };
    let acl = format!(
        "acl {{ enabled = true default_policy = \"deny\" enable_token_replication = true tokens {{ {first} {tokens} }} }}"
    );
    let home = Home::bare().config(FAST).config(CONFIG).config(&acl).flag("-server");
    let data = home.data_dir();
    let mut home = home
        .flag(format!("-data-dir={}", data.display()))
        .flag(format!("-datacenter={datacenter}"))
        .flag(format!("-node={name}"));
    home = match lan {
        Some(other) => home.flag(format!("-retry-join={}", other.address())).flag("-retry-interval=1s"),
        None => home.flag("-bootstrap"),
    };
    if let Some(other) = wan {
        home = home.flag(format!("-retry-join-wan={}", other.address()));
    }
    node.houses(home)
}

fn writes(agent: &Agent, path: &str) -> bool {
    agent.put(format!("/v1/kv/{path}"), "v").header("X-Consul-Token", ROOT).send().code == 200
}

fn follows(agent: &Agent) -> bool {
    agent.get("/v1/acl/replication").header("X-Consul-Token", ROOT).json()["InSync"] == true
}

fn has_policy(agent: &Agent, name: &str) -> bool {
    agent.get(format!("/v1/acl/policy/name/{name}")).header("X-Consul-Token", ROOT).send().code == 200
}

fn make_policy(agent: &Agent, name: &str) {
    agent.put_json("/v1/acl/policy", &json!({ "Name": name })).header("X-Consul-Token", ROOT).status(200);
}

#[test]
fn three_datacenters_go_through_partitions_and_losses() {
    in_own_network(|net: &Net| {
        let nodes: Vec<Node> = (1..=4).map(|number| net.node(number)).collect();
        let [one, two, other_two, three] = &nodes[..] else { unreachable!("there are four") };
        let home1 = home(one, "dc1", "a1", None, None);
        let first = home1.start_alone();
        let home2 = home(two, "dc2", "b1", None, Some(one));
        let second = home2.start_alone();
        let home2b = home(other_two, "dc2", "b2", Some(two), None);
        let second_too = home2b.start_alone();
        let home3 = home(three, "dc3", "c1", None, Some(one));
        let third = home3.start_alone();
        let all: [&Process; 4] = [&first, &second, &second_too, &third];
        for agent in all {
            for datacenter in ["dc1", "dc2", "dc3"] {
                wait_until("writes work in every datacenter", || writes(agent, &format!("k?dc={datacenter}")));
            }
        }
        for agent in [&second, &third] {
            wait_until("they follow the primary", || follows(agent));
        }

        // Partition the second datacenter. Both sides keep working.
        separate(&[two, other_two]);
        wait_until("it is out of reach", || !writes(&first, "k?dc=dc2"));
        assert!(writes(&second, "alone") && writes(&second_too, "alone"));
        assert!(writes(&third, "k?dc=dc1"));
        make_policy(&third, "meanwhile");
        wait_until("the third follows", || has_policy(&third, "meanwhile"));
        wait_until("it knows that it may be behind", || !follows(&second));
        reunite(&[two, other_two]);
        wait_until("it has caught up", || follows(&second) && has_policy(&second, "meanwhile"));
        wait_until("it is in reach", || writes(&first, "k?dc=dc2"));

        // From now on, the third datacenter has packet loss.
        three.lose(5);
        let written = (0..40).filter(|at| writes(&first, &format!("bad/{at}?dc=dc3"))).count();
        assert!(written > 20, "{written}");

        // Replace a server with an empty one of the same name.
        second_too.crash();
        wait_until("the other one answers", || writes(&first, "k?dc=dc2"));
        let home2c = home(other_two, "dc2", "b2", Some(two), None);
        let replaced = home2c.start_alone();
        // If the server that it joins has missed the end of the partition, it needs a full sync, once a minute.
        wait_within(Duration::from_secs(80), "the new one reaches the others", || writes(&replaced, "k?dc=dc1"));

        // Replicated data stays valid while the primary is down. Replication resumes when it returns.
        first.crash();
        assert!(writes(&second, "k") && writes(&third, "k?dc=dc2"));
        wait_until("it is known that nothing is copied", || !follows(&third));
        let first = home1.start_alone();
        wait_until("it leads again", || writes(&first, "k"));
        make_policy(&first, "after");
        for agent in [&second, &third] {
            wait_until("they follow again", || follows(agent) && has_policy(agent, "after"));
        }
    });
}

#[test]
fn a_server_that_is_cut_off_does_not_bring_a_token_back() {
    in_own_network(|net: &Net| {
        let [one, other_one, two, three] = [1, 2, 3, 4].map(|number| net.node(number));
        let homes = [
            home(&one, "dc1", "a1", None, None),
            home(&other_one, "dc1", "a2", Some(&one), None),
            home(&two, "dc2", "b1", None, Some(&one)),
            home(&three, "dc3", "c1", None, Some(&one))
                .config("acl { enable_token_replication = false token_ttl = \"1ms\" }"),
        ];
        let [leader, behind, secondary, asking] = homes.each_ref().map(Home::start_alone);
        wait_until("it leads", || writes(&leader, "k"));
        let token = json!({"Policies": [{"Name": "global-management"}]});
        let token = leader.put_json("/v1/acl/token", &token).header("X-Consul-Token", ROOT).json();
        let [accessor, secret] = ["AccessorID", "SecretID"].map(|field| token[field].as_str().expect("it has one"));
        let knows =
            |agent: &Agent| agent.get("/v1/acl/policies?stale").header("X-Consul-Token", secret).send().code == 200;
        wait_until("tokens are copied, not looked up", || follows(&secondary));
        wait_until("all know the token", || knows(&behind) && knows(&secondary) && knows(&asking));

        // Only the two servers of the primary lose each other.
        one.run(&format!("ip route add blackhole {}", other_one.address()));
        leader.delete(format!("/v1/acl/token/{accessor}")).header("X-Consul-Token", ROOT).status(200);
        wait_within(Duration::from_secs(90), "the deletion arrives", || !knows(&secondary));
        assert!(knows(&behind));

        // A lookup that reaches the wrong server first asks the next one.
        three.run(&format!("ip route add unreachable {}", one.address()));
        wait_until("there is no better answer", || knows(&asking));
        three.run(&format!("ip route del unreachable {}", one.address()));
        wait_until("the leader is asked", || !knows(&asking));

        leader.crash();
        wait_within(Duration::from_secs(90), "it finds no leader", || {
            assert!(!knows(&secondary), "the token is back");
            let status = secondary.get("/v1/acl/replication").header("X-Consul-Token", ROOT).json();
            status["Tables"]
                .as_array()
                .expect("a list")
                .iter()
                .any(|table| table["Name"] == "acl-tokens" && table["LastError"] != "")
        });
        assert!(!follows(&secondary));
    });
}

#[test]
fn a_server_that_is_cut_off_does_not_revert_a_mirrored_key() {
    in_own_network(|net: &Net| {
        let [one, other_one, two] = [1, 2, 3].map(|number| net.node(number));
        let mirror = format!(r#"kv_mirrors = [{{ datacenter = "dc1", prefix = "shared/", token = "{ROOT}" }}]"#);
        let homes = [
            home(&one, "dc1", "a1", None, None),
            home(&other_one, "dc1", "a2", Some(&one), None),
            home(&two, "dc2", "b1", None, Some(&one)).config(&mirror),
        ];
        let [leader, behind, copy] = homes.each_ref().map(Home::start_alone);
        let read = |agent: &Agent, path: &str| agent.get(path).header("X-Consul-Token", ROOT).send().text().to_owned();
        let value = |agent: &Agent| read(agent, "/v1/kv/shared/a?raw&stale");
        wait_until("it leads", || writes(&leader, "shared/a"));
        wait_until("all have the key", || value(&behind) == "v" && value(&copy) == "v");
        wait_until("the mirror knows both servers", || read(&copy, "/v1/agent/members?wan=1").contains("a2.dc1"));

        one.run(&format!("ip route add blackhole {}", other_one.address()));
        leader.put("/v1/kv/shared/a", "new").header("X-Consul-Token", ROOT).status(200);
        wait_within(Duration::from_secs(90), "the change arrives", || value(&copy) == "new");
        assert_eq!(value(&behind), "v");

        leader.crash();
        wait_within(Duration::from_secs(90), "it has asked the other server", || {
            assert_eq!(value(&copy), "new");
            read(&copy, "/v1/operator/kv-mirrors").contains("No cluster leader")
        });
    });
}
