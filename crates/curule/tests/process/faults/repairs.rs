//! Three servers repair themselves from each other, and the manual's repairs work, also when they are interrupted.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use conformance::{Agent, Missing, skipped};
use serde_json::json;

use crate::faults::full_disk::{SMALL_DISK, can_mount, fill, inside};
use crate::fixture::{Fixture, all_know_the_leader, lan, leading};
use crate::harness::{Home, Process, WAIT_TIMEOUT, files_in, open_to_write, wait_until, wait_within};

type Servers = Vec<(Home, Process)>;

/// Repeats a write, because a busy machine may cause an election.
fn put(agent: &Agent, key: &str, value: &str) {
    wait_until("the write is accepted", || agent.put(format!("/v1/kv/{key}"), value).send().code == 200);
}

fn has(agent: &Agent, key: &str, value: &str) -> bool {
    let answer = agent.get(format!("/v1/kv/{key}?raw&stale")).send();
    answer.code == 200 && answer.text() == value
}

/// Waits until `doctor` has a finding with this code, or no longer has one.
#[track_caller]
fn await_finding(agent: &Agent, code: &str, is_listed: bool) {
    wait_until(&format!("{code} is listed: {is_listed}"), || {
        let report = agent.get("/v1/operator/doctor").json();
        report["Findings"].as_array().expect("it is a list").iter().any(|finding| finding["Code"] == code) == is_listed
    });
}

fn raft_index(agent: &Agent, name: &str) -> u64 {
    agent.get("/v1/agent/self").json()["Stats"]["raft"][name]
        .as_str()
        .and_then(|text| text.parse().ok())
        .expect("it is a number")
}

/// Kills a server. It will start at the same addresses again.
fn stop(home: Home, server: Process) -> Home {
    let member = &server.get("/v1/agent/self").json()["Member"];
    let home = home.flag(format!("-serf-lan-port={}", member["Port"]));
    let home = home.flag(format!("-server-port={}", member["Tags"]["port"].as_str().expect("it is text")));
    server.crash();
    home
}

/// Kills a follower that has the key `k`.
fn stop_follower(servers: &mut Servers) -> Home {
    put(&servers[0].1, "k", "before");
    let (home, follower) = servers.remove((leading(servers) + 1) % 3);
    wait_until("the follower has the key", || has(&follower, "k", "before"));
    stop(home, follower)
}

fn rejoin(home: Home, servers: &Servers) -> (Home, Process) {
    let home = home.flag(format!("-retry-join={}", lan(&servers[0].1)));
    let process = home.start_alone();
    (home, process)
}

/// The server gets the data, and then its vote is enough for a majority.
fn assert_repaired(mut servers: Servers, (home, repaired): (Home, Process)) {
    put(&servers[0].1, "k", "after");
    home.logged("repaired from its peers");
    servers.remove(0).1.crash();
    put(&repaired, "l", "v");
    wait_until("it has its own copy", || {
        raft_index(&repaired, "applied_index") >= raft_index(&servers[0].1, "applied_index")
    });
    assert!(has(&repaired, "k", "after") && !home.data_dir().join("raft/repair").exists());
}

fn damage(segment: &Path) {
    open_to_write(segment).write_all_at(b"rot", 100).expect("the file is ours");
}

pub(crate) fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().is_ok_and(|status| status.success()));
}

#[test]
fn server_without_its_raft_directory_catches_up() {
    let mut servers = Fixture::servers(3).start_for_faults();
    let home = stop_follower(&mut servers);
    fs::remove_dir_all(home.data_dir().join("raft")).unwrap();
    // Without the third server, the repair waits.
    let (other, process) = servers.remove(1);
    let other = stop(other, process);
    let repaired = rejoin(home, &servers);
    await_finding(&servers[0].1, "awaiting_repair", true);
    servers.push(rejoin(other, &servers));
    assert_repaired(servers, repaired);
}

