//! Metrics have Consul's names and labels, and the shipped dashboard and alerts work with a real Prometheus.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use conformance::{Agent, Missing, Value, free_port, json, skipped};

use crate::clusters::cluster_acl::{ACL, ROOT};
use crate::clusters::datacenters::server;
use crate::fixture::{Fixture, client, leading};
use crate::harness::{Home, Process, wait_until};

const TELEMETRY: &str = r#"telemetry { prometheus_retention_time = "5m" disable_hostname = true }"#;
const DAY: f64 = 86_400.0;

/// The value of the first series whose line starts with this.
fn value(agent: &Agent, series: &str) -> Option<f64> {
    let text = agent.get("/v1/agent/metrics?format=prometheus").status(200).text();
    text.lines().find(|line| line.starts_with(series))?.rsplit(' ').next()?.parse().ok()
}

#[track_caller]
fn becomes_positive(agent: &Agent, series: &[&str]) {
    for series in series {
        wait_until(series, || value(agent, series).is_some_and(|value| value > 0.0));
    }
}

/// Writes a certificate that expires at the start of this year, and returns the configuration that uses it.
fn certificate(home: &Home, year: i32) -> String {
    let key = rcgen::KeyPair::generate().expect("a key can be generated");
    let mut params = rcgen::CertificateParams::default();
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    let cert = home.write("agent.pem", &params.self_signed(&key).expect("the parameters are valid").pem());
    let key = home.write("agent.key", &key.serialize_pem());
    format!("tls {{ internal_rpc {{ cert_file = {cert:?} key_file = {key:?} }} }}")
}

