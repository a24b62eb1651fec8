//! Certificates that were signed while a clock was wrong are replaced.

use std::time::Duration;

use super::{WEB, active_root, get, text, trusts};
use crate::clusters::datacenters::{self, pool};
use crate::clusters::tls::{Authority, STRICT};
use crate::harness::{Home, wait_until, wait_within};
use crate::wrong_clock::WrongClock;

const MONTH: i64 = 30 * 86_400;
/// A certificate that arrives too early is kept for up to 45 seconds.
const PATIENCE: Duration = Duration::from_secs(90);

#[test]
fn leaves_and_agent_certificates_from_the_future_are_replaced() {
    let (authority, clock) = (Authority::new(), WrongClock::new());
    let home = Home::durable().config(&authority.config("server", STRICT)).config("auto_encrypt { allow_tls = true }");
    let home = clock.rules(home);
    let server = home.start();
    let root = active_root(&server);
    clock.set_ahead(MONTH);
    assert!(!trusts(&root, &get(&server, WEB)));

    let leader = get(&server, "/v1/status/leader");
    let config = format!(
        "tls {{ defaults {{ ca_file = {:?} verify_outgoing = true }} }} auto_encrypt {{ tls = true }} retry_join = [{:?}]",
        authority.authority(),
        pool(&server, false)
    );
    let client_home = clock.rules(Home::bare().config(&config).flag("-node=c"));
    let data = format!("-data-dir={}", client_home.data_dir().display());
    let port = format!("-server-port={}", text(&leader).rsplit(':').next().unwrap());
    let client_home = client_home.flag(data).flag(port);
    let client = client_home.start_alone();
    get(&client, "/v1/catalog/nodes");

    clock.set_ahead(0);
    wait_until("the leaf is valid", || trusts(&root, &get(&server, WEB)));
    // `doctor` opens a new connection, for which the server verifies the certificate.
    wait_until("the client agent's certificate is valid", || get(&client, "/v1/operator/doctor")["Status"] == "ok");
}

#[test]
fn a_clock_that_jumps_drops_no_root() {
    let clock = WrongClock::new();
    let home = clock.rules(Home::dev());
    let server = home.start();
    active_root(&server);
    for (seconds, ttl) in [(0, "72h"), (MONTH, "73h")] {
        clock.set_ahead(seconds);
        let config = conformance::json!({"Provider": "consul", "Config": {"PrivateKeyBits": 384, "PrivateKeyType": "ec", "LeafCertTTL": ttl}});
        server.put("/v1/connect/ca/configuration", config.to_string()).status(200);
    }
    clock.set_ahead(0);
    wait_until("both roots are trusted", || get(&server, "/v1/connect/ca/roots")["Roots"][1].is_object());
}

#[test]
fn an_intermediate_from_the_future_is_replaced() {
    let clock = WrongClock::new();
    let homes = ["dc1", "dc2"].map(|name| {
        let home = Home::dev().flag(format!("-datacenter={name}")).flag(format!("-node={name}"));
        clock.rules(home.config(r#"primary_datacenter = "dc1""#))
    });
    let primary = homes[0].start();
    let root = active_root(&primary);
    clock.set_ahead(MONTH);
    let secondary = homes[1].start_alone();
    datacenters::federate(&secondary, &primary);
    assert!(!trusts(&root, &get(&secondary, WEB)));
    clock.set_ahead(0);
    wait_within(PATIENCE, "the chain is valid", || trusts(&root, &get(&secondary, WEB)));
}

#[test]
fn a_valid_leaf_is_kept_while_the_leader_signs_for_the_future() {
    let clock = WrongClock::new();
    let home = clock.rules(Home::durable());
    let servers = [{
        let server = home.start();
        (home, server)
    }];
    let (client_home, client) = crate::fixture::client("c", "", &servers);
    let leaf = get(&client, WEB);
    clock.set_ahead(MONTH);
    super::rotate(&servers[0].1);
    client_home.logged("the new certificate is not valid yet");
    assert_eq!(get(&client, WEB)["SerialNumber"], leaf["SerialNumber"]);
}
