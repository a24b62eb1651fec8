//! The operator decides between two histories, and gets the discarded writes back.

use std::fs;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use conformance::leash::Leash;
use conformance::{Agent, Value, json};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::clusters::cluster_acl::{ACL, ROOT, token};
use crate::fixture::{Fixture, RECOVERY, client, lan, leading, server, server_home};
use crate::harness::{Home, Process, files_in, wait_until};
use crate::single::commands::run;

const TOKEN: &str = "X-Consul-Token";
const ROUTE: &str = "/v1/operator/raft/discard-history";

fn put(agent: &Agent, key: &str) {
    wait_until("the write is accepted", || {
        agent.put(format!("/v1/kv/{key}"), "v").header(TOKEN, ROOT).send().code == 200
    });
}

fn has(agent: &Agent, key: &str) -> bool {
    agent.get(format!("/v1/kv/{key}?stale")).header(TOKEN, ROOT).send().code == 200
}

fn rpc_address(agent: &Agent) -> String {
    let member = &agent.get("/v1/agent/self").header(TOKEN, RECOVERY).json()["Member"];
    format!("{}:{}", text(&member["Addr"]), text(&member["Tags"]["port"]))
}

fn text(value: &Value) -> &str {
    value.as_str().expect("it is text")
}

/// The causes and remedies of the critical findings with this code. `None` without a report.
fn causes(agent: &Agent, token: &str, code: &str) -> Option<String> {
    let answer = agent.get("/v1/operator/doctor").header(TOKEN, token).send();
    let report = (answer.code == 200).then(|| answer.json())?;
    let found = report["Findings"].as_array()?.iter().filter(|it| it["Code"] == code && it["Severity"] == "critical");
    Some(found.flat_map(|finding| ["Cause", "Remedy"].map(|field| text(&finding[field]))).collect())
}

#[track_caller]
pub(crate) fn await_cause(agent: &Agent, token: &str, code: &str, part: &str) {
    wait_until(&format!("{code} says {part:?}"), || causes(agent, token, code).is_some_and(|all| all.contains(part)));
}

#[track_caller]
pub(crate) fn await_end(agent: &Agent, code: &str) {
    wait_until(&format!("{code} is over"), || causes(agent, ROOT, code).is_some_and(|all| all.is_empty()));
}

fn discard(agent: &Process, token: &str, follow: &str) -> (i32, String) {
    run(agent, token, &["operator", "raft", "discard-history", &format!("-follow={follow}")])
}

fn discarded(home: &Home) -> PathBuf {
    let mut found = files_in(&home.data_dir().join("raft"));
    found.retain(|path| path.to_string_lossy().contains("set-aside-"));
    assert_eq!(found.len(), 1, "{found:?}");
    found.remove(0)
}

/// Restores a directory into a new agent, and checks that it has this key.
fn assert_restores(dir: &Path, key: &str) {
    let home = Home::dev();
    let agent = home.start();
    let archive = home.path().join("discarded.snap").display().to_string();
    let contents =
        || Vec::from_iter([dir, &dir.join("log")].into_iter().flat_map(files_in).map(|it| fs::read(it).ok()));
    let before = contents();

    let (code, said) = run(&agent, "", &["snapshot", "extract", &dir.to_string_lossy(), &archive]);
    assert_eq!(code, 0, "{said}");
    assert!(contents() == before, "the directory has changed");

    let (code, said) = run(&agent, "", &["snapshot", "restore", &archive]);
    assert!(code == 0 && has(&agent, key), "{said}");
}

fn assert_refuses_a_cut_log(agent: &Process, dir: &Path) {
    let segment = files_in(&dir.join("log")).into_iter().max().expect("the log has a segment");
    let whole = fs::read(&segment).expect("the file is ours");
    let cut = whole.iter().rposition(|byte| *byte != 0).expect("it has a record") / 2;

    fs::write(&segment, &whole[..cut]).expect("the file is ours");
    let archive = dir.with_file_name("cut.snap");
    let (code, said) = run(agent, "", &["snapshot", "extract", &dir.to_string_lossy(), &archive.to_string_lossy()]);
    assert!(code == 1 && said.contains("is incomplete") && !archive.exists(), "{said}");
    fs::write(&segment, whole).expect("the file is ours");
}

