//! A data directory and an archive of format 13 must load completely. Their timelines have a folded crash loop, and a
//! password in a check's output.

use conformance::{Agent, json};

use crate::formats::old_formats::{open_directory, restore_archive};

const ARCHIVE: &[u8] = include_bytes!("format_13/archive.snap");

fn check(agent: &Agent) {
    agent.get("/v1/kv/app/a?raw").expect(200, "archived");

    let timeline = agent.get("/v1/service-history/db").status(200).json();
    let folded = &timeline["Entries"][1];
    assert_eq!([&folded["Event"], &folded["Count"]], [&json!("flapping"), &json!(8)]);
    assert_eq!(folded["Check"]["Output"], "me:<hidden>@tcp(db)");
}

#[test]
fn a_data_directory_opens() {
    open_directory("formats/format_13/data.tar.gz", |agent| {
        check(agent);
        agent.get("/v1/kv/app/b?raw").expect(200, "later");
        assert_eq!(agent.get("/v1/agent/services").json()["web"]["Port"], 80);
    });
}

#[test]
fn an_archive_is_restored() {
    restore_archive(ARCHIVE, check);
}
