//! Access control in a cluster: the leader, followers and client agents accept and refuse the same tokens, at once.
//! Client agents can also decide when no server answers.

use conformance::{Agent, Value, json};
use nix::sys::signal::Signal;

use crate::fixture::{CALM, Cluster, Fixture, RECOVERY, client, leading};
use crate::harness::wait_until;

/// The initial management token.
pub(crate) const ROOT: &str = "11111111-2222-3333-4444-555555555555";
pub(crate) const ACL: &str = r#"
    acl {
        enabled = true
        default_policy = "deny"
        token_ttl = "0s"
        tokens {
            initial_management = "11111111-2222-3333-4444-555555555555"
            agent = "11111111-2222-3333-4444-555555555555"
            agent_recovery = "99999999-2222-3333-4444-555555555555"
        }
    }
"#;

fn made(agent: &Agent, path: &str, body: &Value) -> Value {
    agent.put_json(path, body).header("X-Consul-Token", ROOT).status(200).json()
}

/// Creates a token with these rules.
pub(crate) fn token(agent: &Agent, name: &str, rules: &str) -> String {
    made(agent, "/v1/acl/policy", &json!({"Name": name, "Rules": rules}));
    let token = made(agent, "/v1/acl/token", &json!({"Policies": [{"Name": name}]}));
    token["SecretID"].as_str().expect("a token has a secret").to_owned()
}

fn cluster() -> Cluster {
    Fixture::servers(3).clients(1).acls().start()
}

