//! Clusters of Curule and older versions of Consul, with ACLs, TLS and a gossip key.
//!
//! `CONSUL_1_7` names the program of Consul 1.7.3, and `CONSUL_ORACLE` that of 1.16.3. Each scenario also runs with
//! Curule on both sides.

mod clients;
mod datacenters;
mod v1_16;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use conformance::{Agent, Answer, Missing, Value, free_port, json, skipped};

use crate::clusters::tls::Authority;
use crate::harness::{Home, Process, wait_until, wait_within};

const ROOT: &str = "5f4c1c1e-0000-4000-8000-000000000001";
/// Consul doubles its pauses while it waits for other agents.
const PATIENCE: Duration = Duration::from_secs(90);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Program {
    Consul1_7,
    Consul1_16,
    Curule,
}

impl Program {
    fn path(self) -> Option<OsString> {
        let variable = match self {
            Program::Consul1_7 => "CONSUL_1_7",
            Program::Consul1_16 => "CONSUL_ORACLE",
            Program::Curule => return Some(env!("CARGO_BIN_EXE_curule").into()),
        };
        let path = std::env::var_os(variable);
        if path.is_none() {
            skipped(Missing::Other(match self {
                Program::Consul1_7 => {
                    "no Consul 1.7.3; run `cargo xtask tools; export CONSUL_1_7=$PWD/target/consul-1.7/bin/consul`"
                }
                _ => "no Consul 1.16.3; if you have one, run `export CONSUL_ORACLE=/path/to/consul`",
            }));
        }
        path
    }
}

struct Node {
    program: Program,
    agent: Process,
    lan: String,
    wan: String,
    home: Home,
}

impl Node {
    /// `name` is that of a certificate, such as `dc1-server`. `None` if the program is not installed.
    fn start(program: Program, authority: &Authority, name: &str, more: &Value) -> Option<Node> {
        let (path, home) = (program.path()?, Home::bare());
        let (datacenter, role) = name.split_once('-').expect("a name like dc1-server");
        let [http, dns, rpc, lan, wan] = std::array::from_fn(|_| free_port());
        let file = |suffix| authority.authority().with_file_name(format!("{datacenter}-server-consul-0{suffix}.pem"));
        let config = json!({
            "node_name": name, "datacenter": datacenter, "primary_datacenter": "dc1", "data_dir": home.data_dir(),
            "server": role == "server", "bootstrap": role == "server", "bind_addr": "127.0.0.1",
            "ports": {"http": http, "dns": dns, "server": rpc, "serf_lan": lan, "serf_wan": wan},
            "disable_update_check": true, "performance": {"raft_multiplier": 1},
            "connect": {"enabled": true}, "enable_central_service_config": true,
            "encrypt": "cg8StVXbQJ0gPvMd9o7yrg==", "ca_file": authority.authority(),
            "cert_file": file(""), "key_file": file("-key"),
            "verify_incoming_rpc": true, "verify_outgoing": true, "verify_server_hostname": true,
            "acl": {"enabled": true, "default_policy": "deny", "token_ttl": "1s", "policy_ttl": "1s",
                "tokens": {"master": ROOT, "agent": ROOT, "default": ROOT, "replication": ROOT}},
        });
        let mut command = Command::new(path);
        command.arg("agent").args((program != Program::Consul1_7).then_some("-grpc-tls-port=-1"));
        for (name, config) in [("a.json", &config), ("b.json", more)] {
            command.arg("-config-file").arg(home.write(name, &config.to_string()));
        }
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let agent = home.start_command(|| Agent::at(at(http), Some(at(dns))), &command);
        let node = Node { program, agent, lan: at(lan).to_string(), wan: at(wan).to_string(), home };
        node.wait_for("/v1/acl/policies", |policies| policies[0].is_object());
        node.wait_for("/v1/agent/self", Value::is_object);
        node.wait_for("/v1/connect/ca/roots", |roots| roots["Roots"][0].is_object());
        if program == Program::Consul1_16 && name == "dc1-server" {
            let request = "DELETE /v1/connect/intentions/exact?source=a&destination=b";
            wait_within(PATIENCE, "intentions can be written", || node.send(ROOT, request, &json!({})).code == 200);
        }
        Some(node)
    }

    /// Sends a request such as `PUT /v1/config`.
    fn send(&self, token: &str, request: &str, body: &Value) -> Answer {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        self.agent.call(method, path).header("X-Consul-Token", token).body(body.to_string()).send()
    }

    #[track_caller]
    fn write(&self, request: &str, body: Value) -> Answer {
        self.send(ROOT, request, &body).status(200)
    }

