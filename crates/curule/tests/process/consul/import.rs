//! `import`, with the data directories of a real Consul 1.22 cluster that had ACLs and a gossip key.
//!
//! `s1` has a snapshot, a write-ahead log and the local service `web`. `s2` has only a BoltDB log. `s3` was killed before
//! the last write, the key `app/late`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::clusters::datacenters::federate;
use crate::fixture::RECOVERY;
use crate::harness::{Home, files_in, unpack, wait_until};
use crate::netns::in_own_network;

const MANAGEMENT: &str = "11111111-1111-1111-1111-111111111111";
/// May read the keys below `app/`.
const READER: &str = "22222222-2222-2222-2222-222222222222";
const GOSSIP_KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
const TRUST_DOMAIN: &str = "131eecf7-58b2-484d-5dc7-5e0df32c12ae.consul";

fn stopped_cluster() -> Home {
    let home = Home::bare();
    unpack("consul/takeover/stopped_cluster.tar.gz", home.path());
    home
}

/// Runs `import` in the home. Returns whether it succeeded, and its output with single spaces.
fn import(home: &Home, arguments: &str) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_curule"));
    let output = command.arg("import").args(arguments.split(' ')).current_dir(home.path()).output().expect("it runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.success(), text.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Every file and directory below `path`, with its content.
fn contents(path: &Path) -> Vec<(PathBuf, Option<Vec<u8>>)> {
    let below = files_in(path).into_iter().flat_map(|path| contents(&path));
    below.chain([(path.to_owned(), fs::read(path).ok())]).collect()
}

#[test]
fn the_report_shows_which_server_is_behind_and_no_secrets() {
    let home = stopped_cluster();
    for (server, index, keys) in [("s1", 38, 2), ("s2", 38, 2), ("s3", 37, 1)] {
        let (succeeded, report) = import(&home, server);
        assert!(succeeded, "{report}");
        for part in [&format!("Index: {index}"), &format!("Keys: {keys}"), "ACL tokens: 3", "LAN gossip keys: 1"] {
            assert!(report.contains(part), "{part:?} is missing in: {report}");
        }
        assert!([MANAGEMENT, READER, GOSSIP_KEY].iter().all(|secret| !report.contains(secret)), "{report}");
    }
}

#[test]
fn a_refused_import_changes_nothing() {
    let home = stopped_cluster();
    home.write("s3/node-id", READER);
    let before = contents(home.path());
    for (arguments, cause) in [
        ("s1 new", "several servers"),
        ("-first -join s1 new", "not both"),
        ("-first s1", "Missing NEW_DATA_DIR"),
        ("-first s1 s2", "is not empty"),
        ("-first s1 s2/../s1/new", "inside of the Consul data directory"),
        ("-first s1 missing/new", "cannot create missing/new"),
        ("-first s3 new", "is not a server in its own catalog"),
        ("-first -node-id=x s1 new", "is not a UUID"),
        ("-first missing new", "holds no raft log"),
    ] {
        let (succeeded, output) = import(&home, arguments);
        assert!(!succeeded && output.contains(cause), "{arguments}: {output}");
        assert!(contents(home.path()) == before, "{arguments} has changed files");
    }
}

#[test]
fn an_imported_cluster_keeps_its_state_and_identity() {
    // The servers find each other at the addresses that Consul has recorded.
    in_own_network(|_| {
        let old = stopped_cluster();
        let before = contents(old.path());
        let servers = [(2, "-first"), (1, "-join"), (3, "-join")].map(|(number, role)| {
            let home = Home::bare();
            let data_dir = home.data_dir().display().to_string();
            let (succeeded, output) = import(&old, &format!("{role} s{number} {data_dir}"));
            assert!(succeeded, "{output}");
            let home = home.config(&format!(
                r#"server = true  bootstrap_expect = 3  data_dir = "{data_dir}"  server_rejoin_age_max = "876000h"
                acl {{ enabled = true  default_policy = "deny"  tokens {{ default = "{MANAGEMENT}" }} }}"#
            ));
            let flags = format!("-node=s{number} -bind=127.0.0.{number} -server-port=8300 -serf-lan-port=8301");
            let home = flags.split(' ').fold(home, Home::flag);
            (number, home.start_alone(), home)
        });
        for (number, agent, _) in &servers {
            let read = || agent.get("/v1/kv/app/late?raw&stale").header("X-Consul-Token", READER).send();
            wait_until("the server has the last write", || read().body == b"2");
            agent.put("/v1/kv/app/late", "3").header("X-Consul-Token", READER).status(403);
            let node_id = fs::read_to_string(old.path().join(format!("s{number}/node-id"))).expect("it is there");
            assert_eq!(agent.get("/v1/agent/self").json()["Config"]["NodeID"], node_id);
        }
        let agent = &servers[1].1;
        assert_eq!(agent.get("/v1/agent/services").json()["web"]["Port"], 80);
        wait_until("all have the key", || {
            agent.get("/v1/operator/keyring?local-only=true").json()[0]["Keys"][GOSSIP_KEY] == 3
        });
        assert_eq!(agent.get("/v1/connect/ca/roots").json()["TrustDomain"], TRUST_DOMAIN);
        agent.get("/v1/agent/connect/ca/leaf/web").status(200);
        assert_eq!(agent.get("/v1/connect/intentions/check?source=web&destination=db").json()["Allowed"], true);
        assert!(contents(old.path()) == before, "Consul's directories have changed");
    });
}

/// Imports a server into a new home, where it knows no other servers.
fn imported_alone(old: &Home, arguments: &str) -> Home {
    let home = Home::bare();
    let data_dir = home.data_dir().display().to_string();
    let (succeeded, output) = import(old, &format!("{arguments} {data_dir}"));
    assert!(succeeded, "{output}");
    fs::remove_dir_all(home.data_dir().join("serf")).expect("it was copied");
    home.config(&format!(r#"server = true  data_dir = "{data_dir}"  server_rejoin_age_max = "876000h""#))
}

#[test]
fn a_joining_server_never_bootstraps() {
    let old = stopped_cluster();
    for flag in ["-bootstrap", "-bootstrap-expect=1", "-bootstrap-expect=3"] {
        let home = imported_alone(&old, "-join s2").flag(flag);
        for _ in 0..2 {
            let agent = home.start_alone();
            let tags = &agent.get("/v1/agent/self").json()["Member"]["Tags"];
            assert!(tags["role"] == "consul" && tags["bootstrap"].is_null() && tags["expect"].is_null(), "{tags}");
            assert!(!home.data_dir().join("raft/configuration").exists(), "{flag}");
            agent.crash();
        }
    }
}

#[test]
fn a_configured_node_id_comes_from_the_flag_or_from_the_first_start() {
    let old = stopped_cluster();
    let stored = old.path().join("s2/node-id");
    let id = fs::read_to_string(&stored).unwrap();
    // A configured ID overrides one that Consul stored earlier.
    fs::write(&stored, READER).unwrap();
    let by_flag = imported_alone(&old, &format!("-first -node-id={id} s2"));
    fs::remove_file(&stored).unwrap();
    imported_alone(&old, "-join s2");
    let by_start = imported_alone(&old, "-first s2");
    assert!(by_start.refused().contains("is not a server of the imported cluster"));
    for home in [by_flag, by_start.flag(format!("-node-id={id}"))].map(|home| home.flag("-node=s2")) {
        for _ in 0..2 {
            let agent = home.start_alone();
            wait_until("the server leads", || agent.get("/v1/kv/app/late?raw").send().body == b"2");
            agent.crash();
        }
    }
}

#[test]
fn an_imported_secondary_follows_at_once_and_drops_revoked_tokens() {
    let old = stopped_cluster();
    let acl = format!(
        r#"acl {{ enabled = true  default_policy = "deny"  enable_token_replication = true
            tokens {{ default = "{MANAGEMENT}"  replication = "{MANAGEMENT}"  agent_recovery = "{RECOVERY}" }} }}
        primary_datacenter = "dc1""#
    );
    // Both have the same ACLs, as a primary and its secondary do.
    let homes = [1, 2].map(|number| {
        let names = [format!("-node=s{number}"), format!("-datacenter=dc{number}")];
        names.into_iter().fold(imported_alone(&old, &format!("-first s{number}")).config(&acl), Home::flag)
    });
    let [primary, secondary] = homes.each_ref().map(Home::start_alone);
    let token = primary.get("/v1/acl/token/self").header("X-Consul-Token", READER).json();
    primary.delete(format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap())).status(200);
    let read = || secondary.get("/v1/kv/app/late").header("X-Consul-Token", READER).send().code;
    assert_eq!(read(), 200);
    federate(&secondary, &primary);
    wait_until("the token is revoked", || read() == 403);
}
