//! A data directory and an archive of format 3 must load completely.
//!
//! The directory has a snapshot and a log after it. Each holds a key, and a router with a pattern that Envoy rejects.
//! A user can no longer write such a router.

use conformance::Agent;
use state::Level;

use crate::formats::old_formats::{open_directory, restore_archive};
use crate::harness::wait_until;

const ARCHIVE: &[u8] = include_bytes!("format_3/archive.snap");
const TRUST_DOMAIN: &str = "14915864-d282-400e-ba49-3931ab7f3d16.consul";

fn check(agent: &Agent) {
    agent.get("/v1/kv/before?raw").expect(200, "one");
    agent.get("/v1/kv/after?raw").expect(200, "two");
    for service in ["web", "shop"] {
        let router = agent.get(format!("/v1/config/service-router/{service}")).json();
        assert_eq!(router["Routes"][0]["Match"]["HTTP"]["PathRegex"], "/(?!admin).*");
    }
    assert_eq!(agent.get("/v1/query/geo-db/execute").json()["Nodes"][0]["Service"]["Port"], 5432);
    assert_eq!(agent.get("/v1/connect/ca/roots").json()["TrustDomain"], TRUST_DOMAIN);
    wait_until("the level has risen", || {
        agent.get("/v1/agent/self").json()["Stats"]["curule"]["feature_level"] == Level::LATEST.to_string()
    });
}

#[test]
fn a_data_directory_opens() {
    open_directory("formats/format_3/data.tar.gz", check);
}

#[test]
fn an_archive_is_restored() {
    restore_archive(ARCHIVE, check);
}
