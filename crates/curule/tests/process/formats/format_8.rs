//! A data directory and an archive of format 8 must load completely. The archive was restored while the cluster had a
//! second server, so the log holds it in compressed pieces.

use conformance::Agent;

use crate::formats::old_formats::{open_directory, restore_archive};

const ARCHIVE: &[u8] = include_bytes!("format_8/archive.snap");

fn check(agent: &Agent) {
    agent.get("/v1/kv/app/a?raw").expect(200, "archived");
    assert!(agent.get("/v1/kv/lock").json()[0]["Session"].is_string());
}

#[test]
fn a_data_directory_opens() {
    open_directory("formats/format_8/data.tar.gz", |agent| {
        check(agent);
        agent.get("/v1/kv/app/b?raw").expect(200, "later");
        assert_eq!(agent.get("/v1/agent/services").json()["web"]["Port"], 80);
        let heartbeat = agent.get("/v1/agent/checks").json()["heartbeat"].take();
        assert!(heartbeat["Status"] == "passing" && heartbeat["Output"] == "fine", "{heartbeat}");
    });
}

#[test]
fn an_archive_is_restored() {
    restore_archive(ARCHIVE, check);
}
