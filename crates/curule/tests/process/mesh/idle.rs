//! An idle agent is idle, whatever features it uses.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::TcpStream;

use conformance::Agent;
use serde_json::json;

use super::{Host, ROOT, put, with_envoy};
use crate::harness::{Home, WAIT_TIMEOUT, wait_until, wait_within};

const METRICS: &str = r#"telemetry {
    prometheus_retention_time = "10m"
    disable_hostname = true
    prefix_filter = ["+consul.rpc.server.call"]
}"#;
/// The calls that may end while nothing changes: coordinates, the periodic sync, and the heartbeats of streams. Other
/// blocking queries wait for longer than this test runs.
const PERIODIC: [&str; 4] = ["Coordinate.Update", "Catalog.NodeServiceList", "Health.NodeChecks", "Curule.Watch"];

/// The number of finished calls, by their labels.
fn calls(server: &Agent) -> BTreeMap<String, String> {
    let text = server.get("/v1/agent/metrics?format=prometheus").header("X-Consul-Token", ROOT).status(200).text();
    let counts = text.lines().filter_map(|line| line.strip_prefix("consul_rpc_server_call_count")?.rsplit_once(' '));
    let others = counts.filter(|(labels, _)| !PERIODIC.iter().any(|method| labels.contains(method)));
    others.map(|(labels, count)| (labels.to_owned(), count.to_owned())).collect()
}

#[test]
fn an_idle_agent_sends_only_periodic_calls() {
    with_envoy(|net| {
        let server = Host::start(net.node(1), Home::durable().config(METRICS));
        let client = Host::client(net, 2);
        let get = |path: &str| client.agent.get(path).header("X-Consul-Token", ROOT).status(200);
        server.use_http();
        server.intend("web", "api", "allow");
        let _sidecars = [
            client.service("api", json!({})),
            client.service("web", json!({"Upstreams": [client.upstream("api", 9191)]})),
        ];
        let gateway = json!({"Kind": "mesh-gateway", "Name": "gateway", "Port": 8443});
        put(&client.agent, "/v1/agent/service/register", &gateway);
        let remote = json!({"Name": "remote", "AliasNode": "n1", "AliasService": "consul"});
        put(&client.agent, "/v1/agent/check/register", &remote);
        put(&client.agent, "/v1/kv/key", &json!(1));
        for path in ["/v1/health/service/api?cached", "/v1/catalog/services?cached", "/v1/agent/connect/ca/leaf/db"] {
            get(path);
        }
        let _waiting =
            ["/v1/watch?prefix=", "/v1/kv/key?index=999999", "/v1/health/service/api?index=999999"].map(|path| {
                let mut socket = TcpStream::connect(client.agent.http).unwrap();
                write!(socket, "GET {path} HTTP/1.1\r\nHost: agent\r\nX-Consul-Token: {ROOT}\r\n\r\n").unwrap();
                socket
            });
        // This check sets the pace. Its output differs in each run, which wakes everything that follows local changes.
        let url = format!("http://{}/v1/agent/host", client.agent.http);
        let check = json!({"Name": "pace", "HTTP": url, "Interval": "1s", "Header": {"X-Consul-Token": [ROOT]}});
        put(&client.agent, "/v1/agent/check/register", &check);
        let output = || get("/v1/agent/checks").json()["pace"]["Output"].take();

        assert!(calls(&server.agent).keys().any(|labels| labels.contains("ConfigEntry.ResolveServiceConfig")));
        wait_within(3 * WAIT_TIMEOUT, "twelve runs of a check cause no call", || {
            let before = calls(&server.agent);
            (0..12).all(|_| {
                let last = output();
                wait_until("the check runs", || output() != last);
                let mut new = calls(&server.agent);
                new.retain(|labels, count| before.get(labels) != Some(count));
                new.keys().for_each(|labels| eprintln!("a call while idle: {labels}"));
                new.is_empty()
            })
        });
    });
}
