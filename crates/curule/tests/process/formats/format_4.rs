//! A data directory and an archive of format 4 must load completely. The directory has a snapshot and a log after it.

use conformance::Agent;
use state::Level;

use crate::formats::old_formats::{open_directory, restore_archive};
use crate::harness::wait_until;

const ARCHIVE: &[u8] = include_bytes!("format_4/archive.snap");
const TRUST_DOMAIN: &str = "ae8e98d5-7847-4b71-92c0-5089d903d705.consul";
const SESSION: &str = "a677bd18-1b48-42c5-b818-2e6a82e8095b";

fn check(agent: &Agent) {
    agent.get("/v1/kv/before?raw").expect(200, "one");
    assert_eq!(agent.get("/v1/kv/after").json()[0]["Session"], SESSION);
    assert_eq!(agent.get("/v1/catalog/connect/db").json()[0]["ServicePort"], 5432);
    assert_eq!(agent.get("/v1/connect/intentions/check?source=web&destination=db").json()["Allowed"], false);
    assert_eq!(agent.get("/v1/connect/ca/roots").json()["TrustDomain"], TRUST_DOMAIN);
    wait_until("the level has risen", || {
        agent.get("/v1/agent/self").json()["Stats"]["curule"]["feature_level"] == Level::LATEST.to_string()
    });
}

#[test]
fn a_data_directory_opens() {
    open_directory("formats/format_4/data.tar.gz", check);
}

#[test]
fn an_archive_is_restored() {
    restore_archive(ARCHIVE, check);
}