#[test]
fn damaged_files_are_set_aside_only_when_a_majority_has_the_data() {
    let mut servers = Fixture::servers(3).start_for_faults();
    let home = stop_follower(&mut servers);
    let segment = files_in(&home.data_dir().join("raft/log")).remove(0);
    damage(&segment);
    let damaged = fs::read(&segment).unwrap();
    let (other, process) = servers.remove(1);
    let other = stop(other, process);

    let (home, waiting) = rejoin(home, &servers);
    assert!(home.logged("may have lost data").contains(&segment.display().to_string()));
    // The read fails, or the last leader answers it.
    let read = waiting.get("/v1/kv/k?stale&raw").send();
    assert!(read.code == 500 || read.text() == "before", "{}", read.code);
    servers[0].1.put("/v1/kv/refused", "v").status(500);
    await_finding(&servers[0].1, "awaiting_repair", true);
    // The wait is interrupted.
    waiting.crash();
    assert!(fs::read(&segment).unwrap() == damaged, "the file has changed");

    servers.push(rejoin(other, &servers));
    let repaired = rejoin(home, &servers);
    repaired.0.logged("repaired from its peers");
    let kept = repaired.0.data_dir().join("raft/set-aside/log").join(segment.file_name().unwrap());
    assert!(fs::read(kept).unwrap() == damaged, "another file was kept");
    assert_repaired(servers, repaired);
}

#[test]
fn server_that_is_killed_during_its_repair_starts_it_again() {
    let mut servers = Fixture::servers(3).start_for_faults();
    let mut home = stop_follower(&mut servers);
    for number in 0..20 {
        put(&servers[0].1, &format!("large/{number}"), &"v".repeat(400_000));
    }
    damage(&files_in(&home.data_dir().join("raft/log"))[0]);
    for _ in 0..2 {
        let process;
        (home, process) = rejoin(home, &servers);
        let raft = home.data_dir().join("raft");
        wait_until("the files are set aside", || raft.join("repair/log").exists() || raft.join("set-aside").exists());
        process.crash();
    }
    let (home, repaired) = rejoin(home, &servers);
    wait_until("the repair is over", || !home.data_dir().join("raft/repair").exists());
    servers.remove(0).1.crash();
    put(&repaired, "l", "v");
    wait_until("it has all keys", || has(&repaired, "large/19", &"v".repeat(400_000)) && has(&repaired, "k", "before"));
}

#[test]
fn server_from_an_old_image_serves_no_old_data() {
    let mut servers = Fixture::servers(3).start_for_faults();
    let home = stop_follower(&mut servers);
    let (raft, image) = (home.data_dir().join("raft"), home.path().join("image"));
    copy(&raft, &image);
    let (home, follower) = rejoin(home, &servers);
    put(&servers[0].1, "k", "newer");
    wait_until("the follower has the new value", || has(&follower, "k", "newer"));
    follower.crash();
    fs::remove_dir_all(&raft).unwrap();
    fs::rename(&image, &raft).unwrap();
    let (_home, follower) = rejoin(home, &servers);
    wait_until("the follower has the new value again", || {
        assert!(!has(&follower, "k", "before"));
        raft_index(&follower, "applied_index") >= raft_index(&servers[0].1, "applied_index")
            && has(&follower, "k", "newer")
    });
}

#[test]
fn running_server_replaces_a_damaged_file() {
    let home = Home::durable();
    let agent = home.start();
    put(&agent, "k", "v");
    let segment = files_in(&home.data_dir().join("raft/log")).remove(0);
    damage(&segment);
    // The server verifies its files every 20 seconds.
    wait_within(2 * WAIT_TIMEOUT, "the segment is gone", || !segment.exists());
    home.logged("a stored file is damaged");
    agent.crash();
    home.start().get("/v1/kv/k?raw").expect(200, "v");
}

#[test]
fn running_server_writes_its_id_again_into_an_emptied_directory() {
    let home = Home::durable();
    let _agent = home.start();
    let [id_file, metadata] = ["node-id", "server_metadata.json"].map(|name| home.data_dir().join(name));
    let id = fs::read(&id_file).unwrap();
    wait_until("the server has noted that it runs", || metadata.exists());
    for file in [&id_file, &metadata] {
        fs::remove_file(file).unwrap();
    }
    wait_until("the ID is back", || fs::read(&id_file).is_ok_and(|stored| stored == id));
}

