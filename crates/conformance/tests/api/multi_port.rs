//! Services with several named ports, in the HTTP API and in DNS.

use conformance::{Value, agent, cleanup, json, unique};

fn port(name: &str, port: i64, is_default: bool) -> Value {
    json!({"Name": name, "Port": port, "Default": is_default})
}

fn ports() -> Value {
    json!([port("admin", 9090, false), port("http", 8080, true)])
}

fn register(name: &str) -> impl Drop + use<> {
    let service = json!({"Name": name, "Address": "10.1.2.3", "Tags": ["v1"], "Ports": ports()});
    agent().put_json("/v1/agent/service/register", &service).status(200);
    let path = format!("/v1/agent/service/deregister/{name}");
    cleanup(move || drop(agent().put(&path, "").send()))
}

#[test]
fn rows_show_all_ports_and_the_default_one() {
    let name = unique("ports");
    let _service = register(&name);
    let local = agent().get(format!("/v1/agent/service/{name}")).json();
    let health = agent().get(format!("/v1/health/service/{name}")).json();
    for service in [&local, &health[0]["Service"]] {
        assert_eq!((&service["Port"], &service["Ports"]), (&json!(8080), &ports()));
        assert_eq!(service["TaggedAddresses"]["lan_ipv4"]["Port"], 8080);
    }
    let rows = agent().get(format!("/v1/catalog/service/{name}")).json();
    assert_eq!((&rows[0]["ServicePort"], &rows[0]["ServicePorts"]), (&json!(8080), &ports()));
    let stored = &agent().get(format!("/v1/catalog/node/{}", agent().node())).json()["Services"][&name];
    assert_eq!((&stored["Port"], &stored["Ports"]), (&json!(8080), &ports()));
}

#[test]
fn srv_queries_select_a_port_by_name() {
    let name = unique("ports");
    let _service = register(&name);
    for (question, port) in [
        (format!("{name}.service.consul."), 8080),
        (format!("_{name}._tcp.service.http.port.consul."), 8080),
        (format!("_{name}._tcp.service.admin.port.consul."), 9090),
        (format!("v1.{name}.service.ADMIN.port.dc1.dc.consul."), 9090),
    ] {
        let expected = format!("{question} 0 SRV 1 1 {port} 0a010203.addr.dc1.consul.");
        assert_eq!(agent().dig(&question, "SRV").ask().answer, [expected]);
    }
    let unknown = format!("{name}.service.other.port.consul.");
    assert_eq!(agent().dig(&unknown, "SRV").ask().code, 3);
    assert_eq!(agent().dig(&unknown, "A").ask().answer, [format!("{unknown} 0 A 10.1.2.3")]);
}

#[test]
fn invalid_ports_are_refused() {
    let name = unique("ports");
    for (service, error) in [
        (json!({"Port": 1, "Ports": ports()}), "Cannot set both Port and Ports"),
        (json!({"Ports": [port(" ", 1, true)]}), "Ports.Name cannot be empty"),
        (json!({"Ports": [port("a", 0, true)]}), "Ports.Port must be greater than zero"),
        (json!({"Ports": [port("a", 1, true), port("a", 2, false)]}), "Ports.Name \"a\" has to be unique"),
        (json!({"Ports": [port("a", 1, true), port("b", 2, true)]}), "Only one port can be marked as default"),
        (json!({"Ports": [port("a", 1, false)]}), "One of the Ports must be marked as Default"),
        (json!({"Kind": "mesh-gateway", "Ports": ports()}), "Ports cannot be set for a mesh-gateway"),
    ] {
        let (mut local, mut external) =
            (service.clone(), json!({"Node": name, "Address": "10.1.2.3", "Service": service}));
        (local["Name"], external["Service"]["Service"]) = (json!(name), json!(name));
        agent().put_json("/v1/agent/service/register", &local).status(400).contains(error);
        agent().put_json("/v1/catalog/register", &external).status(500).contains(error);
    }
    let in_mesh = json!({"Name": name, "Ports": ports(), "Connect": {"SidecarService": {}}});
    agent()
        .put_json("/v1/agent/service/register", &in_mesh)
        .expect(400, "MultiPort cannot be used with Consul Connect.");
    assert_eq!(agent().get(format!("/v1/catalog/service/{name}")).json(), json!([]));
}