#[test]
fn an_interrupted_extraction_leaves_no_files() {
    let home = Home::bare();
    let dir = home.path().join("set-aside-1");
    let room = home.path().join("room");
    fs::create_dir_all(dir.join("log")).unwrap();
    fs::create_dir(&room).unwrap();
    // The command blocks when it reads this file.
    nix::unistd::mkfifo(&dir.join("configuration"), nix::sys::stat::Mode::S_IRWXU).unwrap();

    let mut command = Command::new("env");
    command.arg(format!("TMPDIR={}", room.display())).args([env!("CARGO_BIN_EXE_curule"), "snapshot", "extract"]);
    let mut leash = Leash::spawn(&home.path().join("said"), &[], command.arg(&dir).arg(room.join("out.snap")));
    let mut pipe = None;
    wait_until("it reads", || {
        pipe = fs::File::options().write(true).custom_flags(nix::libc::O_NONBLOCK).open(dir.join("configuration")).ok();
        pipe.is_some()
    });
    assert_eq!(files_in(&room).len(), 2);

    kill(Pid::from_raw(leash.pid()), Signal::SIGTERM).unwrap();
    assert_eq!((leash.wait(), files_in(&room).len()), (1, 0));
}

struct Split {
    working: Vec<(Home, Process)>,
    home: Home,
    stray: Process,
}

/// One server is recovered alone and takes the key `stray`, while the others take `kept`. It then restarts beside them.
fn split(mut working: Vec<(Home, Process)>) -> Split {
    put(&working[0].1, "common");
    let (home, stray) = working.remove((leading(&working) + 1) % 3);
    wait_until("the follower has the key", || has(&stray, "common"));
    let seed = lan(&stray);
    stray.crash();
    put(&working[0].1, "kept");

    // With new ports and another gossip key, it does not meet the others.
    let id = fs::read_to_string(home.data_dir().join("node-id")).expect("it has an ID");
    home.write("data/raft/peers.json", &json!([{"id": id, "address": "127.0.0.1:1"}]).to_string());
    fs::remove_dir_all(home.data_dir().join("serf")).expect("the directory is ours");
    let home = home.flag("-encrypt=AAAAAAAAAAAAAAAAAAAAAA==");
    let stray = home.start();
    put(&stray, "stray");
    stray.crash();

    fs::remove_dir_all(home.data_dir().join("serf")).expect("the directory is ours");
    let (_, port) = seed.rsplit_once(':').expect("it has a port");
    let home = home.flag("-encrypt=").flag(format!("-serf-lan-port={port}"));
    let home = home.flag(format!("-retry-join={}", lan(&working[0].1)));
    let stray = home.start_alone();
    Split { working, home, stray }
}

#[test]
fn discarded_writes_are_reported_until_the_operator_has_moved_them() {
    let Split { working, home, stray } = split(Fixture::servers(3).start_for_faults());
    let (_client_home, client) = client("c1", "", &working);
    let (leader_home, leader) = &working[leading(&working)];
    let follow = rpc_address(leader);

    let advised = working.iter().map(|(_, server)| rpc_address(server)).min().expect("two work");
    let advice = format!(":\n  curule operator raft discard-history -follow={advised}\n");
    for agent in [&stray, leader, &client] {
        await_cause(agent, "", "histories_differ", &advice);
        assert_eq!(run(agent, "", &["doctor"]).1.matches("curule operator raft discard-history").count(), 1);
    }

    let command = format!("discard-history -follow={follow}` on the server at {}", rpc_address(&stray));
    home.logged(&command);
    leader_home.logged(&command);

    client.put(format!("{ROUTE}?follow={follow}"), "").status(400).contains("never forwarded");
    stray.put(format!("{ROUTE}?follow={follow}&dc=dc2"), "").status(400).contains("never forwarded");
    stray.put(format!("{ROUTE}?follow={follow}&dry-run"), "").status(400);
    stray.put(ROUTE, "").status(400);
    assert!(discard(&stray, "", &rpc_address(&stray)).1.contains("is not a server with another history"));

    assert_eq!(discard(&stray, "", &advised).0, 0);
    home.logged("repaired from its peers");
    wait_until("it has the other history", || has(&stray, "kept") && !has(&stray, "stray"));
    await_end(&client, "histories_differ");

    let dir = discarded(&home);
    await_cause(&client, "", "entries_discarded", &format!("snapshot extract {}", dir.display()));
    assert_restores(&dir, "stray");

    stray.crash();
    let stray = home.start_alone();
    await_cause(&stray, "", "entries_discarded", &format!("follows the history of {advised}"));

    let moved = home.path().join("moved");
    fs::rename(&dir, &moved).unwrap();
    fs::create_dir(dir).unwrap();
    await_end(&stray, "entries_discarded");
    assert_refuses_a_cut_log(&stray, &moved);

    // Older releases did not keep the configuration.
    fs::remove_file(moved.join("configuration")).unwrap();
    assert_restores(&moved, "stray");
}

