//! Scheduled backups, by the leader and by `snapshot agent`. The last good backup survives every failure.

mod bucket;

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use conformance::{Agent, Missing, Value, skipped};
use nix::sys::signal::Signal;

use crate::clusters::cluster_acl::{ACL, ROOT};
use crate::faults::full_disk::{SMALL_DISK, can_mount, fill};
use crate::fixture::{Fixture, client, leading};
use crate::harness::{Home, Process, SeededRng, files_in, wait_until, wait_within};
use crate::single::commands::run;

/// An unoptimized build encrypts about a megabyte in a second.
const PATIENCE: Duration = Duration::from_secs(420);
const PARTIAL: &str = ".consul-partial-";

fn every_second(retain: u32, destination: &str) -> String {
    format!(r#"backups {{ snapshot {{ interval = "1s" retain = {retain} }} {destination} }}"#)
}

fn directory(path: &Path) -> String {
    format!("local_storage {{ path = {path:?} }}")
}

fn named(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let has_prefix = |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix));
    files_in(dir).into_iter().filter(has_prefix).collect()
}

fn backups(dir: &Path) -> Vec<PathBuf> {
    named(dir, "consul-")
}

/// The state of the only destination; null without a leader.
fn status(agent: &Agent) -> Value {
    let answer = agent.get("/v1/operator/backups").send();
    if answer.code == 200 { answer.json()[0].take() } else { Value::Null }
}

fn last_error(agent: &Agent) -> String {
    status(agent)["LastError"].as_str().unwrap_or_default().to_owned()
}

/// Waits for a good backup that began after this call.
#[track_caller]
fn await_new_backup(agent: &Agent) {
    for _ in 0..2 {
        let before = status(agent)["Last"].take();
        wait_within(PATIENCE, "there is a new backup", || {
            let now = status(agent);
            now["Last"].is_object() && now["Last"] != before && now["LastError"] == ""
        });
    }
}

/// Writes values that do not compress, so that a backup takes a while.
fn write_megabytes(agent: &Agent, megabytes: usize) {
    let mut random = SeededRng::new(1);
    for key in 0..megabytes * 4 {
        let value: Vec<u8> = (0..1 << 16).flat_map(|_| (random.below(1 << 32) as u32).to_le_bytes()).collect();
        agent.put(format!("/v1/kv/ballast/{key}"), value).status(200);
    }
}

#[track_caller]
fn assert_restores(archive: &Path, key: &str) {
    let home = Home::dev();
    let agent = home.start();
    agent.put("/v1/snapshot", fs::read(archive).expect("the backup is there")).status(200);
    agent.get(format!("/v1/kv/{key}")).status(200);
}

#[test]
fn a_crash_during_a_backup_keeps_the_last_one() {
    let store = tempfile::tempdir().unwrap();
    let home = Home::durable().config(&every_second(1, &directory(store.path())));
    let mut agent = home.start();
    write_megabytes(&agent, 8);
    await_new_backup(&agent);
    let mut interrupted = 0;
    // A backup can end between the look and the signal.
    for _ in 0..10 {
        wait_until("a backup is being written", || !named(store.path(), PARTIAL).is_empty());
        agent.crash();
        interrupted += named(store.path(), PARTIAL).len();
        let kept = backups(store.path());
        assert!(!kept.is_empty());
        kept.iter().for_each(|backup| assert_restores(backup, "ballast/31"));
        agent = home.start();
        await_new_backup(&agent);
        if interrupted >= 2 {
            break;
        }
    }
    assert!(interrupted >= 2);

    // On a busy machine, large backups follow each other without a pause.
    agent.delete("/v1/kv/ballast?recurse").status(200);
    await_new_backup(&agent);
    wait_until("only one file is left", || files_in(store.path()).len() == 1);
}

#[test]
fn a_full_disk_keeps_the_last_backup() {
    if !can_mount() {
        return skipped(Missing::Namespaces);
    }
    let store = tempfile::tempdir().unwrap();
    let small_disk =
        ["unshare", "-rm", "sh", "-c", SMALL_DISK, "small-disk", store.path().to_str().unwrap(), "size=2m"];
    let home = Home::dev().config(&every_second(1, &directory(store.path()))).under(&small_disk);
    let agent = home.start();
    let inside = PathBuf::from(format!("/proc/{}/root{}", agent.pid, store.path().display()));
    agent.put("/v1/kv/before", "").status(200);
    await_new_backup(&agent);

    // A backup that ends meanwhile frees the space of the old one.
    let mut names = 0..;
    wait_until("a backup fails", || {
        fill(inside.join(format!("ballast-{:?}", names.next())));
        last_error(&agent).contains("no space left")
    });
    agent.put("/v1/kv/after", "").expect(200, "true");
    assert_restores(&backups(&inside)[0], "before");

    named(&inside, "ballast").iter().for_each(|ballast| fs::remove_file(ballast).unwrap());
    await_new_backup(&agent);
}

