//! A live migration, without a Consul binary. `consul_versions::migration` runs one against Consul itself.
//!
//! `recording.tar.gz` is from `tests/upgrades/record_bridge.py` with Consul 1.16.3. It ends while Curule leads.

mod exchanges;

use std::fs;
use std::process::Command;

use conformance::{Agent, json};
use replica::consul_log::Comparison;
use replica::migration::read_archive;
use state::consul::Version;

use crate::harness::{Home, Process, unpack, wait_until};

const RECORDING: &str = "consul/migration/recording.tar.gz";
const MANAGEMENT: &str = "11111111-2222-3333-4444-555555555555";

/// Runs `migrate`. Returns whether it succeeded, and its output with single spaces.
pub(crate) fn migrate(agent: &Agent, token: &str, arguments: &str) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_curule"));
    command.arg("migrate").args(arguments.split(' '));
    let output = command.env("CONSUL_HTTP_ADDR", agent.http.to_string()).env("CONSUL_HTTP_TOKEN", token).output();
    let output = output.expect("it runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.success(), text.split_whitespace().collect::<Vec<_>>().join(" "))
}

#[track_caller]
pub(crate) fn check((succeeded, text): (bool, String), should_succeed: bool, part: &str) {
    assert!(succeeded == should_succeed && text.contains(part), "{part:?} is expected, but the command said: {text}");
}

/// The recorded server. Its Consul server is gone.
fn leading() -> Home {
    let tokens = format!(r#"tokens {{ agent = "{MANAGEMENT}" default = "{MANAGEMENT}" }}"#);
    let home = Home::durable().flag("-node=curule").config("migrate_from_consul = true connect { enabled = true }");
    let home = home
        .config(&format!(r#"primary_datacenter = "dc1" acl {{ enabled = true default_policy = "deny" {tokens} }}"#));
    unpack(RECORDING, &home.data_dir());
    home
}

fn start(home: &Home) -> Process {
    let server = home.start_alone();
    wait_until("the server answers itself", || server.get("/v1/kv/moved?consistent").send().code == 200);
    server
}

#[test]
fn the_log_of_a_migration_leads_to_the_state_of_consul() {
    let home = leading();
    let (meta, consuls) =
        read_archive(&fs::read(home.data_dir().join("consul.snap")).unwrap(), state::Level::LATEST).unwrap();
    let state = exchanges::state_of_log(&home.data_dir(), meta.index);
    let comparison = Comparison::of(&state, &consuls.into_unconverted().0, Version::ASSUMED);
    assert_eq!(state.consul_version(), Some(Version::ASSUMED), "the bridge is in the catalog too");
    assert!(comparison.compared > 50 && comparison.differing == 0, "{comparison:?}");
}

#[test]
fn what_consul_lacks_is_refused_until_the_migration_is_finished() {
    let home = leading();
    let server = start(&home);
    let ports = json!([{"Name": "http", "Port": 80, "Default": true}]);
    let newer =
        json!({"Node": "far", "Address": "127.0.0.9", "Service": {"Service": "web", "Ports": ports}}).to_string();
    server.put("/v1/catalog/register", newer.clone()).status(500).contains("until the migration is finished");
    let archive = fs::read(home.data_dir().join("consul.snap")).unwrap();
    server.put("/v1/snapshot", archive).status(500).contains("migration");
    check(migrate(&server, MANAGEMENT, "roll-back"), false, "only 0 of Consul's 1 servers answer");
    server.put("/v1/kv/during", "1").expect(200, "true");
    server.crash();

    let server = start(&home);
    check(migrate(&server, MANAGEMENT, "status"), true, "Phase: leading Consul: 1.16.3");
    for _ in 0..2 {
        assert!(migrate(&server, MANAGEMENT, "finish -end-feed-now").0);
    }
    server.put("/v1/catalog/register", newer).expect(200, "true");
    server.crash();

    let server = start(&home);
    check(migrate(&server, MANAGEMENT, "status -format=json"), true, r#""Phase": "none""#);
    let index = |key| server.get(format!("/v1/kv/{key}")).json()[0]["ModifyIndex"].as_u64().unwrap();
    server.put("/v1/kv/after", "1").expect(200, "true");
    assert!(index("moved") < index("during") && index("during") < index("after"));
}

#[test]
fn the_commands_need_a_management_token() {
    let home = leading();
    let server = start(&home);
    for rules in [r#"operator = "write""#, r#"acl = "write" operator = "read""#] {
        let name = format!("policy-{}", rules.len());
        server.put("/v1/acl/policy", json!({"Name": name, "Rules": rules}).to_string()).status(200);
        let token = server.put("/v1/acl/token", json!({"Policies": [{"Name": name}]}).to_string()).json();
        for command in ["status", "follow", "take-over", "roll-back", "finish"] {
            check(migrate(&server, token["SecretID"].as_str().unwrap(), command), false, "Permission denied");
        }
    }
}

#[test]
fn nothing_begins_without_consul_or_on_a_server_with_data() {
    let home = Home::durable().config("migrate_from_consul = true");
    let server = home.start_alone();
    wait_until("the server waits", || migrate(&server, "", "status").1.contains("Phase: waiting"));
    check(migrate(&server, "", "follow"), false, "no Consul server is known");
    check(migrate(&server, "", "take-over"), false, "Run `migrate follow` first");

    let home = Home::durable();
    home.start().crash();
    let home = home.config("migrate_from_consul = true");
    let server = home.start();
    check(migrate(&server, "", "follow"), false, "empty data directories");
    server.put("/v1/kv/own", "1").expect(200, "true");
}

#[test]
fn a_rehearsal_compares_the_log_with_the_snapshot() {
    let home = Home::bare();
    unpack("consul/takeover/stopped_cluster.tar.gz", home.path());
    let nobody = Agent::at(([127, 0, 0, 1], conformance::free_port()).into(), None);
    let rehearse = |server: &str| migrate(&nobody, "", &format!("rehearse {}", home.path().join(server).display()));
    check(rehearse("s1"), true, "Replayed: 33 entries, up to index 33 Records: 25 compared, 0 differ");
    check(rehearse("s2"), false, "has no snapshot");
}