#[test]
fn a_server_without_a_leader_checks_the_token_itself() {
    let servers = Fixture::servers(3).acls().start_for_faults();
    put(&servers[0].1, "first");
    let reader = token(&servers[0].1, "reader", r#"operator = "read" agent_prefix "" { policy = "write" }"#);
    let writer = token(&servers[0].1, "writer", r#"operator = "write""#);
    let Split { working, home, stray } = split(servers);
    let (_, leader) = &working[leading(&working)];
    let follow = rpc_address(leader);

    await_cause(&stray, RECOVERY, "histories_differ", "discard-history -follow=");
    home.logged("stays out of elections");
    for refused in ["", "unknown", &reader] {
        stray.put(format!("{ROUTE}?follow={follow}"), "").header(TOKEN, refused).status(403);
    }
    // This order passes the check of its token, and fails for its address.
    assert!(discard(&stray, &writer, &rpc_address(&stray)).1.contains("is not a server with another history"));

    assert_eq!(discard(&stray, RECOVERY, &follow).0, 0);
    wait_until("it has the other history", || has(&stray, "kept") && !has(&stray, "stray"));
}

#[test]
fn a_server_that_has_bootstrapped_alone_accepts_its_recovery_token() {
    let mut working =
        Fixture::servers(3).acls().config("autopilot { cleanup_dead_servers = false }").start_for_faults();
    put(&working[0].1, "kept");
    let (_lost_home, lost) = working.remove((leading(&working) + 1) % 3);
    let port = rpc_address(&lost).replace("127.0.0.1:", "-server-port=");
    lost.crash();

    let own_token = "77777777-2222-3333-4444-555555555555";
    let flags = ["-bootstrap-expect=1", "-retry-join=127.0.0.1:1", &port];
    let stray = server_home("empty", &ACL.replace(ROOT, own_token), &flags).start_alone();
    wait_until("it takes a write", || stray.put("/v1/kv/stray", "v").header(TOKEN, own_token).send().code == 200);

    let (_, leader) = &working[leading(&working)];
    let follow = rpc_address(leader);
    await_cause(&stray, RECOVERY, "histories_differ", &format!("-follow={follow}"));
    await_cause(leader, ROOT, "histories_differ", &format!("-follow={follow}"));

    assert!(discard(leader, RECOVERY, &rpc_address(&stray)).1.contains("403"));
    assert!(discard(&stray, ROOT, &follow).1.contains("403"));
    assert_eq!(discard(&stray, RECOVERY, &follow).0, 0);

    let join = format!("/v1/agent/join/{}", lan(leader));
    wait_until("it joins", || stray.put(join.clone(), "").header(TOKEN, RECOVERY).send().code == 200);
    wait_until("it has the other history", || has(&stray, "kept") && !has(&stray, "stray"));
}

#[test]
fn a_serving_server_needs_operator_write() {
    let (_home, agent) = server("s1", ACL, &["-bootstrap"], &[]);
    put(&agent, "first");

    agent.put(format!("{ROUTE}?follow={}", rpc_address(&agent)), "").header(TOKEN, RECOVERY).status(403);
    assert!(discard(&agent, ROOT, &rpc_address(&agent)).1.contains("is not a server with another history"));
}
