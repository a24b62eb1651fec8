//! The services and checks of a client agent stay exact when requests overlap, the disk is in trouble, or a token sees
//! too little.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use conformance::{Agent, Missing, Value, free_port, json, skipped};
use nix::sys::signal::Signal;

use crate::faults::full_disk::{SMALL_DISK, can_mount, fill, inside};
use crate::fixture::{RECOVERY, client, client_home};
use crate::harness::{Home, Process, files_in, wait_until};

const ROOT: &str = "11111111-2222-3333-4444-555555555555";
const REGISTER: &str = "/v1/agent/service/register";

/// A server that has the same ports after each start.
fn server(config: &str) -> [(Home, Process); 1] {
    let port = |flag: &str| format!("-{flag}={}", free_port());
    let home = Home::durable().config("performance { raft_multiplier = 1 }").config(config);
    let home = home.flag(port("server-port")).flag(port("serf-lan-port"));
    let process = home.start();
    [(home, process)]
}

fn acl(tokens: &str) -> String {
    format!(r#"acl {{ enabled = true default_policy = "deny" tokens {{ {tokens} agent_recovery = "{RECOVERY}" }} }}"#)
}

fn server_with_acls() -> [(Home, Process); 1] {
    server(&acl(&format!(r#"initial_management = "{ROOT}" default = "{ROOT}""#)))
}

fn token(server: &Agent, name: &str, rules: &str) -> String {
    server.put_json("/v1/acl/policy", &json!({"Name": name, "Rules": rules})).status(200);
    let token = server.put_json("/v1/acl/token", &json!({"Policies": [{"Name": name}]})).json();
    token["SecretID"].as_str().expect("a token has a secret").to_owned()
}

fn with_ttl(name: &str) -> Value {
    json!({"Name": name, "Check": {"CheckID": name, "TTL": "1h"}})
}

/// For each instance in the catalog, the statuses of its own checks.
fn statuses(agent: &Agent, service: &str) -> Vec<String> {
    let rows = agent.get(format!("/v1/health/service/{service}")).json();
    let of_instance = |row: &Value| {
        let own = row["Checks"].as_array().into_iter().flatten().filter(|check| check["ServiceID"] != "");
        own.filter_map(|check| check["Status"].as_str()).collect::<Vec<_>>().join(" ")
    };
    rows.as_array().into_iter().flatten().map(of_instance).collect()
}

/// Registers a service at an agent that may have only just found its server.
fn register_first(server: &Agent, agent: &Agent, name: &str) {
    agent.put_json(REGISTER, &with_ttl(name)).header("X-Consul-Token", ROOT).status(200);
    wait_until("the agent writes to the catalog", || statuses(server, name) == ["critical"]);
}

#[test]
fn overlapping_requests_leave_a_service_with_its_check_or_nothing() {
    let servers = server("");
    let (server, (_home, agent)) = (&servers[0].1, client("c1", "", &servers));
    register_first(server, &agent, "web");
    for _ in 0..50 {
        agent.put_json(REGISTER, &with_ttl("web")).status(200);
        std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| agent.put_json(REGISTER, &with_ttl("web")).status(200));
            }
            scope.spawn(|| agent.put("/v1/agent/service/deregister/web", "").status(200));
        });
        let has = |page: &str| agent.get(format!("/v1/agent/{page}")).json().get("web").is_some();
        assert_eq!(has("services"), has("checks"));
        assert_eq!(statuses(server, "web"), if has("services") { &["critical"][..] } else { &[] });
    }
}

