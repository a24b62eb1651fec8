//! `limits.request_limits`, `limits.rpc_rate` and `cache`. The rates are so low that no bucket refills during a test.

use crate::clusters::streams::Stream;
use crate::fixture::client;
use crate::harness::{Home, Process, wait_until};

/// Replaces a configuration file of the agent, and reloads.
fn reload((home, agent): &(Home, Process), file: &str, text: &str) {
    home.write(file, text);
    agent.put("/v1/agent/reload", "").status(200);
}

/// A server that reads `config1.hcl`, and a client agent that reads `config2.hcl`.
fn pair(client_config: &str) -> [(Home, Process); 2] {
    let home = Home::durable().config("");
    let process = home.start();
    let server = (home, process);
    let client = client("c1", client_config, std::slice::from_ref(&server));
    wait_until("the client has joined", || client.1.put("/v1/kv/a", "1").send().code == 200);
    [server, client]
}

#[test]
fn a_server_limits_reads_and_writes_separately() {
    let [server, client] = pair(r#"performance { rpc_hold_timeout = "200ms" }"#);
    let limit = |text: &str| reload(&server, "config1.hcl", &format!("limits {{ request_limits {{ {text} }} }}"));
    for agent in [&server.1, &client.1] {
        limit(r#"mode = "enforcing" write_rate = 0"#);
        agent.put("/v1/kv/a", "2").status(503).contains("can only be performed by the leader");
        agent.get("/v1/kv/a?raw").expect(200, "1");
        limit(r#"mode = "enforcing" read_rate = 0"#);
        agent.get("/v1/kv/a?raw").status(429).contains("against a different server");
        // A stream that the server answers from its own state.
        agent.get("/v1/watch?prefix=&stale").status(429);
        agent.put("/v1/kv/b", "").status(200);
        agent.get("/v1/operator/raft/configuration").status(200);
    }
    limit(r#"mode = "permissive" read_rate = 0"#);
    wait_until("the excess is counted", || {
        client.1.get("/v1/kv/a").status(200);
        server.1.get("/v1/agent/metrics").send().text().contains("permissive")
    });
}

#[test]
fn opening_a_stream_counts_as_one_read() {
    let home = Home::durable().config("");
    let process = home.start();
    let server = (home, process);
    server.1.put("/v1/kv/a", "1").status(200);
    reload(&server, "config1.hcl", r#"limits { request_limits { mode = "enforcing" read_rate = 0.0001 } }"#);

    let _stream = Stream::request(&server.1, "key=a", "", "");
    server.1.get("/v1/kv/a").status(429);
}

#[test]
fn an_agent_limits_its_own_calls_without_applying_the_down_policy() {
    let acls = r#"acl { enabled = true down_policy = "allow" tokens { agent_recovery = "r" default = "r" } }"#;
    let [_server, client] = pair(acls);
    reload(&client, "config2.hcl", &format!("{acls} limits {{ rpc_rate = 0.0001 rpc_max_burst = 3 }}"));
    assert!((0..9).filter(|_| client.1.get("/v1/kv/a").send().code == 200).count() <= 3);
    client.1.put("/v1/kv/a", "2").expect(429, "RPC rate limit exceeded");
    client.1.get("/v1/agent/self?token=unknown").status(429);
    reload(&client, "config2.hcl", acls);
    client.1.get("/v1/kv/a?raw").expect(200, "1");
}

#[test]
fn a_cached_answer_is_refreshed_at_the_configured_rate() {
    let [server, client] = pair("cache { entry_fetch_rate = 0.0001 entry_fetch_max_burst = 1 }");
    let index = client.1.get("/v1/catalog/service/web?cached").status(200).index();
    server.1.put("/v1/catalog/register", r#"{"Node": "x", "Address": "x", "Service": {"Service": "web"}}"#).status(200);
    let is_fresh =
        || client.1.get(format!("/v1/catalog/service/web?cached&index={index}&wait=1s")).status(200).index() > index;
    assert!(!is_fresh());
    reload(&client, "config2.hcl", "");
    wait_until("the answer is refreshed", is_fresh);
}
