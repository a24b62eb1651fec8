//! DNS while a cluster has no leader: known names are answered, and unknown ones do not get NXDOMAIN.

use nix::sys::signal::Signal;

use crate::fixture::{Fixture, leading};
use crate::harness::wait_until;

const SERVICE: &str = "kept.service.consul";

#[test]
fn names_do_not_vanish_with_the_leader() {
    let mut servers = Fixture::servers(3).start_for_faults();
    let leader = leading(&servers);
    let service = r#"{"Node": "far", "Address": "10.0.0.9", "Service": {"Service": "kept"}}"#;
    servers[leader].1.put("/v1/catalog/register", service).status(200);
    let found = ["kept.service.consul. 0 A 10.0.0.9"];
    for (_, server) in &servers {
        wait_until("all servers know the service", || server.dig(SERVICE, "A").ask().answer == found);
    }
    // Only one of the three servers remains.
    let (_, last) = servers.remove((leader + 1) % 3);
    let mut homes = Vec::new();
    for (home, server) in servers {
        server.end(Signal::SIGKILL);
        homes.push(home);
    }
    wait_until("it has no leader", || last.get("/v1/status/leader").send().text() == "\"\"");
    assert_eq!(last.dig(SERVICE, "A").ask().answer, found);
    assert_eq!(last.dig("9.0.0.10.in-addr.arpa", "PTR").ask().answer.len(), 1);
    // A restarted server cannot know what was committed, so it must not deny a name.
    last.end(Signal::SIGKILL);
    let again = homes[0].start_alone();
    for name in [SERVICE, "far.node.consul", "9.0.0.10.in-addr.arpa"] {
        let reply = again.dig(name, "ANY").ask();
        assert!(reply.code == 2 || !reply.answer.is_empty(), "{name}: {reply:?}");
    }
}
