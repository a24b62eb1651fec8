//! Permissions depend on the owner of the changed record, not on what the request says about it.

use acl::Access::Write;

use super::refusal::Rules;
use super::{register, text, try_register};
use crate::txn::TxnRequest;
use crate::{Command, State};

type Granted = &'static [(&'static str, &'static str, acl::Access)];

const WEB: Granted = &[("service", "web", Write)];
const WEB_AND_DB: Granted = &[("service", "web", Write), ("service", "db", Write)];
const NODE: Granted = &[("node", "n", Write)];
const WEB_ON_NODE: Granted = &[("node", "n", Write), ("service", "web", Write)];

/// A node `n` with services `w1` (web) and `d1` (db), a check of each and one of the node, and a node `other`.
fn world() -> State {
    let mut state = State::default();
    register(
        &mut state,
        1,
        r#"{"Node":"n","Address":"1","ID":"00000000-0000-0000-0000-00000000000a","Service":{"ID":"w1","Service":"web"},
            "Checks":[{"CheckID":"cw","ServiceID":"w1"},{"CheckID":"cn"}]}"#,
    );
    register(
        &mut state,
        2,
        r#"{"Node":"n","SkipNodeUpdate":true,"Service":{"ID":"d1","Service":"db"},
            "Check":{"CheckID":"cd","ServiceID":"d1"}}"#,
    );
    register(&mut state, 3, r#"{"Node":"other","Address":"1","ID":"00000000-0000-0000-0000-00000000000b"}"#);
    state
}

/// The permission that is missing for a registration; `""` for none.
fn lacking(state: &State, request: &str, granted: Granted) -> String {
    let mut command = Command::Register(serde_json::from_str(request).unwrap());
    command.prepare(state).unwrap();
    short(&text(command.authorize(state, &Rules(granted))))
}

