//! The audit log.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use conformance::{Missing, skipped};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::fixture::{RECOVERY, client};
use crate::harness::{Home, files_in, wait_until};
use crate::single::commands::run;

const ROOT: &str = "11111111-2222-3333-4444-555555555555";

fn acls() -> String {
    format!(
        r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" agent_recovery = "{RECOVERY}" }} }}"#
    )
}

fn block(path: &Path, more: &str) -> String {
    format!(r#"audit {{ enabled = true sink "a" {{ type = "file" format = "json" path = {path:?} {more} }} }}"#)
}

/// Waits for the end of a request with this endpoint and status.
#[track_caller]
fn ended(path: &Path, endpoint: &str, status: &str) -> Value {
    let mut found = None;
    wait_until(&format!("{endpoint} has ended with {status}"), || {
        let text = std::fs::read_to_string(path).expect("the agent has created it");
        let mut events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        found = events.find(|event| {
            event["payload"]["request"]["endpoint"].as_str().is_some_and(|own| own.ends_with(endpoint))
                && event["payload"]["response"]["status"] == status
        });
        found.is_some()
    });
    found.unwrap_or_default()["payload"].take()
}

#[test]
fn it_has_names_and_results_but_no_secrets() {
    let logs = tempfile::tempdir().unwrap();
    let (at_server, at_client) = (logs.path().join("server.json"), logs.path().join("client.json"));
    let home = Home::durable().config(&acls()).config(&block(&at_server, r#"delivery_guarantee = "enforced""#));
    let server = home.start_alone();
    let servers = [(home, server)];
    let (_home, client) = client("c", &format!("{} {}", acls(), block(&at_client, "")), &servers);
    let read = |path: &str| client.get(path).header("X-Consul-Token", ROOT).send();
    wait_until("ACLs are ready", || read("/v1/acl/token/self").code == 200);
    let accessor = &read("/v1/acl/token/self").json()["AccessorID"];

    client.put(format!("/v1/kv/app/key?token={ROOT}&cas=0&note=private"), "private").expect(200, "true");
    client.put("/v1/kv/app/other", "private").status(403);
    client.get("/v1/kv/app/key").header("X-Consul-Token", "private-unknown").status(403);
    let write = ended(&at_client, "/v1/kv/app/key", "200");
    assert_eq!((&write["auth"]["accessor_id"], &write["request"]["query_params"]), (accessor, &json!({"cas": "0"})));
    assert_eq!(ended(&at_client, "/v1/kv/app/other", "403")["auth"]["accessor_id"], state::acl::ANONYMOUS_ID);
    assert_eq!(ended(&at_client, "/v1/kv/app/key", "403")["auth"]["accessor_id"], "");

    let call = ended(&at_server, "KVS.Apply", "ok");
    assert_eq!((&call["auth"]["accessor_id"], &call["request"]["remote_addr"]), (accessor, &json!("127.0.0.1")));
    assert_eq!(call["request"]["query_params"], json!({"dc": "dc1", "key": "app/key", "op": "cas"}));
    assert_eq!(ended(&at_server, "KVS.Apply", "denied")["request"]["query_params"]["key"], "app/other");
    // These have shorter ways without the log.
    read("/v1/kv/app/key").status(200);
    ended(&at_server, "KVS.Get", "ok");
    servers[0].1.get("/v1/kv/app/key").header("X-Consul-Token", ROOT).status(200);
    ended(&at_server, "/v1/kv/app/key", "200");
    read("/v1/snapshot").status(200);
    ended(&at_server, "Snapshot.Save", "ok");

    let as_root = |call: conformance::Call| call.header("X-Consul-Token", ROOT).status(200);
    let token = as_root(client.put("/v1/acl/token", r#"{"Subject": "somebody else"}"#)).json();
    assert!(token["Subject"].is_null());
    as_root(client.delete(format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap())));
    as_root(client.put("/v1/config", r#"{"Kind": "service-defaults", "Name": "web"}"#));
    as_root(client.put("/v1/txn", json!([{"KV": {"Verb": "delete-tree", "Key": format!("app/{ROOT}")}}]).to_string()));
    as_root(client.put("/v1/agent/service/register", r#"{"Name": "web"}"#));
    for (endpoint, method, action, kind, name) in [
        ("/v1/acl/token", "ACL.TokenSet", "set", "token", &token["AccessorID"]),
        (token["AccessorID"].as_str().unwrap(), "ACL.TokenDelete", "delete", "token", &token["AccessorID"]),
        ("/v1/config", "ConfigEntry.Apply", "set", "config-entry", &json!("service-defaults/web")),
        ("/v1/txn", "Txn.Apply", "delete", "prefix", &json!("app/<hidden>")),
    ] {
        let objects = json!([{"action": action, "kind": kind, "name": name}]);
        assert_eq!(ended(&at_client, endpoint, "200")["objects"], objects);
        assert_eq!(ended(&at_server, method, "ok")["objects"], objects);
    }
    assert_eq!(ended(&at_client, "/v1/agent/service/register", "200")["objects"][0]["name"], "c/web");

    let other = as_root(client.put("/v1/acl/token", "{}")).json()["SecretID"].as_str().unwrap().to_owned();
    client.delete(format!("/v1/acl/token/{other}")).header("X-Consul-Token", ROOT).send();

    let query = json!({"Name": "q", "Service": {"Service": "web"}}).to_string();
    let id = client.post("/v1/query", query).header("X-Consul-Token", ROOT).json()["ID"].as_str().unwrap().to_owned();
    read(&format!("/v1/query/{id}/execute")).status(200);
    assert_eq!(client.end(Signal::SIGINT), 0);
    ended(&at_client, &format!("/v1/query/{}<hidden>/execute", &id[..8]), "200");
    for path in [at_server, at_client] {
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(![ROOT, "private", &id, &other].iter().any(|secret| text.contains(secret)), "{text}");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[test]
fn it_has_the_calls_of_peers() {
    let logs = tempfile::tempdir().unwrap();
    let path = logs.path().join("audit.json");
    let homes = [String::new(), block(&path, "")]
        .map(|config| Home::durable().flag(format!("-grpc-tls-port={}", conformance::free_port())).config(&config));
    let [near, far] = homes.each_ref().map(Home::start);
    crate::faults::peering::connect((&near, "near"), (&far, "far"));
    let call = ended(&path, "PeerStreamService/ExchangeSecret", "Ok");
    assert_eq!((&call["type"], &call["request"]["remote_addr"]), (&json!("GRPCEvent"), &json!("127.0.0.1")));
}

#[test]
fn the_operator_chooses_what_a_full_disk_does() {
    for (guarantee, status) in [("best-effort", 200), ("enforced", 500)] {
        let home = Home::dev().config(&block(Path::new("/dev/full"), &format!("delivery_guarantee = {guarantee:?}")));
        let agent = home.launch();
        wait_until("the agent listens", || std::net::TcpStream::connect(agent.http).is_ok());
        let answer = agent.get("/v1/agent/self").status(status);
        assert_eq!(answer.text().contains("audit log cannot be written"), status == 500);
        wait_until("the cause is logged", || home.log().contains("No space left"));
        agent.get("/v1/agent/metrics").status(200);
        agent.get("/v1/operator/doctor").status(200).contains("the audit log");
    }
}

#[test]
fn old_files_are_removed() {
    let logs = tempfile::tempdir().unwrap();
    let settings = r#"delivery_guarantee = "enforced" rotate_bytes = 1 rotate_max_files = 2"#;
    let home = Home::dev().config(&block(&logs.path().join("audit.json"), settings));
    let agent = home.start();
    (0..5).for_each(|_| drop(agent.get("/v1/status/leader").status(200)));
    agent.end(Signal::SIGINT);
    assert_eq!(files_in(logs.path()).len(), 3);
}

#[test]
fn a_wrong_setting_stops_the_agent() {
    let missing = Path::new("/nowhere/audit.json");
    for (config, cause) in [
        (block(missing, ""), "audit log: open /nowhere/audit.json"),
        (block(missing, r#"delivery_guarantee = "enforce""#), "must be best-effort or enforced"),
        (block(missing, r#"mode = "rw""#), "must be a file mode"),
        ("audit { enabled = true }".to_owned(), "exactly one sink"),
    ] {
        let error = Home::dev().config(&config).refused();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn the_command_lists_the_newest_requests() {
    let logs = tempfile::tempdir().unwrap();
    let path = logs.path().join("audit.json");
    let home = Home::dev().config(&acls()).config(&block(&path, ""));
    let agent = home.start_alone();
    wait_until("the token works", || run(&agent, ROOT, &["kv", "put", "a", "1"]).0 == 0);
    agent.delete("/v1/kv/refused").status(403);
    ended(&path, "/v1/kv/refused", "403");
    let (code, said) = run(&agent, ROOT, &["operator", "audit", "-search=refused"]);
    assert!(code == 0 && said.lines().count() == 3 && said.contains("403"), "{said}");
    assert!(said.contains("Searched the whole log. It begins at 2"), "{said}");
    let (code, said) = run(&agent, RECOVERY, &["operator", "audit"]);
    assert!(code == 1 && said.contains("acl:read"), "{said}");
}

#[test]
fn without_acls_a_token_hides_no_path() {
    let logs = tempfile::tempdir().unwrap();
    let path = logs.path().join("audit.json");
    let home = Home::dev().config(&block(&path, ""));
    let agent = home.start();
    agent.delete("/v1/kv/app/?datacenter=dc1").header("X-Consul-Token", "/v1/kv/app/").status(200);
    assert_eq!(ended(&path, "/v1/kv/app/", "200")["request"]["query_params"], json!({"datacenter": "dc1"}));
}

#[test]
fn housekeeping_fails_no_request_and_loses_no_event() {
    let logs = tempfile::tempdir().unwrap();
    let path = logs.path().join("audit.json");
    // It has the name of a rotated file, but cannot be removed like one.
    std::fs::create_dir(logs.path().join("audit-1000000000000000000.json")).unwrap();
    let settings = r#"delivery_guarantee = "enforced" rotate_bytes = 20000 rotate_max_files = 1"#;
    let home = Home::dev().config(&block(&path, settings));
    let agent = home.start();
    wait_until("the failure is logged", || {
        agent.get("/v1/status/leader").status(200);
        home.log().contains("failed to rotate the audit log")
    });
    agent.get("/v1/agent/metrics").status(200);
    std::fs::remove_file(&path).unwrap();
    agent.put("/v1/kv/after", "").status(200);
    ended(&path, "/v1/kv/after", "200");
}

#[test]
fn it_works_with_logrotate() {
    let Some(program) = ["logrotate", "/usr/sbin/logrotate"].into_iter().find(|it| Command::new(it).output().is_ok())
    else {
        return skipped(Missing::Package("logrotate"));
    };
    for directive in ["create", "nocreate", "copytruncate"] {
        let logs = Home::bare();
        let path = logs.path().join("audit.json");
        let rules = logs.write("rules", &format!("{} {{\nrotate 5\n{directive}\n}}\n", path.display()));
        std::fs::set_permissions(logs.path(), std::fs::Permissions::from_mode(0o700)).unwrap();
        std::fs::set_permissions(&rules, std::fs::Permissions::from_mode(0o600)).unwrap();
        let home = Home::dev().config(&block(&path, r#"delivery_guarantee = "enforced""#));
        let agent = home.start();
        for round in 0..3 {
            let endpoint = format!("/v1/kv/round-{round}");
            agent.put(&endpoint, "").status(200);
            ended(&path, &endpoint, "200");
            let done =
                Command::new(program).args(["--force", "--state"]).arg(logs.path().join("state")).arg(&rules).output();
            assert!(done.as_ref().unwrap().status.success(), "{done:?}");
            let rotated = std::fs::read_to_string(logs.path().join("audit.json.1")).unwrap();
            assert!(rotated.starts_with('{') && rotated.contains(&endpoint), "{directive}: {rotated}");
        }
    }
}