#[test]
fn the_request_after_an_answer_sees_the_change() {
    let servers = server("");
    let (server, (_home, agent)) = (&servers[0].1, client("c1", "", &servers));
    register_first(server, &agent, "first");
    let elect = |name: &str| {
        agent.put_json(REGISTER, &with_ttl(name)).status(200);
        for _ in 0..5 {
            agent.put(format!("/v1/agent/check/pass/{name}"), "").status(200);
            agent.put_json("/v1/session/create", &json!({"Checks": [name]})).status(200);
            agent.put(format!("/v1/agent/check/fail/{name}"), "").status(200);
            assert_eq!(statuses(&agent, name), ["critical"]);
        }
    };
    std::thread::scope(|scope| (0..8).for_each(|number| drop(scope.spawn(move || elect(&format!("web{number}"))))));
    server.put_json("/v1/catalog/deregister", &json!({"Node": "c1", "ServiceID": "first"})).status(200);
    agent.put("/v1/agent/check/pass/first", "").status(200);
    assert_eq!(statuses(server, "first"), ["passing"], "the service that the catalog has lost is back");
}

#[test]
fn a_full_disk_hides_no_failure() {
    if !can_mount() {
        return skipped(Missing::Namespaces);
    }
    let servers = server("");
    let (server, home) = (&servers[0].1, client_home("c1", "", &servers));
    fs::create_dir_all(home.data_dir()).expect("the home can be written");
    let data = home.data_dir().display().to_string();
    let home = home.under(&["unshare", "-rm", "sh", "-c", SMALL_DISK, "small-disk", &data, "size=1m"]);
    let agent = home.start_alone();
    ["db", "web", "old"].into_iter().for_each(|name| register_first(server, &agent, name));
    agent.put("/v1/agent/check/pass/db", "").status(200);
    let journal = inside(&agent, &home, "registrations.journal");
    wait_until("the journal holds no space", || fs::metadata(&journal).is_ok_and(|file| file.len() == 0));
    fill(inside(&agent, &home, "ballast"));

    agent.put("/v1/agent/check/fail/db", "").status(200);
    agent.put("/v1/agent/check/pass/web", "").status(200);
    assert_eq!([statuses(server, "db"), statuses(server, "web")], [["critical"], ["passing"]]);
    assert!(agent.dig("db.service.consul", "A").ask().answer.is_empty());
    let refusal = agent.put_json(REGISTER, &with_ttl("new")).status(500).text();
    assert!(refusal.contains("No space left on device"), "{refusal}");
    agent.get("/v1/agent/service/new").status(404);
    agent.put_json(REGISTER, &with_ttl("web")).header("X-Consul-Token", ROOT).status(200);
    agent.put("/v1/agent/service/deregister/old", "").status(200);
    assert_eq!((statuses(server, "old").len(), files_in(&inside(&agent, &home, "services")).len()), (0, 2));
    fs::remove_file(inside(&agent, &home, "ballast")).expect("the ballast is there");
    agent.put_json(REGISTER, &with_ttl("new")).status(200);
}

/// The journal is a named pipe that nothing reads, so a commit never ends.
#[test]
fn a_hung_disk_holds_up_no_heartbeat_and_no_lookup() {
    let servers = server("");
    let (server, (home, agent)) = (&servers[0].1, client("c1", "", &servers));
    register_first(server, &agent, "web");
    let journal = home.data_dir().join("registrations.journal");
    wait_until("the journal is empty", || fs::metadata(&journal).is_ok_and(|file| file.len() == 0));
    fs::remove_file(&journal).expect("the journal is there");
    assert!(Command::new("mkfifo").arg(&journal).status().is_ok_and(|status| status.success()));
    std::thread::scope(|scope| {
        let agent = &agent;
        let waiting: Vec<_> = (0..8)
            .map(|number| scope.spawn(move || agent.put_json(REGISTER, &with_ttl(&format!("db{number}"))).send()))
            .collect();
        let is_temporary = |file: &PathBuf| file.extension().is_some();
        wait_until("a commit has begun", || files_in(&home.data_dir().join("services")).iter().any(is_temporary));
        for (verb, records) in [("pass", 1), ("fail", 0), ("pass", 1)] {
            agent.put(format!("/v1/agent/check/{verb}/web"), "").status(200);
            assert_eq!(agent.dig("web.service.consul", "A").ask().answer.len(), records);
        }
        assert!(waiting.iter().all(|request| !request.is_finished()), "a registration is answered before it is stored");
        // A pipe cannot be synced, so the commits fail from now on.
        let _reader = fs::OpenOptions::new().read(true).write(true).open(&journal).expect("the pipe is there");
        waiting.into_iter().for_each(|request| drop(request.join().expect("it was answered")));
    });
}

