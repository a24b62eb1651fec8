//! A data directory and an archive of format 10 must load completely. They have an external check with a threshold.

use conformance::Agent;

use crate::formats::old_formats::{open_directory, restore_archive};

const ARCHIVE: &[u8] = include_bytes!("format_10/archive.snap");

fn check(agent: &Agent) {
    agent.get("/v1/kv/app/a?raw").expect(200, "archived");
    assert_eq!(agent.get("/v1/health/checks/db").json()[0]["Definition"]["FailuresBeforeCritical"], 3);
}

#[test]
fn a_data_directory_opens() {
    open_directory("formats/format_10/data.tar.gz", |agent| {
        check(agent);
        agent.get("/v1/kv/app/b?raw").expect(200, "later");
        assert_eq!(agent.get("/v1/agent/services").json()["web"]["Port"], 80);
    });
}

#[test]
fn an_archive_is_restored() {
    restore_archive(ARCHIVE, check);
}