#[test]
fn requests_are_counted_exactly() {
    let home = Home::durable()
        .config(TELEMETRY)
        .config(r#"telemetry { enable_host_metrics = true prefix_filter = ["+consul.rpc.server.call"] }"#)
        .config(r#"acl { enabled = true } config_entries { bootstrap = [{ kind = "mesh" }] }"#);
    let agent = home.start();
    assert_eq!(value(&agent, "consul_kvs_apply_count"), Some(0.0));
    for _ in 0..3 {
        agent.put("/v1/kv/a", "1").status(200);
        agent.get("/v1/catalog/service/web?tag=blue").status(200);
        agent.get("/v1/health/service/consul?consistent").status(200);
    }
    agent.delete("/v1/kv/a").status(200);
    agent.put_json("/v1/catalog/register", &json!({"Node": "no-address"})).send();
    for (series, expected) in [
        ("consul_kvs_apply_count", 4.0),
        (r#"consul_fsm_kvs_count{op="set"}"#, 3.0),
        (r#"consul_fsm_kvs_count{op="delete"}"#, 1.0),
        (r#"consul_catalog_service_query{service="web"}"#, 3.0),
        (r#"consul_catalog_service_query_tags{service="web",tag="blue"}"#, 3.0),
        (r#"consul_catalog_service_not_found{service="web"}"#, 3.0),
        (r#"consul_health_service_query{service="consul"}"#, 3.0),
        (r#"consul_client_api_success_catalog_service_nodes{node="n1"}"#, 3.0),
        (r#"consul_client_rpc_error_catalog_register{node="n1"}"#, 1.0),
        (r#"consul_rpc_server_call_count{errored="false",leader="true",locality="local",method="KVS.Apply""#, 4.0),
        ("consul_raft_state_leader", 1.0),
    ] {
        assert_eq!(value(&agent, series), Some(expected), "{series}");
    }
    assert_eq!(value(&agent, "consul_health_service_not_found"), None);
    assert_eq!(value(&agent, "consul_agent_tls_cert_expiry"), None, "zero would be a false alarm");
    becomes_positive(
        &agent,
        &[
            "consul_acl_ResolveToken_count",
            "consul_acl_token_cache_hit",
            "consul_rpc_consistentRead_count",
            "consul_leader_barrier_count",
            "consul_leader_reconcile_count",
            "consul_leader_reconcileMember_count",
            "consul_host_memory_total",
            "consul_host_disk_size{path=",
            "consul_version{",
            "go_goroutines",
            r#"consul_state_config_entries{datacenter="dc1",kind="mesh"}"#,
        ],
    );
}

#[test]
fn each_part_that_grows_reports_its_size() {
    let config = format!("{TELEMETRY}\n{ACL}");
    let server = server("dc1", "s1", &config, None);
    let (_home, client) = client("c1", &config, std::slice::from_ref(&server));

    for id in 0..80 {
        let service = json!({"ID": format!("web-{id}"), "Service": "web"});
        let body = json!({"Node": "n", "Address": "127.0.0.9", "Service": service});
        let register = || client.put_json("/v1/catalog/register", &body).header("X-Consul-Token", ROOT).send();
        wait_until("the instance is registered", || register().code == 200);
    }
    for path in ["health/service/web", "catalog/service/web", "catalog/service/web", "agent/self"] {
        client.get(format!("/v1/{path}")).header("X-Consul-Token", ROOT).status(200);
    }

    let on_server = ["responses", "large_responses", "tokens", "changes", "timelines", "receipts"];
    for (agent, parts) in [(&server.1, &on_server[..]), (&client, &["responses", "tokens"])] {
        for part in parts {
            let series = format!(r#"consul_curule_memory_bytes{{part="{part}"}} "#);
            wait_until(&series, || {
                let text =
                    agent.get("/v1/agent/metrics?format=prometheus").header("X-Consul-Token", ROOT).send().text();
                text.lines().any(|line| line.strip_prefix(&series).is_some_and(|bytes| bytes != "0"))
            });
        }
    }
}

#[test]
fn an_expired_certificate_is_reported_until_it_is_replaced() {
    let files = Home::bare();
    let home = Home::dev().config(TELEMETRY).config(&certificate(&files, 2020));
    let agent = home.start();
    let left = || value(&agent, r#"consul_agent_tls_cert_expiry{datacenter="dc1",node="n1",partition="default"}"#);
    wait_until("the gauge is negative", || left().is_some_and(|left| left < -365.0 * DAY));
    wait_until("the log has the error", || home.log().contains("certificate has expired"));
    certificate(&files, 2200);
    agent.put("/v1/agent/reload", "").status(200);
    wait_until("the gauge shows the new certificate", || left().is_some_and(|left| left > 365.0 * DAY));
}

fn example(name: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/monitoring").join(name))
        .expect("the example exists")
}

/// A Prometheus with the shipped configuration. It ends when this is dropped.
struct Prometheus {
    api: Process,
}

impl Prometheus {
    fn start(program: &Path, home: &Home, targets: &[String]) -> Self {
        let config = example("prometheus.yml").replace(r#"["127.0.0.1:8500"]"#, &format!("{targets:?}"));
        let config = config.replace("10s", "1s") + "global: { evaluation_interval: 1s }\n";
        let file = home.write("prometheus.yml", &config);
        home.write("alerts.yml", &example("alerts.yml"));
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));

        let mut command = Command::new(program);
        command.arg("--config.file").arg(file).arg("--storage.tsdb.path").arg(home.data_dir());
        command.arg(format!("--web.listen-address={address}"));

        let prometheus = Prometheus { api: home.spawn(Agent::at(address, None), &command) };
        wait_until("Prometheus is ready", || {
            TcpStream::connect(address).is_ok() && prometheus.api.get("/-/ready").send().code == 200
        });
        prometheus
    }

    /// Whether the expression yields a number.
    fn has_data(&self, expression: &str) -> bool {
        let query: String = expression.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let answer = self.api.get(format!("/api/v1/query?query={query}")).json();
        answer["data"]["result"]
            .as_array()
            .expect("the result is a list")
            .iter()
            .any(|series| series["value"][1] != "NaN")
    }
}

#[test]
fn every_panel_has_data_and_failures_raise_alerts() {
    // `cargo xtask test` unpacks it here if it is not installed.
    let unpacked = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/prometheus/usr/bin/prometheus");
    let runs = |program: &&Path| Command::new(program).arg("--version").output().is_ok();
    let Some(program) = [&unpacked, Path::new("prometheus")].into_iter().find(runs) else {
        return skipped(Missing::Tool("Prometheus"));
    };
    let home = Home::bare();
    let store = home.path().join("backups");
    let backups = format!(r#"backups {{ snapshot {{ interval = "5s" }} local_storage {{ path = {store:?} }} }}"#);
    let mut servers =
        Fixture::servers(3).config(&format!("{TELEMETRY}\n{backups}\n{}", certificate(&home, 2200))).start_for_faults();
    let targets: Vec<String> = servers.iter().map(|(_, server)| server.http.to_string()).collect();
    let prometheus = Prometheus::start(program, &home, &targets);
    let dashboard: Value = serde_json::from_str(&example("dashboard.json")).unwrap();
    for target in dashboard["panels"].as_array().unwrap().iter().flat_map(|panel| panel["targets"].as_array().unwrap())
    {
        let expression = target["expr"].as_str().unwrap().replace("$__rate_interval", "1m");
        let expression = expression.replace("$job", "dc1").replace("$instance", ".*");
        wait_until(&expression, || {
            let server = &servers[0].1;
            server.put("/v1/kv/a", "1").send();
            server.get("/v1/health/service/consul").send();
            server.dig("consul.service.consul", "A").ask();
            prometheus.has_data(&expression)
        });
    }
    wait_until("all servers report a healthy cluster", || {
        prometheus.has_data("sum(consul_autopilot_healthy) == 3 and sum(consul_autopilot_failure_tolerance) == 3")
            && !prometheus.has_data("ALERTS")
    });

    let check = json!({"CheckID": "up", "ServiceID": "web", "Status": "critical"});
    let body = json!({"Node": "far", "Address": "192.0.2.1", "Service": {"Service": "web"}, "Check": check});
    servers[0].1.put_json("/v1/catalog/register", &body).status(200);
    let no_instance = r#"ALERTS{alertname="NoHealthyInstance",service="web"}"#;
    wait_until("a service is down", || prometheus.has_data(no_instance));
    assert!(
        prometheus.has_data(r#"count(consul_curule_catalog_instances{service="web"}) == 3"#),
        "only the leader has it"
    );

    servers[0].1.put_json("/v1/catalog/deregister", &json!({"Node": "far"})).status(200);
    wait_until("the alert ends with the service", || !prometheus.has_data(no_instance));

    // A file in place of the directory makes the backups fail.
    wait_until("backups are overdue", || {
        let _ = fs::remove_dir_all(&store);
        let _ = fs::write(&store, "");
        prometheus.has_data(r#"ALERTS{alertname="BackupOverdue"}"#)
    });

    servers[0].1.put_json("/v1/catalog/register", &body).status(200);
    wait_until("the service is down again", || prometheus.has_data(no_instance));

    // Only a follower is left, and it must raise the alarm.
    servers.remove(leading(&servers));
    servers.pop();
    for alert in ["AgentDown", "ClusterUnhealthy", "NoLeader"] {
        wait_until(alert, || prometheus.has_data(&format!("ALERTS{{alertname={alert:?}}}")));
    }
    assert!(prometheus.has_data(no_instance), "the alert has ended with the leader");
    becomes_positive(
        &servers[0].1,
        &["consul_raft_transition_heartbeat_timeout", "consul_raft_rpc_appendEntries_count"],
    );
}