#[test]
fn the_journal_has_the_files_that_a_loss_of_power_takes() {
    let home = Home::durable().config("performance { raft_multiplier = 1 }");
    let agent = home.start();
    let journal = home.data_dir().join("registrations.journal");
    let (mut port, mut commits) = (0, Vec::new());
    // The agent empties the journal soon after a commit.
    wait_until("the journal has the registration", || {
        port += 1;
        agent
            .put_json(
                REGISTER,
                &json!({"Name": "web", "Port": port, "Check": {"TTL": "1h", "Notes": port.to_string()}}),
            )
            .status(200);
        commits = fs::read(&journal).unwrap_or_default();
        !commits.is_empty()
    });
    agent.crash();
    fs::write(&journal, [&commits[..], b"torn"].concat()).expect("the journal can be written");
    fs::remove_dir_all(home.data_dir().join("checks")).expect("the check has a file");
    files_in(&home.data_dir().join("services")).iter().for_each(|file| fs::write(file, "").expect("it can be written"));
    let agent = home.start();
    assert_eq!(agent.get("/v1/agent/checks").json()["service:web"]["Notes"], port.to_string());
    agent.end(Signal::SIGTERM);
    assert_eq!(fs::read(&journal).expect("the journal stays"), b"", "a stopped agent leaves only Consul's files");
    assert_eq!(home.start().get("/v1/agent/service/web").json()["Port"], port);
}

