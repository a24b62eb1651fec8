//! A data directory and an archive of format 5 must load completely. They have a peering from an archive of Consul 1.16.3,
//! which that format kept without reading it.

use conformance::Agent;

use crate::faults::peering::await_state;
use crate::formats::old_formats::{open_directory, restore_archive};

const ARCHIVE: &[u8] = include_bytes!("format_5/archive.snap");

fn check(agent: &Agent) {
    await_state(agent, "far", "PENDING");
    agent.get("/v1/kv/before?raw").expect(200, "one");
    agent.get("/v1/kv/after?raw").expect(200, "two");
    assert_eq!(agent.get("/v1/catalog/service/db?peer=far").json()[0]["ServicePort"], 5432);
    assert_eq!(agent.get("/v1/catalog/service/db").json(), serde_json::json!([]));
}

#[test]
fn a_data_directory_opens() {
    open_directory("formats/format_5/data.tar.gz", check);
}

#[test]
fn an_archive_is_restored() {
    restore_archive(ARCHIVE, check);
}
