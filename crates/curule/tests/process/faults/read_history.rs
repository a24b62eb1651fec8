//! Checks a history of reads and writes over HTTP, with the response cache in use, and through client agents that share
//! calls and reuse responses. The simulator has none of these.
//!
//! One writer counts a version up, in a key and in a service's port at once. Such a history is linearizable if no
//! operation has a lower version than one that ended before it began, and no read is ahead of the writer.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use conformance::{Agent, json};

use crate::fixture::{Fixture, leading};
use crate::harness::{Home, wait_until};

const VERSIONS: u64 = 12;
/// Paths, with the place of the version in their responses. The first is never answered from the cache.
const READS: [(&str, &str); 7] = [
    ("/v1/catalog/service/web?near=a", "/0/ServicePort"),
    ("/v1/kv/version?index=0", "/0/Flags"),
    ("/v1/kv/version?recurse", "/0/Flags"),
    ("/v1/health/service/web?passing", "/0/Service/Port"),
    ("/v1/health/service/web?index=1", "/0/Service/Port"),
    ("/v1/kv/version?recurse&index=1", "/0/Flags"),
    ("/v1/catalog/service/web?index=0", "/0/ServicePort"),
];

/// Each version also deletes many keys, so that the server takes longer to invalidate its cache.
fn write(agent: &Agent, version: u64, begun: &AtomicU64) {
    for batch in 0..16 {
        let keys = (0..128).map(|at| json!({"KV": {"Verb": "set", "Key": format!("bulk/{batch}/{at}")}}));
        agent.put_json("/v1/txn", &keys.collect()).status(200);
    }
    let operations = json!([
        {"KV": {"Verb": "delete-tree", "Key": "bulk/"}},
        {"KV": {"Verb": "set", "Key": "version", "Flags": version}},
        // This makes the listing large, so that it is sent as changes.
        {"KV": {"Verb": "set", "Key": "version/padding", "Value": "abcd".repeat(10_000)}},
        {"Service": {"Verb": "set", "Node": "a", "Service": {"ID": "web", "Service": "web", "Port": version}}},
    ]);
    begun.store(version, SeqCst);
    agent.put_json("/v1/txn", &operations).status(200);
}

/// Reads each cached path after the uncached one. `ended` is the highest version of all operations that have ended.
fn check_reads(agent: &Agent, mode: &str, begun: &AtomicU64, ended: &AtomicU64) {
    for (path, place) in READS[1..].iter().flat_map(|cached| [READS[0], *cached]) {
        let oldest = ended.load(SeqCst);
        let response = agent.get(format!("{path}{mode}")).json();
        let version = response.pointer(place).and_then(serde_json::Value::as_u64).expect("it has a version");
        let allowed = oldest..=begun.load(SeqCst);
        assert!(allowed.contains(&version), "{path}{mode} has version {version}, not one of {allowed:?}");
        ended.fetch_max(version, SeqCst);
    }
}

#[test]
fn default_reads_are_linearizable_and_stale_reads_never_go_back() {
    let cluster = Fixture::servers(3).clients(2).start();
    let servers = &cluster.servers;
    let [client, other_client] = [0, 1].map(|at| &cluster.clients[at].1);
    client.put_json("/v1/catalog/register", &json!({"Node": "a", "Address": "127.0.0.9"})).status(200);

    let at = leading(servers);
    let (leader, follower) = (&servers[at].1, &servers[(at + 1) % 3].1);
    let [begun, ended, ended_on_follower] = &[1; 3].map(AtomicU64::new);
    let rounds = &[0; 5].map(AtomicU64::new);
    write(leader, 1, begun);
    wait_until("the follower has a version", || follower.get("/v1/kv/version?stale").send().code == 200);
    std::thread::scope(|scope| {
        let writer = std::sync::Arc::new(scope.spawn(|| {
            for version in 2..=VERSIONS {
                write(leader, version, begun);
                ended.fetch_max(version, SeqCst);
                wait_until("each reader has judged a round for each version", || {
                    rounds.iter().all(|rounds| rounds.load(SeqCst) >= version)
                });
            }
        }));
        // Two readers at the same client agent make it share calls.
        let linearizable = [leader, client, client, other_client].map(|agent| (agent, "", ended));
        let readers = linearizable.into_iter().chain([(follower, "&stale", ended_on_follower)]);
        for ((agent, mode, ended), rounds) in readers.zip(rounds) {
            let writer = std::sync::Arc::clone(&writer);
            scope.spawn(move || {
                while !writer.is_finished() {
                    check_reads(agent, mode, begun, ended);
                    rounds.fetch_add(1, SeqCst);
                }
            });
        }
    });
    assert_eq!(ended.load(SeqCst), VERSIONS);
}

#[test]
#[should_panic(expected = "has version 1, not one of 2..=2")]
fn a_read_that_goes_back_is_found() {
    let agent = Home::dev().start();
    agent.put_json("/v1/catalog/register", &json!({"Node": "a", "Address": "127.0.0.9"})).status(200);
    let [begun, ended] = &[0; 2].map(AtomicU64::new);

    write(&agent, 2, begun);
    check_reads(&agent, "", begun, ended);

    write(&agent, 1, &AtomicU64::new(0));
    check_reads(&agent, "", begun, ended);
}
