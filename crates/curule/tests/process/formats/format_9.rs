//! A data directory and an archive of format 9 must load completely. They have the check of a service without an agent.

use conformance::{Agent, json};

use crate::formats::old_formats::{open_directory, restore_archive};

const ARCHIVE: &[u8] = include_bytes!("format_9/archive.snap");

fn check(agent: &Agent) {
    agent.get("/v1/kv/app/a?raw").expect(200, "archived");

    let definition = agent.get("/v1/health/checks/db").json()[0]["Definition"].take();
    assert_eq!(definition["Header"], json!({"Authorization": ["secret"]}));
    assert!(definition["FailuresBeforeCritical"].is_null(), "that release has ignored the threshold: {definition}");
}

#[test]
fn a_data_directory_opens() {
    open_directory("formats/format_9/data.tar.gz", |agent| {
        check(agent);
        agent.get("/v1/kv/app/b?raw").expect(200, "later");
        assert_eq!(agent.get("/v1/agent/services").json()["web"]["Port"], 80);
    });
}

#[test]
fn an_archive_is_restored() {
    restore_archive(ARCHIVE, check);
}
