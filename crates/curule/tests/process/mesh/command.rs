//! `connect envoy` without a real Envoy: its output and its errors.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use conformance::{Agent, free_port};
use serde_json::{Value, json};

use super::{connect_envoy, put};
use crate::harness::{Home, Process};

fn start() -> (Process, Home, u16) {
    let port = free_port();
    let home = Home::dev().flag(format!("-grpc-port={port}"));
    let agent = home.start();
    put(
        &agent,
        "/v1/agent/service/register",
        &json!({"ID": "w1", "Name": "web", "Port": 80, "Connect": {"SidecarService": {}}}),
    );
    (agent, home, port)
}

fn run(agent: &Agent, flags: &str) -> Result<Value, String> {
    let [program, arguments @ ..] = connect_envoy(agent);
    let output = Command::new(program).args(arguments).args(flags.split(' ')).output().expect("the command is built");
    let printed = serde_json::from_slice(&output.stdout).ok().filter(|_| output.status.success());
    printed.ok_or_else(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn the_bootstrap_file_names_the_proxy_and_its_agent() {
    const ADDRESS: &str = "/static_resources/clusters/0/load_assignment/endpoints/0/lb_endpoints/0/endpoint/address";
    let (agent, _home, port) = start();
    let file = run(&agent, "-sidecar-for w1 -bootstrap").unwrap();
    assert_eq!(file.pointer(ADDRESS).unwrap()["socket_address"], json!({"address": "127.0.0.1", "port_value": port}));
    assert_eq!([&file["node"]["id"], &file["node"]["cluster"]], ["w1-sidecar-proxy", "web"]);
    // As Nomad calls it.
    let flags = "-grpc-addr unix://alloc/tmp/consul_grpc.sock -admin-bind 127.0.0.2:19001 -address 127.0.0.1:19101 \
                 -proxy-id w1-sidecar-proxy -bootstrap -ignore-envoy-compatibility -token a\"b";
    let file = run(&agent, flags).unwrap();
    assert_eq!(file.pointer(ADDRESS).unwrap()["pipe"]["path"], "alloc/tmp/consul_grpc.sock");
    assert_eq!(file["admin"]["address"]["socket_address"], json!({"address": "127.0.0.2", "port_value": 19001}));
    assert_eq!(file["dynamic_resources"]["ads_config"]["grpc_services"]["initial_metadata"][0]["value"], "a\"b");
    assert!(agent.get("/v1/agent/self").json()["xDS"]["SupportedProxies"]["envoy"][0].is_string());
}

#[test]
fn errors_name_their_cause_and_register_nothing() {
    let (agent, home, _) = start();
    let old = home.write("envoy", "#!/bin/sh\necho 'envoy  version: 4aaf9593/1.20.1/Clean/RELEASE/BoringSSL'\n");
    std::fs::set_permissions(&old, std::fs::Permissions::from_mode(0o755)).unwrap();
    for (flags, cause) in [
        ("-bootstrap", "No proxy ID specified"),
        ("-bootstrap -sidecar-for db", "No sidecar proxy registered for db"),
        ("-bootstrap -proxy-id w1", "not a Connect proxy"),
        ("-bootstrap -sidecar-for w1 -grpc-addr https://127.0.0.1:1", "no CA is given"),
        ("-bootstrap -gateway mesh -expose-servers", "requires '-register'"),
        ("-bootstrap -gateway mesh -register -admin-bind 19000", "-admin-bind"),
        ("-sidecar-for w1 -envoy-binary /nowhere", "Couldn't find envoy binary"),
        (&format!("-gateway mesh -register -envoy-binary {}", old.display()), "Envoy version 1.20.x is not supported"),
    ] {
        let error = run(&agent, flags).unwrap_err();
        assert!(error.contains(cause), "{flags}: {error}");
    }
    assert_eq!(agent.get("/v1/agent/services").json().as_object().unwrap().len(), 2);
}
