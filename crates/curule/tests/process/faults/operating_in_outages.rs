//! Without a leader, load balancers keep the agents that answer, and refusals name the recovery token.

use conformance::{Agent, json};

use crate::clusters::cluster_acl::{ACL, ROOT};
use crate::fixture::{Fixture, RECOVERY, client, server};
use crate::harness::wait_until;

const TOKEN: &str = "X-Consul-Token";
const WEB: &str = "/v1/health/service/web?stale";
const READY: &str = "/v1/status/ready?stale";

#[test]
fn a_client_agent_is_ready_for_stale_reads_if_it_answers_them() {
    let mut servers = Fixture::servers(1).acls().start_all();
    let web = json!({"Node": "x", "Address": "10.0.0.1", "Service": {"Service": "web"}});
    servers[0].1.put_json("/v1/catalog/register", &web).header(TOKEN, ROOT).status(200);

    let (_home, agent) = client("c1", ACL, &servers);
    let denying = ACL.replace("default_policy", r#"down_policy = "deny" default_policy"#);
    let (_strict_home, strict) = client("c2", &denying, &servers);
    for agent in [&agent, &strict] {
        wait_until("the agent has an answer", || agent.get(WEB).header(TOKEN, ROOT).send().code == 200);
    }

    let (_server_home, server) = servers.remove(0);
    server.crash();
    agent.get(READY).expect(200, "ready\n");
    agent.get("/v1/status/ready").status(503);
    strict.get(READY).status(503);
}

#[track_caller]
fn assert_names_the_way_out(agent: &Agent, method: &str, path: &str) {
    let refusal = agent.call(method, path).header(TOKEN, ROOT).status(403);
    assert!(refusal.text().contains("acl.tokens.agent_recovery"), "{}", refusal.text());

    agent.call(method, path).header(TOKEN, RECOVERY).status(200);
}

#[test]
fn a_client_agent_without_servers_names_its_recovery_token() {
    let (_home, agent) = client("c1", ACL, &[]);
    assert_names_the_way_out(&agent, "GET", "/v1/operator/doctor");
    assert_names_the_way_out(&agent, "PUT", "/v1/agent/reload");
}

#[test]
fn a_server_that_has_not_caught_up_names_its_recovery_token() {
    let (_home, agent) = server("s1", ACL, &["-bootstrap-expect=3"], &[]);
    assert_names_the_way_out(&agent, "GET", "/v1/agent/self");
    assert_names_the_way_out(&agent, "PUT", "/v1/agent/reload");
}
