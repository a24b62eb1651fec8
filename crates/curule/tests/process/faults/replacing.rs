//! An agent that is replaced keeps its locks, services and checks.

use std::fs;

use conformance::json;
use nix::sys::signal::Signal;

use crate::harness::{Home, wait_until};

#[test]
fn sigusr2_stops_without_leaving() {
    let home = Home::durable().config("leave_on_terminate = true");
    assert_eq!(home.start().end(Signal::SIGUSR2), 1);
    assert!(home.log().contains("Graceful shutdown disabled") && home.log().contains("shutdown complete"));
}

#[test]
fn a_ttl_check_without_updates_keeps_its_status_and_its_sessions() {
    let home = Home::durable();
    let agent = home.start();
    agent.put_json("/v1/agent/check/register", &json!({"Name": "c", "TTL": "1h", "Status": "passing"})).status(200);
    wait_until("the check is in the catalog", || agent.get("/v1/health/node/n1").send().text().contains(r#""c""#));
    agent.put_json("/v1/session/create", &json!({"Checks": ["c"]})).status(200);
    agent.crash();
    assert_eq!(home.start().get("/v1/agent/checks").json()["c"]["Status"], "passing");
    // Consul stores no state for such a check.
    fs::remove_dir_all(home.data_dir().join("checks/state")).expect("the state was stored");
    let agent = home.start();
    wait_until("the status is back", || agent.get("/v1/agent/checks").json()["c"]["Status"] == "passing");
    assert_eq!(agent.get("/v1/session/list").json()[0]["Node"], "n1");
}

#[test]
fn a_configured_service_keeps_its_maintenance_mode_and_added_checks() {
    let home = Home::durable().config(r#"service { name = "web" }"#);
    let agent = home.start();
    agent.put("/v1/agent/service/maintenance/web?enable=true", "").status(200);
    agent.put_json("/v1/agent/check/register", &json!({"Name": "c", "TTL": "1h", "ServiceID": "web"})).status(200);
    let before = agent.get("/v1/agent/checks").json();
    agent.crash();
    assert_eq!(home.start().get("/v1/agent/checks").json(), before);
}

#[test]
fn a_service_with_an_old_file_name_can_be_removed() {
    let home = Home::durable();
    home.write("data/services/2567a5ec9705eb7ac2c984033e06189d", r#"{"Service": {"ID": "web", "Service": "web"}}"#);
    home.start().put("/v1/agent/service/deregister/web", "").status(200);
    assert_eq!(home.start().get("/v1/agent/services").json(), json!({}));
}