#[test]
fn servers_that_return_after_a_recovery_join_the_recovered_cluster() {
    let mut servers = Fixture::servers(3).start_for_faults();
    let latest = format!("is now {}", state::Level::LATEST);
    wait_until("the cluster has its feature level", || servers.iter().any(|(home, _)| home.log().contains(&latest)));
    let survivor = stop_follower(&mut servers);
    let id = fs::read_to_string(survivor.data_dir().join("node-id")).unwrap();
    let peers = json!([{"id": id, "address": "127.0.0.1:1"}]).to_string();
    let lost: Vec<Home> = servers.into_iter().map(|(home, server)| stop(home, server)).collect();
    // The second run stands for a crash before the file was deleted.
    for value in ["first", "recovered"] {
        survivor.write("data/raft/peers.json", &peers);
        let process = survivor.start();
        put(&process, "k", value);
        process.crash();
    }

    let process = survivor.start();
    let mut servers = vec![(survivor, process)];
    for home in lost {
        servers.push(rejoin(home, &servers));
    }
    wait_until("all have the recovered data", || servers.iter().all(|(_, agent)| has(agent, "k", "recovered")));
    all_know_the_leader(&servers);
    for (home, _) in &servers[1..] {
        home.logged("repaired from its peers");
    }
}

/// The first server of a cluster of three is stopped. The directory `image` is from when it was alone.
fn grown_from_one() -> (Home, Servers) {
    let (home, first) = crate::fixture::server("s1", "", &["-bootstrap-expect=1"], &[]);
    put(&first, "k", "alone");
    let home = stop(home, first);
    copy(&home.data_dir(), &home.data_dir().with_file_name("image"));

    let first = home.start();
    let others = Servers::from(["s2", "s3"].map(|node| crate::fixture::server(node, "", &[], &[&first])));
    wait_until("all three vote", || {
        first.get("/v1/operator/raft/configuration").send().text().matches(r#""Voter":true"#).count() == 3
    });
    put(&first, "k", "grown");
    wait_until("all have the key", || others.iter().all(|(_, agent)| has(agent, "k", "grown")));

    let home = stop(home, first);
    put(&others[0].1, "kept", "v");
    fs::remove_dir_all(home.data_dir()).expect("the directory is ours");
    (home, others)
}

#[test]
fn image_from_before_the_growth_follows_the_cluster() {
    let (home, others) = grown_from_one();
    copy(&home.data_dir().with_file_name("image"), &home.data_dir());

    // Without `retry_join`, it leads before it hears of the others.
    let first = home.start_alone();
    first.put(format!("/v1/agent/join/{}", lan(&others[0].1)), "").send();
    wait_until("the image has the cluster's data", || has(&first, "kept", "v"));
    assert!(others.iter().all(|(home, _)| !home.log().contains("may have lost data")));
}

#[test]
fn empty_server_that_would_bootstrap_joins_the_cluster() {
    let (home, others) = grown_from_one();
    let (_home, first) = rejoin(home.flag("-retry-interval=1s"), &others);
    wait_until("it has the cluster's data", || has(&first, "kept", "v"));
}

fn on_small_disks(size: &str) -> Servers {
    let mount = |home: Home| {
        fs::create_dir_all(home.data_dir()).expect("the directory is ours");
        let data = home.data_dir().display().to_string();
        home.under(&["unshare", "-rm", "sh", "-c", SMALL_DISK, "small-disk", &data, size])
    };

    // These tests move the leader, but their large writes need calm timers.
    Fixture::servers(3).each_server(&mount).start_all()
}

#[test]
fn archive_that_does_not_fit_is_refused_with_the_cause() {
    if !can_mount() {
        return skipped(Missing::Namespaces);
    }
    let home = Home::durable();
    let source = home.start();
    (0..45).for_each(|number| put(&source, &format!("k/{number}"), &"v".repeat(400_000)));
    let archive = source.get("/v1/snapshot").status(200).body;
    let servers = on_small_disks("size=16m");
    put(&servers[0].1, "kept", "v");
    let refusal = servers[leading(&servers)].1.put("/v1/snapshot", archive).status(500);
    assert!(refusal.text().contains("no space"), "{}", refusal.text());
    put(&servers[0].1, "next", "v");
    assert!(has(&servers[leading(&servers)].1, "kept", "v"));
}

#[test]
fn full_disks_refuse_new_data_and_still_read_delete_and_elect() {
    if !can_mount() {
        return skipped(Missing::Namespaces);
    }
    let mut servers = on_small_disks("size=64m");
    // More than a disk holds.
    let value = "v".repeat(300_000);
    (0..230).for_each(|_| put(&servers[0].1, "large", &value));
    let refusal = |agent: &Agent| agent.put("/v1/kv/new", "v").send().text().contains("no space");
    // The servers free what they can, so the disks are filled again and again.
    let mut refusals = 0;
    wait_until("new data is refused for good", || {
        servers.iter().for_each(|(home, process)| fill(inside(process, home, "ballast")));
        refusals = if refusal(&servers[0].1) { refusals + 1 } else { 0 };
        refusals == 50
    });
    servers.remove(leading(&servers)).1.crash();
    let agent = &servers[0].1;
    wait_until("the next leader reads", || agent.get("/v1/kv/large?raw").send().text() == value);
    wait_until("the next leader refuses new data", || {
        servers.iter().for_each(|(home, process)| fill(inside(process, home, "ballast")));
        refusal(agent)
    });
    await_finding(agent, "disk_low", true);
    wait_until("a delete is accepted", || agent.delete("/v1/kv/large").send().code == 200);
    wait_until("a session is accepted", || agent.put("/v1/session/create", "{}").send().code == 200);
    for (home, process) in &servers {
        fs::remove_file(inside(process, home, "ballast")).unwrap();
    }
    put(agent, "new", &value);
}

/// Makes the syncs of a process fail or wait, until it is dropped.
struct BadSyncs(Child);

impl BadSyncs {
    fn start(agent: &Process, how: &str) -> Option<Self> {
        let (pid, inject) = (agent.pid.to_string(), format!("inject=fsync,fdatasync:{how}"));
        let mut strace = Command::new("strace");
        strace.args(["-f", "-o", "/dev/null", "-p", &pid, "-e", "trace=fsync,fdatasync", "-e", &inject]);
        let mut tracer = BadSyncs(strace.stderr(Stdio::piped()).spawn().ok()?);
        let mut said = BufReader::new(tracer.0.stderr.take()?).lines();
        let is_attached = said.next()?.ok()?.contains("attached");
        std::thread::spawn(move || said.count());
        is_attached.then_some(tracer)
    }
}

impl Drop for BadSyncs {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn bad_disk_is_named_serves_no_frozen_data_and_recovers() {
    let servers = Fixture::servers(3).start_for_faults();
    for (how, code) in
        [("error=EIO", "disk_failing"), ("delay_enter=300s", "disk_hung"), ("delay_enter=300ms", "disk_slow")]
    {
        let leader = leading(&servers);
        let (victim, other) = (&servers[leader].1, &servers[(leader + 1) % 3].1);
        let Some(fault) = BadSyncs::start(victim, how) else { return skipped(Missing::Package("strace")) };
        (0..6).for_each(|_| put(other, "k", code));
        await_finding(other, code, true);
        wait_until("the server does not answer from its frozen state", || has(victim, "k", code));
        drop(fault);
        let committed = raft_index(other, "applied_index");
        wait_until("the server catches up", || raft_index(victim, "applied_index") >= committed);
        await_finding(other, "disk_hung", false);
        await_finding(other, "disk_failing", false);
    }
}

#[test]
fn quota_refuses_growth_until_data_is_deleted() {
    let home = Home::durable().config("limits { state_quota_bytes = 1000000 }");
    let agent = home.start();
    let (value, mut count) = ("v".repeat(100_000), 0);
    wait_until("the quota is reached", || {
        count += 1;
        agent.put(format!("/v1/kv/k/{count}"), &value).send().text().contains("limits.state_quota_bytes")
    });
    assert!(count > 10, "{count}");
    await_finding(&agent, "quota_reached", true);
    agent.put("/v1/kv/k/1", &value).expect(200, "true");
    let session = agent.put("/v1/session/create", "{}").json()["ID"].as_str().unwrap().to_owned();
    agent.put(format!("/v1/kv/lock?acquire={session}"), "me").expect(200, "true");
    let check = json!({"Node": "n1", "SkipNodeUpdate": true, "Check": {"Name": "c", "Status": "critical"}});
    agent.put("/v1/catalog/register", check.to_string()).expect(200, "true");
    agent.delete("/v1/kv/k/?recurse").expect(200, "true");
    put(&agent, "again", &value);
}