#[test]
fn the_next_leader_continues() {
    let store = tempfile::tempdir().unwrap();
    let mut servers = Fixture::servers(3).config(&every_second(0, &directory(store.path()))).start_for_faults();
    await_new_backup(&servers[0].1);
    let first = status(&servers[0].1)["Server"].take();
    servers.remove(leading(&servers)).1.crash();
    wait_until("a write succeeds", || servers[0].1.put("/v1/kv/after", "").send().code == 200);
    await_new_backup(&servers[0].1);
    assert_ne!(status(&servers[0].1)["Server"], first);
    assert_restores(backups(store.path()).last().unwrap(), "after");
}

/// Starts `snapshot agent` with its own directory.
fn snapshot_agent(agent: &Process) -> (Home, Process) {
    let home = Home::bare();
    let config = format!(
        r#"snapshot_agent {{ http_addr = "{}" token = "{ROOT}" snapshot {{ interval = "1s" }} {} }}"#,
        agent.http,
        directory(&home.data_dir())
    );
    let mut command = Command::new(env!("CARGO_BIN_EXE_curule"));
    command.args(["snapshot", "agent", "-config-file"]).arg(home.write("snapshot.hcl", &config));
    let process = home.spawn(Agent::at(agent.http, None), &command);
    (home, process)
}

#[test]
fn one_of_two_snapshot_agents_makes_backups() {
    let home = Home::durable().config(ACL);
    let server = home.start_alone();
    let servers = [(home, server)];
    let (_home, agent) = client("c1", ACL, &servers);
    wait_until("the client knows servers", || run(&agent, ROOT, &["kv", "put", "a", "1"]).0 == 0);
    let (first_home, first) = snapshot_agent(&agent);
    wait_until("the first one leads", || !backups(&first_home.data_dir()).is_empty());
    let (second_home, _second) = snapshot_agent(&agent);
    wait_until("the second one waits", || second_home.log().contains("Waiting to obtain leadership"));
    let count = backups(&first_home.data_dir()).len();
    wait_until("the first one goes on", || backups(&first_home.data_dir()).len() > count + 1);
    assert_eq!(backups(&second_home.data_dir()).len(), 0);

    assert_eq!(first.end(Signal::SIGTERM), 0);
    wait_until("the second one takes over", || !backups(&second_home.data_dir()).is_empty());
    wait_until("only its service is left, and passes", || {
        let found = agent.get("/v1/health/service/consul-snapshot").header("X-Consul-Token", ROOT).json();
        found[1].is_null() && found[0]["Checks"].as_array().is_some_and(|checks| checks.len() == 3)
    });
    let newest = backups(&second_home.data_dir()).pop().unwrap();
    assert_eq!(run(&agent, ROOT, &["kv", "put", "a", "2"]).0, 0);
    let difference = run(&agent, ROOT, &["snapshot", "diff", "-exit-code", "-kv-prefix=a", newest.to_str().unwrap()]);
    assert_eq!(difference, (2, "~ key a\n".to_owned()));
}