#[test]
fn a_removal_reaches_the_catalog_though_the_agent_cannot_see_it() {
    let servers = server_with_acls();
    let narrow = token(&servers[0].1, "c1", r#"node "c1" { policy = "write" }"#);
    let home = client_home("c1", &acl(&format!(r#"agent = "{narrow}""#)), &servers)
        .flag(format!("-serf-lan-port={}", free_port()));
    let agent = home.start_alone();
    wait_until("the agent knows its server", || agent.get("/v1/status/leader").send().code == 200);
    ["web", "db"].into_iter().for_each(|name| register_first(&servers[0].1, &agent, name));
    let [(servers_home, server)] = servers;
    server.crash();
    agent.put("/v1/agent/service/deregister/web", "").header("X-Consul-Token", ROOT).status(200);
    agent.crash();
    let server = servers_home.start();
    let _agent = home.start_alone();
    wait_until("the instance is gone", || statuses(&server, "web").is_empty());
    assert_eq!(statuses(&server, "db"), ["critical"]);
    assert!(home.log().contains("may not read all services of its node"), "{}", home.log());
}

#[test]
fn a_renamed_service_keeps_its_checks_and_sessions() {
    let servers = server_with_acls();
    let agent = &servers[0].1;
    let old = token(agent, "old", r#"service "standby" { policy = "write" }"#);
    let service =
        json!({"ID": "db", "Name": "standby", "Check": {"CheckID": "alive", "TTL": "1h", "Status": "passing"}});
    agent.put_json(REGISTER, &service).header("X-Consul-Token", &old).status(200);
    agent.put_json("/v1/session/create", &json!({"Checks": ["alive"]})).status(200);
    agent.put_json(REGISTER, &json!({"ID": "db", "Name": "primary"})).status(200);
    assert_eq!(statuses(agent, "primary"), ["passing"]);
    assert_eq!(agent.get("/v1/session/list").json().as_array().map(Vec::len), Some(1));
    agent.put("/v1/agent/check/fail/alive", "").status(200);
    assert_eq!(statuses(agent, "primary"), ["critical"], "the check's own token may not write the new name");

    let node = token(agent, "node", r#"node_prefix "" { policy = "write" }"#);
    let replacement = json!({"Name": "alive", "TTL": "1h"});
    agent.put_json("/v1/agent/check/register", &replacement).header("X-Consul-Token", &node).status(403);
}

#[test]
fn services_of_files_are_written_with_the_token_for_them() {
    let servers = server_with_acls();
    let files = token(&servers[0].1, "files", r#"service "web" { policy = "write" }"#);
    let tokens = acl(&format!(r#"agent = "{ROOT}" config_file_service_registration = "{files}""#));
    let _client = client("c1", &format!("{tokens}\nservice {{ name = \"web\" }}"), &servers);
    wait_until("the service is there", || statuses(&servers[0].1, "web").len() == 1);
}

#[test]
fn tagged_addresses_have_the_family_of_their_name() {
    let agent = Home::dev().start();
    for (name, address) in [("lan_ipv4", "2001:db8::1"), ("lan_ipv6", "10.0.0.2"), ("wan_ipv4", "host.example")] {
        let service = json!({"Name": "web", "TaggedAddresses": {name: {"Address": address, "Port": 80}}});
        let refusal = agent.put_json(REGISTER, &service).status(500).text();
        assert_eq!(refusal, format!("Service tagged address {name:?} must be a valid {} address", &name[4..]));
    }
    agent.put_json(REGISTER, &json!({"Name": "web", "Address": "::ffff:10.0.0.1"})).status(200);
    assert_eq!(agent.get("/v1/agent/service/web").json()["TaggedAddresses"]["lan_ipv4"]["Address"], "::ffff:10.0.0.1");
}

#[test]
fn an_alias_fails_when_its_node_is_gone() {
    let agent = Home::dev().start();
    let other = json!({"Node": "other", "Address": "10.0.0.1", "Service": {"Service": "db"}});
    agent.put_json("/v1/catalog/register", &other).status(200);
    let checks = json!([{"AliasNode": "other"}, {"AliasNode": "other", "AliasService": "db"}]);
    agent.put_json(REGISTER, &json!({"Name": "web", "Checks": checks})).status(200);
    wait_until("both pass", || statuses(&agent, "web") == ["passing passing"]);
    agent.put_json("/v1/catalog/deregister", &json!({"Node": "other"})).status(200);
    wait_until("both fail", || statuses(&agent, "web") == ["critical critical"]);
}

#[test]
fn the_same_registration_brings_lost_files_back() {
    let home = Home::durable().config("performance { raft_multiplier = 1 }");
    let agent = home.start();
    agent.put_json(REGISTER, &with_ttl("web")).status(200);
    let folders = ["services", "checks"].map(|folder| home.data_dir().join(folder));
    folders.iter().for_each(|folder| fs::remove_dir_all(folder).expect("the folder is there"));
    agent.put_json(REGISTER, &with_ttl("web")).status(200);
    wait_until("the files are back", || folders.iter().all(|folder| files_in(folder).len() == 1));
}

#[test]
fn a_session_on_a_shared_check_id_follows_the_service_that_has_registered_last() {
    let home = Home::dev();
    let agent = home.start();
    let register = |name: &str| {
        let body = json!({"Name": name, "Check": {"CheckID": "c", "TTL": "1h", "Status": "passing"}});
        agent.put("/v1/agent/service/register", body.to_string()).status(200);
    };
    let sessions = || agent.get("/v1/session/list").json().as_array().unwrap().len();

    ["a", "b", "a"].into_iter().for_each(register);
    agent.put("/v1/session/create", r#"{"Checks": ["c"]}"#).status(200);
    agent.put("/v1/agent/service/deregister/b", "").status(200);
    agent.put("/v1/session/create", r#"{"ServiceChecks": [{"ID": "c"}]}"#).status(200);
    register("a");
    assert_eq!(sessions(), 2);

    agent.put("/v1/agent/check/fail/c", "").status(200);
    wait_until("the sessions end", || sessions() == 0);
}
