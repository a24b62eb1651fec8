//! A client agent answers stale reads of busy names itself, while a server keeps them current.

use conformance::{Agent, Answer, json};
use nix::sys::signal::Signal;

use crate::clusters::cluster_acl::{ACL, ROOT, token};
use crate::clusters::datacenters::server;
use crate::fixture::client;
use crate::harness::{Home, Process, wait_until};

const TOKEN: &str = "X-Consul-Token";
const READER: &str = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;
/// After a write of its own, such as a coordinate, the agent asks again. That would hide a change that it has missed.
const QUIET: &str = r#"disable_coordinates = true telemetry { prometheus_retention_time = "1h" }"#;

struct Pair {
    server: (Home, Process),
    client: (Home, Process),
    reader: String,
}

impl Pair {
    fn start(config: &str) -> Pair {
        let server = server("dc1", "s1", ACL, None);
        let client = client("c1", &format!("{ACL} {QUIET} {config}"), std::slice::from_ref(&server));
        wait_until("the client reaches the leader", || register(&client.1, 1).code == 200);
        let reader = token(&server.1, "reader", READER);
        client.1.put_json("/v1/agent/token/default", &json!({"Token": reader})).header(TOKEN, ROOT).status(200);
        Pair { server, client, reader }
    }

    /// The first read keeps the contact with the server, so the second one does not have to.
    fn look_up(&self, mode: &str) -> Answer {
        self.client.1.get("/v1/kv/contact?stale").header(TOKEN, ROOT).status(404);
        self.client.1.get(format!("/v1/health/service/web?{mode}")).send()
    }

    fn local_answers(&self) -> u64 {
        let metrics = self.client.1.get("/v1/agent/metrics?format=prometheus").header(TOKEN, ROOT).status(200).text();
        metrics
            .lines()
            .find_map(|line| line.strip_prefix("consul_curule_client_local_answers ")?.parse().ok())
            .unwrap_or(0)
    }

    fn await_local(&self, read: impl Fn()) {
        wait_until("the agent answers by itself", || {
            let before = self.local_answers();
            (0..10).for_each(|_| read());
            self.local_answers() == before + 10
        });
    }

    fn make_busy(&self) {
        self.await_local(|| assert_eq!(self.look_up("stale").code, 200));
    }
}

fn register(agent: &Agent, port: u16) -> Answer {
    let web = json!({"Node": "a", "Address": "127.0.0.9", "Service": {"Service": "web", "Port": port}});
    agent.put_json("/v1/catalog/register", &web).header(TOKEN, ROOT).send()
}

fn port(answer: &Answer) -> Option<u64> {
    answer.json()[0]["Service"]["Port"].as_u64()
}

#[test]
fn changes_and_restores_reach_a_busy_name() {
    let pair = Pair::start("");
    let (server, client) = (&pair.server.1, &pair.client.1);
    let archive = server.get("/v1/snapshot").header(TOKEN, ROOT).status(200).body;
    for round in 2..6 {
        pair.make_busy();
        assert_eq!(register(server, round).code, 200);
        assert_eq!(port(&pair.look_up("")), Some(round.into()), "a default read always asks");
        wait_until("the change has arrived", || port(&pair.look_up("stale")) == Some(round.into()));
        pair.make_busy();
        assert_eq!(register(client, round + 100).code, 200);
        assert_eq!(port(&pair.look_up("stale")), Some(u64::from(round) + 100), "the agent has written that itself");
    }
    pair.make_busy();
    server.put("/v1/snapshot", archive).header(TOKEN, ROOT).status(200);
    wait_until("the restore has arrived", || port(&pair.look_up("stale")) == Some(1));
    pair.await_local(|| assert_eq!(client.dig("web.service.consul", "A").ask().answer.len(), 1));
}

#[test]
fn a_token_loses_a_busy_name_with_its_permissions() {
    let pair = Pair::start("");
    let server = &pair.server.1;
    let id = server.get("/v1/acl/policy/name/reader").header(TOKEN, ROOT).json()["ID"].take();
    for (rules, expected) in [(r#"node_prefix "" { policy = "read" }"#, None), (READER, Some(1))] {
        pair.make_busy();
        let policy = json!({"Name": "reader", "Rules": rules});
        server.put_json(format!("/v1/acl/policy/{}", id.as_str().unwrap()), &policy).header(TOKEN, ROOT).status(200);
        wait_until("the policy applies", || port(&pair.look_up("stale")) == expected);
    }
    pair.make_busy();
    let stranger = token(server, "stranger", r#"key "a" { policy = "read" }"#);
    assert_eq!(port(&pair.client.1.get("/v1/health/service/web?stale").header(TOKEN, &stranger).status(200)), None);
    let accessor = server.get("/v1/acl/token/self").header(TOKEN, &pair.reader).json()["AccessorID"].take();
    server.call("DELETE", &format!("/v1/acl/token/{}", accessor.as_str().unwrap())).header(TOKEN, ROOT).status(200);
    wait_until("the token is refused", || pair.look_up("stale").code == 403);
}

#[test]
fn a_token_that_was_revoked_meanwhile_gets_no_answer_without_servers() {
    let pair = Pair::start("");
    pair.make_busy();
    let (server, client) = (&pair.server.1, &pair.client.1);
    let saved = || {
        String::from_utf8_lossy(&std::fs::read(pair.client.0.data_dir().join("offline/answers")).unwrap_or_default())
            .contains("expires")
    };
    wait_until("the answer is saved", saved);
    let accessor = server.get("/v1/acl/token/self").header(TOKEN, &pair.reader).json()["AccessorID"].take();
    server.call("DELETE", &format!("/v1/acl/token/{}", accessor.as_str().unwrap())).header(TOKEN, ROOT).status(200);
    wait_until("the answer is dropped", || !saved());
    server.signal(Signal::SIGKILL);
    client.get("/v1/health/service/web?stale").status(500);
}

#[test]
fn names_that_are_no_longer_read_give_way() {
    let pair = Pair::start("");
    // With the lookup of all instances, the agent also keeps the empty answers for these tags.
    pair.look_up("stale");
    for tag in (0..1000).flat_map(|tag| [tag; 6]) {
        pair.client.1.get(format!("/v1/health/service/web?stale&tag={tag}")).status(200);
    }
    assert!(pair.local_answers() > 0);
    pair.make_busy();
}

#[test]
fn a_frozen_server_does_not_keep_a_name_current() {
    let pair = Pair::start(r#"gossip_lan { probe_interval = "1h" }"#);
    pair.make_busy();
    pair.server.1.signal(Signal::SIGSTOP);
    wait_until("the answer says that it may be old", || {
        pair.client.1.get("/v1/health/service/web?stale").status(200).header("X-Consul-Knownleader") == "false"
    });
}

#[test]
fn it_is_off_together_with_discovery_without_servers() {
    let pair = Pair::start("offline_discovery { enabled = false }");
    (0..50).for_each(|_| assert_eq!(port(&pair.look_up("stale")), Some(1)));
    assert_eq!(pair.local_answers(), 0);
}
