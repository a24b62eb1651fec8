//! A service is removed at its own agent, through another one.

use conformance::{Agent, json};

use crate::clusters::cluster_acl::{ACL, ROOT, token};
use crate::clusters::datacenters::{federate, server};
use crate::fixture::client;
use crate::harness::{Home, wait_until};
use crate::single::commands::run;

const PATH: &str = "/v1/agent/service/deregister/web-1";

fn local_services(agent: &Agent) -> usize {
    agent.get("/v1/agent/services").header("X-Consul-Token", ROOT).json().as_object().expect("it is a map").len()
}

#[test]
fn it_takes_the_option_and_the_callers_permission() {
    let home = Home::durable().config(ACL);
    let server = home.start_alone();
    let servers = [(home, server)];
    let [(_home, caller), (owner_home, owner), (_twin_home, twin)] =
        ["caller", "owner", "twin"].map(|node| client(node, ACL, &servers));
    let service = json!({"ID": "web-1", "Name": "web", "Port": 80, "Connect": {"SidecarService": {}}});
    let register = |agent: &Agent, count: usize| {
        wait_until("the service is in the catalog", || {
            agent.put_json("/v1/agent/service/register", &service).header("X-Consul-Token", ROOT).send();
            let found = caller.get("/v1/health/service/web?passing").header("X-Consul-Token", ROOT).send();
            found.code == 200 && found.json()[count - 1]["Checks"][0].is_object()
        });
    };
    register(&owner, 1);
    let nodes = r#"node_prefix "" { policy = "read" }"#;
    let reader = token(&caller, "reader", &format!(r#"{nodes} service_prefix "" {{ policy = "read" }}"#));
    let writer = token(&caller, "writer", &format!(r#"{nodes} service "web" {{ policy = "write" }}"#));
    let stranger = token(&caller, "stranger", nodes);
    let deregister =
        |token: &str, query: &str| caller.put(format!("{PATH}{query}"), "").header("X-Consul-Token", token);

    deregister(&reader, "").status(404).contains(r#"The node "owner" has this ID"#);
    for query in ["", "?anywhere"] {
        assert!(!deregister(&stranger, query).status(404).text().contains("owner"));
    }
    deregister(&reader, "?anywhere").status(403);
    register(&twin, 2);
    deregister(&writer, "?anywhere").status(400).contains("Several nodes");
    assert_eq!((local_services(&owner), local_services(&twin)), (2, 2));

    let (code, said) = run(&caller, &writer, &["services", "deregister", "-anywhere", "-node=owner", "-id=web-1"]);
    assert_eq!(code, 0, "{said}");
    assert_eq!((local_services(&owner), local_services(&twin)), (0, 2), "the sidecar goes with its service");
    owner.crash();
    let owner = owner_home.start_alone();
    wait_until("it answers", || owner.get("/v1/agent/services").header("X-Consul-Token", ROOT).send().code == 200);
    assert_eq!(local_services(&owner), 0);

    twin.crash();
    assert_eq!(deregister(&writer, "?anywhere").send().code, 500, "a dead agent has removed nothing");
}

#[test]
fn a_service_without_an_agent_is_removed_from_the_catalog() {
    let home = Home::dev();
    let agent = home.start();
    let external = json!({"Node": "far", "Address": "127.0.0.9", "Service": {"ID": "web-1", "Service": "web"}});
    agent.put_json("/v1/catalog/register", &external).status(200);
    agent.put(format!("{PATH}?anywhere"), "").status(200);
    assert_eq!(agent.get("/v1/catalog/service/web").json(), json!([]));
}

#[test]
fn the_named_datacenter_loses_its_service() {
    let [(_near_home, near), (_far_home, far)] = ["dc1", "dc2"].map(|datacenter| server(datacenter, "s", "", None));
    federate(&near, &far);
    for agent in [&near, &far] {
        agent.put_json("/v1/agent/service/register", &json!({"ID": "web-1", "Name": "web"})).status(200);
    }
    wait_until("dc2 has it", || near.get("/v1/health/service/web?dc=dc2").send().text().contains("serfHealth"));
    near.put(format!("{PATH}?anywhere&dc=dc3"), "").status(500);
    let (code, said) = run(&near, "", &["services", "deregister", "-anywhere", "-datacenter=dc2", "-id=web-1"]);
    assert_eq!((code, local_services(&near), local_services(&far)), (0, 1, 0), "{said}");
}