fn hourly(destination: &str) -> String {
    format!(r#"backups {{ snapshot {{ interval = "1h" retain = 2 }} {destination} }}"#)
}

#[track_caller]
fn last_backup(agent: &Agent) -> String {
    wait_within(PATIENCE, "there is a backup", || status(agent)["Last"].is_object());
    status(agent)["Last"]["Name"].as_str().unwrap_or_default().to_owned()
}

#[test]
fn only_a_whole_backup_of_this_cluster_counts() {
    let store = tempfile::tempdir().unwrap();
    let [home, neighbour] = [(); 2].map(|()| Home::durable().config(&hourly(&directory(store.path()))));
    let mut agent = home.start();
    let first = last_backup(&agent);
    let foreign = last_backup(&neighbour.start());
    for _ in 0..3 {
        agent.crash();
        agent = home.start();
        assert_eq!(last_backup(&agent), first);
    }
    assert_eq!(backups(store.path()).len(), 2);
    assert!(run(&agent, "", &["doctor"]).1.contains(&format!("{first}, ")));
    assert_eq!(run(&agent, "", &["snapshot", "status"]).0, 0);

    agent.crash();
    let mut bytes = fs::read(store.path().join(&first)).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(store.path().join(&first), bytes).unwrap();
    let agent = home.start();
    assert_ne!(last_backup(&agent), first);
    wait_until("the damaged one is deleted", || !store.path().join(&first).exists());
    assert!(store.path().join(foreign).exists());
}

#[test]
fn fetch_takes_the_newest_data_that_is_whole() {
    let (store, home) = (tempfile::tempdir().unwrap(), Home::dev());
    let (agent, fetched) = (home.start(), home.path().join("fetched"));
    let flag = format!("-local-path={}", store.path().display());
    let save = |key: &str| {
        agent.put(format!("/v1/kv/{key}"), "").status(200);
        assert_eq!(run(&agent, "", &["snapshot", "agent", "-interval=0", &flag]).0, 0);
        backups(store.path()).pop().unwrap()
    };
    let (ahead, good, flipped, cut) = (save("ahead"), save("good"), save("flipped"), save("cut"));
    fs::rename(ahead, store.path().join("consul-4000000000000000000.snap")).unwrap();
    let [mut bytes, whole] = [&flipped, &cut].map(|path| fs::read(path).unwrap());
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(flipped, bytes).unwrap();
    fs::write(cut, &whole[..whole.len() / 2]).unwrap();

    let (code, said) = run(&agent, "", &["snapshot", "fetch", &flag, fetched.to_str().unwrap()]);
    assert!(code == 0 && said.matches("Skipping").count() == 2, "{said}");
    assert_eq!(fs::read(&fetched).unwrap(), fs::read(good).unwrap());
    assert_restores(&fetched, "good");
}

#[test]
fn the_backups_of_format_8_are_listed_and_fetched() {
    let (store, home) = (tempfile::tempdir().unwrap(), Home::dev());
    let (agent, fetched) = (home.start(), home.path().join("fetched"));
    let (name, flag) = ("consul-1790000000000000000.snap", format!("-local-path={}", store.path().display()));
    fs::write(store.path().join(name), include_bytes!("../../formats/format_8/archive.snap")).unwrap();
    assert!(run(&agent, "", &["snapshot", "list", &flag]).1.contains(name));
    assert!(run(&agent, "", &["snapshot", "list", &format!("{flag}/typo")]).1.contains("does not exist"));
    assert_eq!(run(&agent, "", &["snapshot", "fetch", &flag, fetched.to_str().unwrap()]).0, 0);
    assert_restores(&fetched, "app/a");
}

#[test]
fn a_failing_destination_costs_the_other_nothing() {
    let (store, home) = (tempfile::tempdir().unwrap(), Home::dev());
    let agent = home.start();
    let (files, broken) = (Home::bare(), home.write("file", ""));
    let places = [store.path(), &broken].map(|path| conformance::json!({"path": path}));
    let config = conformance::json!({"snapshot_agent": {
        "http_addr": agent.http, "snapshot": {"max_failures": 1}, "backup_destinations": {"local_storage": places},
    }});
    let mut command = Command::new(env!("CARGO_BIN_EXE_curule"));
    command.args(["snapshot", "agent", "-config-file"]).arg(files.write("snapshot.json", &config.to_string()));
    let _process = files.spawn(Agent::at(agent.http, None), &command);
    wait_within(PATIENCE, "it has tried again", || files.log().matches("Giving up leadership").count() > 1);
    assert_eq!(backups(store.path()).len(), 1);
    assert_eq!(agent.get("/v1/health/service/consul-snapshot?passing").json(), conformance::json!([]));
}

#[test]
fn a_backup_that_hangs_is_overdue() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let bucket = format!(
        r#"aws_storage {{ s3_bucket = "b" s3_region = "r" s3_endpoint = "http://{}" s3_force_path_style = true
           access_key_id = "key" secret_access_key = "secret" }}"#,
        silent.local_addr().unwrap()
    );
    let home = Home::durable().config(&every_second(1, &bucket));
    let agent = home.start();
    wait_until("the backup is overdue", || status(&agent)["Overdue"] == true);
    let (code, said) = run(&agent, "", &["snapshot", "status"]);
    assert!(code == 2 && said.contains("the next backup is overdue"), "{said}");
}

#[test]
fn a_wrong_setting_stops_the_server() {
    let config = every_second(1, r#"local_storage { path = "." } encryption { age_recipients = ["nobody"] }"#);
    assert!(Home::dev().config(&config).refused().contains("age_recipients[0] is not a public key"));
}
