//! Curule started where Consul ran before.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::harness::{Home, files_in, unpack};
use crate::single::commands;

/// What a Consul 1.22 server left on its disk, with its log in both formats (`wal`, `boltdb`): a snapshot with the key `before`
/// and the service `web`; after it, the keys `after`, `caf\xe9` and `large` (in two entries), a session, the deletion of
/// `before`, and an `http-route` entry. The free space at the end of the segment was cut off.
fn stopped_consul(home: &Home, format: &str) -> PathBuf {
    unpack("consul/takeover/stopped_consul.tar.gz", home.path());
    home.path().join(format)
}

fn curule(arguments: &[&Path]) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_curule"));
    let output = command.args(["snapshot", "extract"]).args(arguments).output().expect("the binary is there");
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn the_state_of_a_stopped_consul_server_is_moved() {
    for format in ["wal", "boltdb"] {
        let home = Home::dev();
        let (from, to) = (stopped_consul(&home, format), home.path().join("state.snap"));
        let before = files_in(&from.join("raft"));
        let (is_done, said) = curule(&[&from, &to]);
        assert!(is_done, "{said}");
        for part in ["9 later log entries", "snapshot to index 32"] {
            assert!(said.contains(part), "{part:?} is missing in:\n{said}");
        }
        assert_eq!(files_in(&from.join("raft")), before, "the directory is only read");

        let agent = home.start();
        let (code, said) = commands::run(&agent, "", &["snapshot", "restore", to.to_str().expect("it is text")]);
        assert_eq!(code, 0, "{said}");
        assert_eq!(agent.get("/v1/config/http-route").json()[0]["Kind"], "http-route");
        agent.get("/v1/kv/before").status(404);
        agent.get("/v1/kv/after?raw").expect(200, "it");
        agent.get("/v1/kv/caf%E9?raw").expect(200, "latin");
        assert_eq!(agent.get("/v1/kv/large?raw").send().body.len(), 512 * 1024);
        assert_eq!(agent.get("/v1/health/service/web?passing").json()[0]["Service"]["Port"], 80);
        assert_eq!(agent.get("/v1/session/list").json()[0]["Name"], "s");
    }
}

#[test]
fn damage_in_the_files_of_a_stopped_consul_server_is_named() {
    let home = Home::dev();
    let to = home.path().join("state.snap");
    for (format, file, part) in [("boltdb", "raft.db", "raft.db"), ("wal", "wal/wal-meta.db", "wal-meta.db")] {
        let from = stopped_consul(&home, format);
        let path = from.join("raft").join(file);
        let bytes = fs::read(&path).expect("it is there");
        fs::write(&path, &bytes[..8192]).expect("it can be written");
        let (is_done, said) = curule(&[&from, &to]);
        assert!(!is_done && said.contains(part), "{said}");
        assert!(!to.exists());
    }
    let (is_done, said) = curule(&[home.path(), &to]);
    assert!(!is_done && said.contains("holds no raft log of a Consul server"), "{said}");
}

#[test]
fn a_consul_servers_data_directory_is_refused() {
    for found in ["raft.db", "wal/00000000000000000001-0000000000000000.wal"] {
        let home = Home::durable();
        home.write(&format!("data/raft/{found}"), "the log of another program");
        let before = files_in(&home.data_dir().join("raft"));
        let said = home.refused();
        for part in ["Consul", home.data_dir().to_str().expect("it is text"), "snapshot save", "snapshot restore"] {
            assert!(said.contains(part), "{part:?} is missing in:\n{said}");
        }
        assert_eq!(files_in(&home.data_dir().join("raft")), before, "a refused start changes nothing");
    }
}

#[test]
fn a_consul_client_agents_data_directory_is_taken_over() {
    const ID: &str = "11111111-2222-3333-4444-555555555555";
    let home = Home::bare();
    home.write("data/node-id", ID);
    home.write("data/checkpoint-signature", "11111111-2222-3333-4444-555555555556\n\n\nThis signature is ...");
    home.write("data/serf/local.snapshot", "alive: n2 127.0.0.1:1\nclock: 3\n");
    fs::create_dir_all(home.data_dir().join("proxy")).expect("the home can be written");
    let data = format!("-data-dir={}", home.data_dir().display());
    let home = home.flag(data);
    let agent = home.start_alone();
    assert_eq!(agent.get("/v1/agent/self").json()["Config"]["NodeID"], ID);
}
