//! A data directory and an archive of format 1, written by the release that introduced it, must load completely.
//!
//! The directory holds a snapshot, later log entries, deletions, a locked key, and non-ASCII keys. Its node is called
//! `old`. That release stored `caf\xe9` as `caf` and U+FFFD.

use conformance::{Agent, json};

use crate::formats::old_formats::{open_directory, restore_archive};

const ARCHIVE: &[u8] = include_bytes!("format_1/archive.snap");
const SESSION: &str = "f514a47d-179d-42cc-bab0-8f889f576cd4";

fn check(agent: &Agent) {
    let entries = agent.get("/v1/kv/?recurse").json();
    let entries = entries.as_array().expect("there are keys");
    let mut expected: Vec<String> = (1..=30).filter(|n| ![7, 8].contains(n)).map(|n| format!("snapshot/{n}")).collect();
    expected.extend(["café", "caf\u{fffd}", "lock", "log/1", "log/caf\u{fffd}", "probe"].map(str::to_owned));
    expected.sort();
    let keys: Vec<&str> = entries.iter().filter_map(|entry| entry["Key"].as_str()).collect();
    assert_eq!(keys, expected);
    let last = json!({"LockIndex": 0, "Key": "snapshot/9", "Flags": 9, "Value": "dmFsdWUgOQ==",
        "CreateIndex": 14, "ModifyIndex": 14});
    assert_eq!(entries.last(), Some(&last));
    let lock = entries.iter().find(|entry| entry["Key"] == "lock").expect("the key is there");
    assert_eq!((&lock["Session"], &lock["LockIndex"]), (&json!(SESSION), &json!(1)));
    assert_eq!(agent.get("/v1/session/list").json()[0]["ID"], json!(SESSION));
    // The deletion is remembered: the index of the folder is above that of its newest key.
    assert!(agent.get("/v1/kv/snapshot/?recurse").send().index() >= 43);
}

#[test]
fn a_data_directory_opens() {
    let mut life = 0;
    open_directory("formats/format_1/data.tar.gz", |agent| {
        check(agent);
        agent.put(format!("/v1/kv/snapshot/new{life}"), "").expect(200, "true");
        agent.delete(format!("/v1/kv/snapshot/new{life}")).expect(200, "true");
        life += 1;
    });
}

#[test]
fn an_archive_is_restored() {
    restore_archive(ARCHIVE, check);
}