    #[track_caller]
    fn wait_for(&self, path: &str, is_right: impl Fn(&Value) -> bool) {
        wait_within(PATIENCE, path, || {
            let answer = self.agent.get(path).send();
            answer.code == 200 && is_right(&answer.json())
        });
    }

    fn token(&self, token: Value) -> String {
        self.write("PUT /v1/acl/token", token).json()["SecretID"].as_str().expect("a secret").to_owned()
    }

    /// A token whose role may write the service `in-dc1` in dc1, `in-dc2` in dc2, and `identity` everywhere.
    fn token_with_role(&self) -> String {
        for datacenter in ["dc1", "dc2"] {
            let rules = may_write(&format!("in-{datacenter}"));
            self.write("PUT /v1/acl/policy", json!({"Name": datacenter, "Rules": rules, "Datacenters": [datacenter]}));
        }
        let role = json!({"Name": "role", "Policies": [{"Name": "dc1"}, {"Name": "dc2"}],
            "ServiceIdentities": [{"ServiceName": "identity"}]});
        self.write("PUT /v1/acl/role", role);
        self.token(json!({"Roles": [{"Name": "role"}]}))
    }

    /// The agent checks this permission itself.
    fn may_register(&self, token: &str, service: &str) -> bool {
        let answer = self.send(token, "PUT /v1/agent/service/register", &json!({"Name": service}));
        assert!(matches!(answer.code, 200 | 403), "{}", answer.text());
        answer.code == 200
    }

    #[track_caller]
    fn wait_for_decision(&self, source: &str, is_allowed: bool) {
        let path = format!("/v1/connect/intentions/check?source={source}&destination=db");
        self.wait_for(&path, |decision| decision["Allowed"] == is_allowed);
        let uri = format!("spiffe://{ROOT}.consul/ns/default/dc/dc1/svc/{source}");
        wait_until("the agent decides the same", || {
            let decision =
                self.write("POST /v1/agent/connect/authorize", json!({"Target": "db", "ClientCertURI": uri}));
            decision.json()["Authorized"] == is_allowed
        });
    }
}

fn may_write(service: &str) -> String {
    format!(r#"service "{service}" {{ policy = "write" }}"#)
}

fn only_healthy_instances_are_found(server: &Node, datacenter: &str, asking: &Node) {
    for (address, status) in [("127.0.12.1", "passing"), ("127.0.12.2", "critical")] {
        let instance = json!({"Node": status, "Address": address, "Service": {"Service": "web"},
            "Check": {"Name": "alive", "ServiceID": "web", "Status": status}});
        server.write("PUT /v1/catalog/register", instance);
    }
    for mode in ["", "&stale", "&cached", "&index=1"] {
        let found = asking.agent.get(format!("/v1/health/service/web?passing&dc={datacenter}{mode}")).json();
        assert_eq!(found.as_array().expect("a list of instances").len(), 1, "{mode}");
    }
    assert_eq!(asking.agent.dig(format!("web.service.{datacenter}.consul"), "A").ask().answer.len(), 1);
}

/// `asking` is Curule, and the servers of dc1 run `servers`.
fn requests_that_would_change_their_meaning_are_refused(asking: &Node, servers: Program) {
    let ports = json!({"Service": "a", "Ports": [{"Name": "a", "Port": 80, "Default": true}]});
    let mut refused = Vec::new();
    if servers != Program::Curule {
        refused.extend([
            (
                "PUT /v1/catalog/register",
                json!({"Datacenter": "dc1", "Node": "a", "Address": "127.0.12.3", "Service": ports}),
            ),
            ("PUT /v1/acl/token", json!({"TemplatedPolicies": [{"TemplateName": "builtin/dns"}]})),
        ]);
    }
    if servers == Program::Consul1_7 {
        refused.extend([
            ("DELETE /v1/config/service-defaults/db?cas=1", json!({})),
            ("PUT /v1/config", json!({"Kind": "proxy-defaults", "Name": "global", "Mode": "transparent"})),
            ("GET /v1/catalog/services?dc=dc1&filter=Node==passing", json!({})),
            ("GET /v1/health/ingress/web?dc=dc1", json!({})),
            ("GET /v1/health/service/web?dc=dc1&peer=other", json!({})),
            ("GET /v1/acl/tokens?dc=dc1&servicename=web", json!({})),
        ]);
    }
    for (request, body) in refused {
        asking.send(ROOT, request, &body).status(500).contains("needs servers of Consul");
    }
}
