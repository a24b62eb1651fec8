//! Blocking queries notice that an archive was restored, no matter when the next request comes.

use std::time::Duration;

use conformance::Agent;

use crate::harness::Home;

/// Continues a query with an index from before the restore. The response comes at once, and the next request waits.
fn check(agent: &Agent, path: &str, seen: u64) {
    let answer = agent.get(format!("{path}?index={seen}&wait=20s")).send();
    assert!(answer.took < Duration::from_secs(10), "{path} was answered after {:?}", answer.took);
    assert!(answer.index() > seen, "{path}: the index {seen} became {}", answer.index());
    let index = answer.index();
    let again = agent.get(format!("{path}?index={index}&wait=10ms")).send();
    assert_eq!(again.index(), index, "{path}");
}

#[test]
fn an_old_index_is_answered_at_once() {
    let home = Home::durable();
    let agent = home.start();
    agent.put("/v1/kv/app", "old").expect(200, "true");
    let archive = agent.get("/v1/snapshot").status(200).body;
    for number in 0..20 {
        agent.put("/v1/kv/app", format!("new {number}")).expect(200, "true");
    }
    let paths =
        ["/v1/kv/app", "/v1/kv/nothing", "/v1/catalog/services", "/v1/health/service/consul", "/v1/session/list"];
    let seen = paths.map(|path| agent.get(path).send().index());
    agent.put("/v1/snapshot", &archive).expect(200, "");
    for (path, seen) in paths.into_iter().zip(seen) {
        check(&agent, path, seen);
    }
    agent.get("/v1/kv/app?raw").expect(200, "old");
    let (served, this) = (agent.get("/v1/kv/app").send().index(), agent.get("/v1/agent/self").json());
    assert!(this["Stats"]["raft"]["applied_index"].as_str().unwrap().parse::<u64>().unwrap() >= served);
    let entry = agent.get("/v1/kv/app").json();
    let modified = entry[0]["ModifyIndex"].as_u64().expect("it is a number");
    assert!(modified < seen[0], "the entry keeps its own index, which check-and-set compares");
    agent.crash();
    // The same is true after a restart.
    let agent = home.start();
    for (path, seen) in paths.into_iter().zip(seen) {
        check(&agent, path, seen);
    }
}