#[test]
fn a_new_token_is_good_everywhere_at_once() {
    let Cluster { servers, clients, .. } = &cluster();
    let client = &clients[0].1;
    let leader = leading(servers);
    let rules = r#"key_prefix "" { policy = "write" } operator = "read" service_prefix "" { policy = "write" }"#;
    for round in 0..8 {
        for (at, agent) in servers.iter().map(|(_, server)| &**server).chain([&**client]).enumerate() {
            let what = format!("{round}-{at}");
            let token = token(&servers[leader].1, &what, rules);
            let ask = |call: conformance::Call| call.header("X-Consul-Token", &token).status(200);
            ask(agent.put(format!("/v1/kv/{what}"), "v"));
            ask(agent.get(format!("/v1/kv/{what}")));
            ask(agent.put("/v1/txn", format!(r#"[{{"KV": {{"Verb": "set", "Key": "{what}", "Value": "eA=="}}}}]"#)));
            ask(agent.put("/v1/config", format!(r#"{{"Kind": "service-defaults", "Name": "{what}"}}"#)));
            ask(agent.get("/v1/operator/autopilot/configuration"));
            ask(agent.get("/v1/acl/token/self"));
        }
    }
}

#[test]
fn a_follower_that_lags_accepts_a_new_token() {
    let cluster = Fixture::servers(1).acls().start();
    let leader = &cluster.servers[0].1;
    let (_home, follower) = crate::fixture::server("s2", &format!("{ACL} {CALM}"), &["-read-replica"], &[leader]);
    let identity = json!({"ServiceIdentities": [{"ServiceName": "web"}]});

    let accepts_new_token = |path| {
        follower.signal(Signal::SIGSTOP);
        leader.put("/v1/kv/backlog", "v".repeat(100_000)).header("X-Consul-Token", ROOT).status(200);
        let token = made(leader, "/v1/acl/token", &identity);

        follower.signal(Signal::SIGCONT);
        follower.get(path).header("X-Consul-Token", token["SecretID"].as_str().unwrap()).send().code == 200
    };

    // On a busy machine, the follower may give up waiting.
    for path in ["/v1/health/service/web?stale", "/v1/agent/services"] {
        wait_until(path, || (0..10).all(|_| accepts_new_token(path)));
    }
}

#[test]
fn a_server_that_has_not_caught_up_calls_no_token_unknown() {
    let config = format!(r#"{ACL} performance {{ rpc_hold_timeout = "200ms" }}"#);
    let servers = [crate::fixture::server("s1", &config, &["-bootstrap-expect=3"], &[])];
    let (_home, client) = client("c1", &config, &servers);
    for agent in [&servers[0].1, &client] {
        for path in ["/v1/kv/a?stale", "/v1/acl/token/self?stale"] {
            wait_until(path, || {
                agent.get(path).header("X-Consul-Token", ROOT).status(500).text().contains("No cluster leader")
            });
        }
    }
}

#[test]
fn a_new_server_that_knows_the_leader_accepts_its_tokens() {
    let cluster = Fixture::servers(1).acls().start();
    let leader = &cluster.servers[0].1;
    for number in 0..40 {
        leader.put(format!("/v1/kv/{number}"), "v".repeat(500_000)).header("X-Consul-Token", ROOT).status(200);
    }
    let last = token(leader, "last", r#"agent_prefix "" { policy = "read" }"#);

    let config = format!(r#"{ACL} performance {{ rpc_hold_timeout = "1m" }}"#);
    let (_home, new) = crate::fixture::server("s2", &config, &[], &[leader]);
    wait_until("it knows the leader", || new.get("/v1/status/leader").json() != "");

    new.get("/v1/agent/self").header("X-Consul-Token", &last).status(200);
}

#[test]
fn all_agents_return_the_same_denial() {
    let Cluster { servers, clients, .. } = &cluster();
    let client = &clients[0].1;
    let leader = leading(servers);
    let token = token(&servers[leader].1, "some", r#"key "a" { policy = "read" }"#);
    let alike = |method: &str, path: &str, secret: &str| {
        let call = |agent: &Agent| agent.call(method, path).header("X-Consul-Token", secret).send();
        let said = call(&servers[leader].1);
        assert_eq!(said.code, 403, "{method} {path}: {}", said.text());
        let others = (0..servers.len()).filter(|at| *at != leader).map(|at| &servers[at].1);
        for other in others.chain([client]) {
            let answer = call(other);
            assert_eq!((answer.code, answer.text()), (403, said.text()), "{method} {path}");
        }
    };
    let asked = [("GET", "/v1/kv/b"), ("PUT", "/v1/kv/a"), ("DELETE", "/v1/kv/?recurse"), ("GET", "/v1/acl/tokens")];
    for (method, path) in asked {
        for secret in [&*token, "", "nobody's"] {
            alike(method, path, secret);
        }
    }
    alike("GET", "/v1/acl/token/99999999-0000-0000-0000-000000000000", ROOT);
}

#[test]
fn dns_fails_on_all_agents_if_its_token_is_unknown() {
    let Cluster { servers, clients, .. } = &cluster();
    for (_, agent) in servers.iter().chain(clients) {
        let code = || agent.dig("consul.service.consul", "A").ask().code;
        let set = |token: &str| {
            agent.put_json("/v1/agent/token/dns", &json!({"Token": token})).header("X-Consul-Token", ROOT).status(200);
        };
        set(ROOT);
        wait_until("the servers are found", || code() == 0);
        set("77777777-2222-3333-4444-555555555555");
        assert_eq!(code(), 2, "SERVFAIL");
    }
}

#[test]
fn dns_runs_a_prepared_query_with_its_stored_token_on_all_agents() {
    let Cluster { servers, clients, .. } = &cluster();
    for (name, token) in [("known", ROOT), ("unknown", "77777777-2222-3333-4444-555555555555")] {
        let query = json!({"Name": name, "Token": token, "Service": {"Service": "consul"}});
        clients[0].1.post("/v1/query", query.to_string()).header("X-Consul-Token", ROOT).status(200);
    }
    for (_, agent) in servers.iter().chain(clients) {
        let code = |name: &str| agent.dig(format!("{name}.query.consul"), "A").ask().code;
        wait_until("the query finds the servers", || code("known") == 0);
        wait_until("the other query gets SERVFAIL", || code("unknown") == 2);
    }
}

#[test]
fn without_servers_a_client_agent_uses_cached_tokens() {
    let mut servers = Fixture::servers(3).clients(1).acls().start_for_faults();
    let (_home, client) = servers.remove(3);
    let status = |secret: &str| client.get("/v1/agent/self").header("X-Consul-Token", secret).send().code;
    assert_eq!([ROOT, RECOVERY, "nobody's", ""].map(status), [200, 200, 403, 403]);
    for (_, server) in servers {
        assert_eq!(server.end(Signal::SIGKILL), 128 + 9);
    }
    assert_eq!([ROOT, RECOVERY, "nobody's", ""].map(status), [200, 200, 403, 403]);
}
