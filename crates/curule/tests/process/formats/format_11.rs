//! A data directory and an archive of format 11 must load completely. They have an expelled host, which a restore leaves out.

use conformance::Agent;

use crate::formats::old_formats::{open_directory, restore_archive};

const ARCHIVE: &[u8] = include_bytes!("format_11/archive.snap");

fn check(agent: &Agent) {
    agent.get("/v1/kv/app/a?raw").expect(200, "archived");
}

#[test]
fn a_data_directory_opens() {
    open_directory("formats/format_11/data.tar.gz", |agent| {
        check(agent);
        agent.get("/v1/kv/app/b?raw").expect(200, "later");
        assert_eq!(agent.get("/v1/operator/cluster").json()["Expelled"][0]["Node"], "gone");
        assert_eq!(agent.get("/v1/agent/services").json()["web"]["Port"], 80);
    });
}

#[test]
fn an_archive_is_restored() {
    restore_archive(ARCHIVE, check);
}
