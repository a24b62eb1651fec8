//! A cluster with the recorded data of the last release is upgraded one server at a time, under writes.
//!
//! `max_feature_level` stands in for the old binary. `cargo xtask upgrade` builds the real one.

use conformance::Agent;
use nix::sys::signal::Signal;
use state::Level;

use crate::faults::ledger::assert_no_write_is_lost;
use crate::fixture::{self, FAST, Member, server_home, this};
use crate::harness::{unpack, wait_until};

const RECORDED: Level = Level::RECEIPTS;

#[test]
fn the_level_rises_with_the_last_server_and_no_write_is_lost() {
    let held = format!("{FAST}max_feature_level = {RECORDED}");
    let home = server_home("old", &held, &[]);
    unpack("formats/format_12/data.tar.gz", &home.data_dir());
    let first = home.start();

    let mut servers = Vec::from(["s2", "s3"].map(|name| fixture::server(name, &held, &[], &[&first])));
    servers.push((home, first));
    let (_home, client) = fixture::client("c1", FAST, &servers);

    assert_no_write_is_lost(&[&client], |await_writes| {
        for _ in 0..servers.len() {
            await_three_voters(&client, RECORDED);

            let upgraded = upgrade(servers.remove(0));
            servers.push(upgraded);
            await_writes();
        }
    });

    await_three_voters(&client, Level::LATEST);
    for (_, server) in &servers {
        server.get("/v1/kv/app/a?raw&stale").expect(200, "archived");
        server.get("/v1/kv/app/b?raw&stale").expect(200, "later");
    }
}

fn await_three_voters(agent: &Agent, level: Level) {
    wait_until(&format!("three healthy servers vote at level {level}"), || {
        let state = agent.get("/v1/operator/autopilot/state").send();
        state.code == 200 && state.json()["FailureTolerance"] == 1 && state.json()["FeatureLevel"] == level.0
    });
}

/// The server keeps its addresses.
fn upgrade((home, process): Member) -> Member {
    let member = this(&process)["Member"].take();
    process.end(Signal::SIGTERM);

    let home = home
        .config(&format!("max_feature_level = {}", Level::LATEST))
        .flag(format!("-serf-lan-port={}", member["Port"]))
        .flag(format!("-server-port={}", member["Tags"]["port"].as_str().expect("a server names its port")));
    let process = home.start();
    (home, process)
}
