//! A data directory and an archive of format 12 must load completely. The snapshot and the log have receipts of a client
//! agent's writes, and services without timelines.

use conformance::{Agent, json};

use crate::formats::old_formats::{open_directory, restore_archive};
use crate::harness::wait_until;

const ARCHIVE: &[u8] = include_bytes!("format_12/archive.snap");

fn check(agent: &Agent) {
    agent.get("/v1/kv/app/a?raw").expect(200, "archived");
    assert_eq!(agent.get("/v1/health/checks/db").json()[0]["Status"], "warning");

    wait_until("the timeline says that the service is older", || {
        let timeline = agent.get("/v1/service-history/db").send();
        timeline.code == 200 && timeline.json()["Notes"].to_string().contains("The service is older")
    });
    assert_eq!(agent.get("/v1/service-history/db").json()["Entries"], json!([]));
}

#[test]
fn a_data_directory_opens() {
    open_directory("formats/format_12/data.tar.gz", |agent| {
        check(agent);
        agent.get("/v1/kv/app/b?raw").expect(200, "later");
        assert_eq!(agent.get("/v1/agent/services").json()["web"]["Port"], 80);
    });
}

#[test]
fn an_archive_is_restored() {
    restore_archive(ARCHIVE, check);
}
