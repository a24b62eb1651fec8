//! A data directory and an archive of format 14 must load completely. The server has moved once, which at that level
//! has not changed the ID of its history.

use conformance::Agent;

use crate::formats::old_formats::{open_directory, restore_archive};

const ARCHIVE: &[u8] = include_bytes!("format_14/archive.snap");

fn check(agent: &Agent) {
    agent.get("/v1/kv/app/a?raw").expect(200, "archived");
    agent.get("/v1/service-history/db").status(200).contains("db-1");
}

#[test]
fn a_data_directory_opens() {
    open_directory("formats/format_14/data.tar.gz", |agent| {
        check(agent);
        agent.get("/v1/kv/app/b?raw").expect(200, "later");
        assert_eq!(agent.get("/v1/agent/services").json()["web"]["Port"], 80);
    });
}

#[test]
fn an_archive_is_restored() {
    restore_archive(ARCHIVE, check);
}