/// The same for each operation of a transaction.
fn lacking_in_txn(state: &State, ops: &str, granted: Granted) -> Vec<String> {
    let request: TxnRequest = serde_json::from_str(&format!(r#"{{"Ops":[{ops}]}}"#)).unwrap();
    let mut command = Command::Txn(request);
    command.prepare(state).unwrap();
    let Command::Txn(request) = command else { unreachable!("it stays what it is") };
    let refusals = request.refusals(state, &Rules(granted));
    refusals.iter().map(|refusal| format!("{} {}", refusal.op_index, short(&refusal.what))).collect()
}

fn short(refusal: &str) -> String {
    refusal.rsplit("lacks permission ").next().unwrap_or_default().replace(['\'', '"'], "")
}

#[test]
fn a_registration_needs_what_it_replaces_and_what_it_stores() {
    let state = &world();
    for (request, granted, expected) in [
        // Services.
        (r#""Service":{"ID":"w1","Service":"web","Port":1}"#, WEB, ""),
        (r#""Service":{"ID":"new","Service":"web"}"#, WEB, ""),
        (r#""Service":{"ID":"d1","Service":"web"}"#, WEB, "service:write on db"),
        (r#""Service":{"ID":"D1","Service":"web"}"#, WEB, "service:write on db"),
        (r#""Service":{"ID":"d1","Service":"web"}"#, WEB_AND_DB, ""),
        (r#""Service":{"ID":"consul","Service":"web"}"#, WEB, "service:write on consul"),
        // Checks.
        (r#""Check":{"CheckID":"cw","ServiceID":"w1"}"#, WEB, ""),
        (r#""Check":{"CheckID":"new","ServiceID":"w1"}"#, WEB, ""),
        (r#""Check":{"CheckID":"cd","ServiceID":"w1"}"#, WEB, "service:write on db"),
        (r#""Check":{"CheckID":"CD","ServiceID":"w1"}"#, WEB, "service:write on db"),
        (r#""Check":{"Name":"cd","ServiceID":"w1"}"#, WEB, "service:write on db"),
        (r#""Check":{"CheckID":"cd","ServiceID":"w1"}"#, WEB_AND_DB, ""),
        // Permission for the node includes removing its checks, and so replacing them.
        (r#""Check":{"CheckID":"cd","ServiceID":"w1"}"#, WEB_ON_NODE, ""),
        (r#""Check":{"CheckID":"cn","ServiceID":"w1"}"#, WEB, "node:write on n"),
        (r#""Check":{"CheckID":"cd","ServiceID":"d1"}"#, NODE, "service:write on db"),
        // A service and a check that come together.
        (r#""Service":{"ID":"w2","Service":"web"},"Check":{"CheckID":"x","ServiceID":"w2"}"#, WEB, ""),
        (
            r#""Service":{"ID":"w2","Service":"web"},"Check":{"CheckID":"cd","ServiceID":"w2"}"#,
            WEB,
            "service:write on db",
        ),
        // These ids have a meaning of their own, on any service.
        (r#""Check":{"CheckID":"serfHealth","ServiceID":"w1"}"#, WEB, "node:write on n"),
        (r#""Check":{"CheckID":"_node_maintenance","ServiceID":"w1"}"#, WEB, "node:write on n"),
        (r#""Check":{"CheckID":"_service_maintenance:d1","ServiceID":"w1"}"#, WEB, "service:write on db"),
        (r#""Check":{"CheckID":"_service_maintenance:w1","ServiceID":"w1"}"#, WEB, ""),
    ] {
        let request = format!(r#"{{"Node":"n","SkipNodeUpdate":true,{request}}}"#);
        assert_eq!(lacking(state, &request, granted), expected, "{request} {granted:?}");
    }
}

#[test]
fn renaming_a_node_needs_permission_for_both_names() {
    let state = &world();
    let renamed = r#"{"Node":"n","Address":"1","ID":"00000000-0000-0000-0000-00000000000b"}"#;
    assert_eq!(lacking(state, renamed, NODE), "node:write on other");
    assert_eq!(lacking(state, renamed, &[("node", "n", Write), ("node", "other", Write)]), "");
    let spelled = r#"{"Node":"N","Address":"2"}"#;
    assert_eq!(lacking(state, spelled, &[("node", "N", Write)]), "node:write on n");
}

#[test]
fn names_that_find_the_same_service_need_the_same_permission() {
    let state = &mut world();
    let loud: Granted = &[("service", "DB", Write)];
    let request = r#"{"Node":"n","SkipNodeUpdate":true,"Service":{"ID":"new","Service":"DB"}}"#;
    assert_eq!(lacking(state, request, loud), "service:write on db");
    // An existing instance is only rewritten.
    try_register(state, 9, request).unwrap();
    let again = r#"{"Node":"n","SkipNodeUpdate":true,"Service":{"ID":"new","Service":"DB","Port":1}}"#;
    assert_eq!(lacking(state, again, loud), "");
}

#[test]
fn transactions_are_authorized_against_stored_records() {
    let state = &world();
    let service =
        |verb: &str, service: &str| format!(r#"{{"Service":{{"Verb":"{verb}","Node":"n","Service":{service}}}}}"#);
    let check = |verb: &str, check: &str| format!(r#"{{"Check":{{"Verb":"{verb}","Check":{{"Node":"n",{check}}}}}}}"#);
    let node = |verb: &str, node: &str| format!(r#"{{"Node":{{"Verb":"{verb}","Node":{node}}}}}"#);
    let (web, db) = (r#"{"ID":"w1","Service":"web"}"#, r#"{"ID":"d1","Service":"web"}"#);
    let (of_web, of_db) =
        (r#""CheckID":"cw","ServiceID":"w1""#, r#""CheckID":"cd","ServiceID":"w1","ServiceName":"web""#);
    let of_node = r#""CheckID":"cn","ServiceID":"w1","ServiceName":"web""#;
    for verb in ["set", "cas", "delete", "delete-cas"] {
        for (op, granted, expected) in [
            (service(verb, web), WEB, ""),
            (service(verb, db), WEB, "0 service:write on db"),
            (service(verb, db), WEB_AND_DB, ""),
            (check(verb, of_web), WEB, ""),
            (check(verb, of_db), WEB, "0 service:write on db"),
            (check(verb, of_db), WEB_AND_DB, ""),
            (check(verb, of_node), WEB, "0 node:write on n"),
            (node(verb, r#"{"Node":"other"}"#), NODE, "0 node:write on other"),
            (node(verb, r#"{"Node":"n"}"#), NODE, ""),
        ] {
            assert_eq!(lacking_in_txn(state, &op, granted).join(", "), expected, "{op} {granted:?}");
        }
    }
    let renamed = node("set", r#"{"Node":"n","ID":"00000000-0000-0000-0000-00000000000b"}"#);
    assert_eq!(lacking_in_txn(state, &renamed, NODE), ["0 node:write on other"]);
    let proxy = r#"{"ID":"p","Service":"web","Kind":"connect-proxy","Port":1,"Proxy":{"DestinationServiceName":"db"}}"#;
    assert_eq!(lacking_in_txn(state, &service("set", proxy), WEB), ["0 service:write on db"]);
}

#[test]
fn operations_are_authorized_against_the_intermediate_state() {
    let state = &world();
    // The check belongs to the service created by the previous operation.
    let with_check = r#"{"Service":{"Verb":"set","Node":"n","Service":{"ID":"w2","Service":"web"}}},
        {"Check":{"Verb":"set","Check":{"Node":"n","CheckID":"x","ServiceID":"w2"}}}"#;
    assert_eq!(lacking_in_txn(state, with_check, WEB), [""; 0]);
    // The second operation finds the service as the first one leaves it, whatever name it claims.
    let moved = r#"{"Service":{"Verb":"set","Node":"n","Service":{"ID":"x","Service":"db"}}},
        {"Service":{"Verb":"delete","Node":"n","Service":{"ID":"x","Service":"web"}}}"#;
    assert_eq!(lacking_in_txn(state, moved, WEB), ["0 service:write on db", "1 service:write on db"]);
}
