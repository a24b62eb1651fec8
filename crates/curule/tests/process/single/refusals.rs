//! A start that fails says which file or address is to blame.

use std::fs;

use crate::harness::Home;

#[track_caller]
fn assert_said(home: &Home, parts: &[&str]) {
    let said = home.refused();
    for part in parts {
        assert!(said.contains(part), "{part:?} is missing in:\n{said}");
    }
}

#[test]
fn files_that_cannot_be_used_are_named() {
    let home = Home::dev().flag("-log-file=/no/such/place/agent.log");
    assert_said(&home, &["open /no/such/place/agent.log: no such file or directory"]);
    let home = Home::dev().flag("-pid-file=/no/such/place/pid");
    assert_said(&home, &["open /no/such/place/pid: no such file or directory"]);

    let home = Home::durable();
    let node_id = home.data_dir().join("node-id");
    fs::create_dir_all(&node_id).expect("the home can be written");
    assert_said(&home, &[node_id.to_str().expect("it is text"), "is a directory"]);

    let home = Home::durable();
    home.write("data/raft/peers.info", "");
    let peers = home.write("data/raft/peers.json", "[");
    assert_said(&home, &[peers.to_str().expect("it is text")]);

    let home = Home::durable();
    let log = home.write("data/raft/log", "not a directory");
    assert_said(&home, &[log.to_str().expect("it is text")]);
}
