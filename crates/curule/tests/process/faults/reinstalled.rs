//! A machine that comes back under its name with an empty data directory replaces its old record in the catalog.
//! Another live machine cannot take the name.

use conformance::{Agent, Value};

use crate::fixture::client;
use crate::harness::{Home, Process, wait_until};

fn server() -> [(Home, Process); 1] {
    let home = Home::durable().config("performance { raft_multiplier = 1 }");
    let process = home.start();
    [(home, process)]
}

/// The record of `c1`: its id, its rack and its services.
fn record(server: &Agent) -> (Value, Value, Vec<String>) {
    let found = server.get("/v1/catalog/node/c1").json();
    let services = found["Services"].as_object().map(|services| services.keys().cloned().collect());
    (found["Node"]["ID"].clone(), found["Node"]["Meta"]["rack"].clone(), services.unwrap_or_default())
}

fn config(rack: &str, service: &str) -> String {
    format!(r#"node_meta {{ rack = "{rack}" }} services = [{{ name = "{service}", port = 80 }}]"#)
}

#[test]
fn a_reinstalled_machine_replaces_its_old_record() {
    let servers = server();
    let server = &servers[0].1;
    let (_home, old) = client("c1", &config("old", "old-web"), &servers);
    wait_until("the machine is registered", || record(server).1 == "old" && record(server).2 == ["old-web"]);
    let old_id = record(server).0;
    let lan = crate::fixture::lan(&old);
    let port = lan.rsplit(':').next().expect("an address has a port").to_owned();
    old.crash();
    let again = format!("{}\nports {{ serf_lan = {port} }}", config("new", "new-web"));
    let (_home, _new) = client("c1", &again, &servers);
    wait_until("the new record is there", || record(server).1 == "new" && record(server).2 == ["new-web"]);
    assert_ne!(record(server).0, old_id);
}

#[test]
fn another_living_machine_cannot_take_the_name() {
    let servers = server();
    let server = &servers[0].1;
    let (_home, _first) = client("c1", &config("first", "first-web"), &servers);
    wait_until("the machine is registered", || record(server).1 == "first" && record(server).2 == ["first-web"]);
    let before = record(server);
    let second = Home::bare()
        .config(&config("second", "second-web"))
        .flag("-node=c1")
        .flag("-bind=127.0.0.2")
        .flag(format!("-retry-join={}", crate::fixture::lan(server)));
    let data = format!("-data-dir={}", second.data_dir().display());
    let second = second.flag(data);
    let _process = second.start_alone();
    wait_until("the second is refused", || second.log().contains("Node name c1 is reserved"));
    assert_eq!(record(server), before, "neither its record nor its services were touched");
}
