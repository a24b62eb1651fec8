//! A data directory and an archive of format 6 must load completely. `app/b` was written with `?ttl=1s`, which that
//! format ignored.

use conformance::Agent;

use crate::faults::peering::await_state;
use crate::formats::old_formats::{open_directory, restore_archive};

const ARCHIVE: &[u8] = include_bytes!("format_6/archive.snap");

fn check(agent: &Agent) {
    await_state(agent, "far", "PENDING");
    agent.put("/v1/kv-retention/app/", "").expect(200, "true");
    let before = agent.get("/v1/kv/app/?recurse").send().index();
    agent.delete("/v1/kv/app/?recurse").expect(200, "true");
    agent.put(format!("/v1/kv-rollback/app/?recurse&to={before}"), "").status(200);
    agent.get("/v1/kv/app/a?raw").expect(200, "one");
    let entry = agent.get("/v1/kv/app/b").json()[0].take();
    assert!(entry["Flags"] == 7 && entry["TTL"].is_null(), "{entry}");
}

#[test]
fn a_data_directory_opens() {
    open_directory("formats/format_6/data.tar.gz", check);
}

#[test]
fn an_archive_is_restored() {
    restore_archive(ARCHIVE, check);
}
