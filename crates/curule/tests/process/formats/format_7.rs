//! A data directory and an archive of format 7 must load completely. Two sessions hold a lock each, and name their
//! checks in upper case. One of the checks has failed, which did not end its session in that format.

use conformance::Agent;

use crate::formats::old_formats::{open_directory, restore_archive};
use crate::harness::wait_until;

const ARCHIVE: &[u8] = include_bytes!("format_7/archive.snap");

fn is_locked(agent: &Agent, check: &str) -> bool {
    agent.get(format!("/v1/kv/locks/{check}")).json()[0]["Session"].is_string()
}

fn check(agent: &Agent) {
    agent.get("/v1/kv/app/a?raw").expect(200, "two");
    assert_eq!(agent.get("/v1/kv-history/app/a").json()[1]["Value"], "b25l");
    assert_eq!(agent.get("/v1/kv/lease").json()[0]["TTL"], "24h0m0s");
    assert!(is_locked(agent, "alive"));
}

#[test]
fn a_data_directory_opens() {
    open_directory("formats/format_7/data.tar.gz", |agent| {
        wait_until("level 8 has ended the session of the failed check", || !is_locked(agent, "failed"));
        check(agent);
        assert_eq!(agent.get("/v1/agent/services").json()["web"]["Port"], 80);
        let heartbeat = agent.get("/v1/agent/checks").json()["heartbeat"].take();
        assert!(heartbeat["Status"] == "passing" && heartbeat["Output"] == "fine", "{heartbeat}");
    });
}

#[test]
fn an_archive_is_restored() {
    restore_archive(ARCHIVE, |agent| {
        check(agent);
        agent.put("/v1/catalog/deregister", r#"{"Node": "external", "CheckID": "alive"}"#).status(200);
        assert!(!is_locked(agent, "alive"));
    });
}
