//! Which reads a server answers from its own state, with and without a leader.

use crate::clusters::streams::Stream;
use crate::fixture::{Fixture, leading};
use crate::harness::wait_until;

const CONFIG: &str = r#"discovery_max_stale = "1h" performance { rpc_hold_timeout = "1s" }"#;
const LOOKUP: &str = "/v1/health/service/consul";

#[test]
fn a_follower_answers_within_max_stale_and_from_its_cache() {
    let mut servers = Fixture::servers(2).config(CONFIG).start_for_faults();
    let (_home, leader) = servers.remove(leading(&servers));
    let follower = &servers[0].1;
    let mode = |query| {
        follower.get(format!("{LOOKUP}{query}")).status(200).header("X-Consul-Effective-Consistency").to_owned()
    };
    assert_eq!(["", "?max_stale=1h", "?max_stale=1ns"].map(mode), ["stale", "stale", "leader"]);

    leader.crash();
    wait_until("it has no leader", || follower.get("/v1/status/leader").json() == "");
    let code = |query| follower.get(format!("{LOOKUP}{query}")).send().code;
    assert_eq!(["", "?max_stale=1h", "?cached", "?max_stale=1ms", "?leader"].map(code), [200, 200, 200, 500, 500]);
}

#[test]
fn only_a_stale_stream_begins_without_a_leader() {
    let mut servers = Fixture::servers(2).config(CONFIG).start_for_faults();
    let (_home, leader) = servers.remove(leading(&servers));
    let follower = &servers[0].1;

    leader.crash();
    assert_eq!(Stream::request(follower, "prefix=a&stale", "", "").event()["Event"], "synced");
    follower.get("/v1/watch?prefix=a").expect(500, "No cluster leader");
}
