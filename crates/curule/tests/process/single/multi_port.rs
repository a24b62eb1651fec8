//! A multi-port service on a client agent: from a file through RPC into the catalog, DNS and archives.

use conformance::{Agent, json};

use crate::fixture::client;
use crate::harness::{Home, wait_until};
use crate::single::commands::run;

fn definition(admin_port: u16) -> String {
    let ports = format!(r#"{{ name = "http", port = 80, default = true }}, {{ name = "Admin", port = {admin_port} }}"#);
    format!(r#"service {{ name = "web" ports = [{ports}] }}"#)
}

/// The ports of the SRV records for the name `admin`.
fn admin_ports(agent: &Agent) -> Vec<String> {
    let records = agent.dig("_web._tcp.service.admin.port.consul.", "SRV").ask().answer;
    records.iter().filter_map(|record| record.split(' ').nth(5)).map(str::to_owned).collect()
}

#[test]
fn ports_survive_syncs_restarts_and_archives() {
    let home = Home::durable();
    let server = home.start();
    let servers = [(home, server)];
    let server = &servers[0].1;
    // An instance without the port is left out of the answers.
    let single = json!({"Node": "old", "Address": "10.0.0.1", "Service": {"Service": "web", "Port": 81}});
    server.put_json("/v1/catalog/register", &single).status(200);
    let (home, client) = client("c1", "", &servers);
    for port in [9000, 9001] {
        let file = home.write("web.hcl", &definition(port));
        assert_eq!(run(&client, "", &["services", "register", &file.to_string_lossy()]).0, 0);
        wait_until("the port is in the catalog", || admin_ports(server) == [port.to_string()]);
    }
    assert_eq!(admin_ports(&client), ["9001"]);
    for path in ["/v1/catalog/service/web?filter=ServicePort==80", "/v1/health/service/web?filter=Service.Port==80"] {
        assert_eq!(client.get(path).status(200).contains("9001").json(), server.get(path).json());
    }
    assert_eq!(client.get("/v1/catalog/node/c1").json()["Services"]["web"]["Port"], 80);
    assert_eq!(client.get("/v1/catalog/node-services/c1").json()["Services"][0]["Port"], 80);
    let archive = server.get("/v1/snapshot").status(200).body;

    // Anti-entropy repairs a change of nothing but a port.
    client.crash();
    let mut service = server.get("/v1/health/service/web").json()[0]["Service"].clone();
    service["Ports"][1]["Port"] = json!(1);
    let change = json!([{"Service": {"Verb": "set", "Node": "c1", "Service": service}}]);
    assert_eq!(server.put_json("/v1/txn", &change).json()["Results"][0]["Service"]["Ports"], service["Ports"]);
    let _client = home.start_alone();
    wait_until("the port is repaired", || {
        server.get("/v1/catalog/service/web").json()[0]["ServicePorts"][1]["Port"] == 9001
    });

    let other_home = Home::durable();
    let other = other_home.start();
    other.put("/v1/snapshot", archive).status(200);
    other.get("/v1/catalog/service/web").status(200).contains(r#"{"Name":"Admin","Port":9001,"Default":false}"#);
}

#[test]
fn a_port_name_that_dns_cannot_carry_is_warned_of() {
    let home = Home::dev().config(&definition(1).replace("Admin", &"a".repeat(64)));
    let agent = home.start();
    assert_eq!(agent.get("/v1/agent/service/web").json()["Port"], 80);
    home.logged("will not be discoverable via DNS due to it being too long");
}
