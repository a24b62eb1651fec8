//! Settings about agents that go away and come back.

use nix::sys::signal::Signal;

use crate::fixture::{Fixture, client};
use crate::harness::{Home, wait_until};

#[test]
fn a_server_that_was_down_for_too_long_does_not_start() {
    let home = Home::durable();
    let old = r#"{"last_seen_unix":1000000000}"#;
    let file = home.write("data/server_metadata.json", old);
    assert!(home.refused().contains("more than the configured server_rejoin_age_max (168h0m0s)"));
    let home = home.config(r#"server_rejoin_age_max = "1000000h""#);
    let server = home.start();
    wait_until("the time is updated", || std::fs::read_to_string(&file).is_ok_and(|text| text != old));
    server.crash();
    home.write("config1.hcl", "");
    home.start().crash();
    home.write("data/server_metadata.json", "");
    home.start();
}

#[test]
fn after_any_pause_a_server_starts_only_if_it_has_no_peers() {
    let long_ago = r#"{"last_seen_unix":1000000000}"#;

    let home = Home::durable();
    let server = home.start();
    server.put("/v1/kv/kept", "value").status(200);
    server.crash();
    home.write("data/server_metadata.json", long_ago);
    home.start().get("/v1/kv/kept?raw").expect(200, "value");

    let mut servers = Fixture::servers(2).start_for_faults();
    let (home, server) = servers.pop().unwrap();
    server.crash();
    home.write("data/server_metadata.json", long_ago);
    assert!(home.refused().contains("server_rejoin_age_max"));
}

#[test]
fn a_node_id_can_be_derived_from_the_host() {
    let id = |flag: &str| Home::dev().flag(flag).start().get("/v1/agent/self").json()["Config"]["NodeID"].clone();
    let derived = id("-disable-host-node-id=false");
    assert_eq!(id("-disable-host-node-id=false"), derived);
    assert_ne!(id("-disable-host-node-id=true"), derived);
}

#[test]
fn a_server_sees_the_reconnect_timeout_of_a_client_and_drains_for_it() {
    let home = Home::durable().config(r#"leave_on_terminate = true performance { leave_drain_time = "1h" }"#);
    let server = home.start();
    let servers = [(home, server)];
    let _client = client("c1", r#"advertise_reconnect_timeout = "90s""#, &servers);
    let [(home, server)] = servers;
    wait_until("the tag is there", || server.get("/v1/agent/members").send().text().contains(r#""rc_tm":"1m30s""#));
    server.signal(Signal::SIGTERM);
    wait_until("the server drains", || home.log().contains("drain_time=1h0m0s"));
    server.get("/v1/catalog/nodes?stale").status(200);
    assert_eq!(server.end(Signal::SIGTERM), 1, "a second signal ends the wait");
}
