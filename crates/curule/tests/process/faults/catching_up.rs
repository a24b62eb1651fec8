//! A server that has just started does not know how much of its log is committed. Until it has caught up, it refuses
//! all reads, even stale ones: an error is better than a part of the state, especially for a backup.

use conformance::{Agent, base64};

use crate::fixture::{Fixture, all_know_the_leader, lan, leading};
use crate::harness::{Home, Process, wait_until};

/// Frequent snapshots, so that a restarted server has an old state rather than none.
const SNAPSHOTS: &str = r#"raft_snapshot_threshold = 20  raft_snapshot_interval = "1s""#;
const KEYS: usize = 60;

fn write(agent: &Agent, value: &str) {
    for number in 0..KEYS {
        agent.put(format!("/v1/kv/k/{number}"), value).expect(200, "true");
    }
}

/// The values of all keys, or `None` when the read was refused.
fn read(agent: &Agent, mode: &str) -> Option<Vec<String>> {
    let answer = agent.get(format!("/v1/kv/k/?recurse&{mode}")).send();
    if answer.code == 500 {
        return None;
    }
    let rows = if answer.code == 404 { Vec::new() } else { answer.json().as_array().cloned().unwrap_or_default() };
    Some(rows.iter().filter_map(|row| row["Value"].as_str().map(str::to_owned)).collect())
}

fn all(value: &str) -> Vec<String> {
    vec![base64(value); KEYS]
}

fn restart(homes: Vec<Home>, servers: &mut Vec<(Home, Process)>) {
    for home in homes {
        // The ports change with each start.
        let home = match servers.first() {
            Some((_, other)) => home.flag(format!("-retry-join={}", lan(other))),
            None => home,
        };
        let process = home.start_alone();
        servers.push((home, process));
    }
}

#[test]
fn a_survivor_saves_snapshots_only_with_loaded_state() {
    let mut servers = Fixture::servers(3).config(SNAPSHOTS).start_for_faults();
    write(&servers[leading(&servers)].1, "v");
    wait_until("all have everything", || servers.iter().all(|(_, agent)| read(agent, "stale") == Some(all("v"))));
    let mut homes = Vec::new();
    for (home, process) in servers.drain(1..) {
        process.crash();
        homes.push(home);
    }
    // The majority is lost: the survivor still has it all.
    let (home, survivor) = servers.remove(0);
    assert_eq!(read(&survivor, "stale"), Some(all("v")));
    let archive = survivor.get("/v1/snapshot?stale").status(200).body;
    let elsewhere = Home::dev();
    let copy = elsewhere.start();
    copy.put("/v1/snapshot", &archive).expect(200, "");
    assert_eq!(read(&copy, ""), Some(all("v")));

    survivor.crash();
    let survivor = home.start_alone();
    assert_eq!(read(&survivor, "stale"), None);
    survivor.get("/v1/snapshot?stale").status(500);
    servers.push((home, survivor));
    restart(homes, &mut servers);
    // The first response is complete.
    for (_, agent) in &servers {
        let mut found = None;
        wait_until("it has caught up", || {
            found = read(agent, "stale");
            found.is_some()
        });
        assert_eq!(found, Some(all("v")));
    }
}

#[test]
fn no_older_state_is_served_after_a_full_restart() {
    let mut servers = Fixture::servers(3).config(SNAPSHOTS).start_for_faults();
    let mut homes = Vec::new();
    for round in 0..3 {
        let value = format!("round {round}");
        all_know_the_leader(&servers);
        write(&servers[leading(&servers)].1, &value);
        for (home, process) in servers.drain(..) {
            process.crash();
            homes.push(home);
        }
        restart(std::mem::take(&mut homes), &mut servers);
        for mode in ["", "stale", "consistent"] {
            for (_, agent) in &servers {
                let mut found = None;
                wait_until("there is an answer", || {
                    found = read(agent, mode);
                    found.is_some()
                });
                assert_eq!(found, Some(all(&value)), "{mode}");
            }
        }
    }
}
