//! A data directory and an archive of format 2 must load completely.
//!
//! A version without a service mesh restored a Consul archive, and carried its CA, a route and the virtual IP of `db`
//! along as opaque records. Then it stored two keys with unusual names, and the mesh service `api` with an intention.

use conformance::Agent;

use crate::formats::old_formats::{open_directory, restore_archive};
use crate::harness::wait_until;

const ARCHIVE: &[u8] = include_bytes!("format_2/archive.snap");
const TRUST_DOMAIN: &str = "a14fd4bd-dc4b-dc11-c92d-bd784dfae3f6.consul";

fn check(agent: &Agent) {
    agent.get("/v1/kv/caf%E9?raw").expect(200, "v");
    agent.get("/v1/kv/space%20?raw").expect(200, "v");
    agent.get("/v1/config/tcp-route/r").status(200);
    assert_eq!(agent.get("/v1/connect/ca/roots").json()["TrustDomain"], TRUST_DOMAIN);
    agent.get("/v1/agent/connect/ca/leaf/web").status(200);
    for (service, virtual_ip) in [("db", "240.0.0.1"), ("api", "240.0.0.2")] {
        let decision = agent.get(format!("/v1/connect/intentions/check?source=web&destination={service}")).json();
        assert_eq!(decision["Allowed"], false, "{service}");
        wait_until("the service has its virtual IP", || {
            agent.get(format!("/v1/discovery-chain/{service}")).json()["Chain"]["AutoVirtualIPs"][0] == virtual_ip
        });
    }
}

#[test]
fn a_data_directory_opens() {
    open_directory("formats/format_2/data.tar.gz", check);
}

#[test]
fn an_archive_is_restored() {
    restore_archive(ARCHIVE, check);
}
