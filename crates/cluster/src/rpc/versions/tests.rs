//! Which requests are refused for which versions.

use std::net::SocketAddr;

use serde_json::{Value, json};
use state::Level;
use state::config_entry::{ConfigEntryRequest, Entry, Op};
use state::usage::OperatorUsage;
use wire::msgpack;

use super::additions::unknown_to;
use super::{Advertised, ServerVersions, Version};
use crate::rpc::{DeclaredQuery as _, spec_of};
use crate::serve::Methods;

/// The first minor version since 1.7 that gets this call.
fn needs(method: &str, args: &impl serde::Serialize) -> i64 {
    let (method, args) = (Methods::new(Vec::new()).find(method).unwrap().spec, msgpack::to_vec(args).unwrap());
    (7..=22).find(|minor| unknown_to(Version::new(1, *minor, 3), method, &args).is_none()).unwrap()
}

/// A new method belongs to a new level. If it declares a released one, it is sent to servers that lack it.
/// A test with a real agent checks that each listed method is served.
#[test]
#[expect(clippy::disallowed_methods, reason = "tests may block")]
fn released_levels_get_no_more_methods() {
    let is_listed = |name: &str, level: Level| {
        let list = std::fs::read_to_string(format!("methods/level-{level}.txt")).unwrap_or_default();
        list.lines().any(|line| line == name)
    };

    let methods = Methods::new(Vec::new());
    let unlisted = methods.specs().filter(|spec| !is_listed(spec.name, spec.level));
    let unlisted: Vec<_> = unlisted.map(|spec| format!("{} of level {}", spec.name, spec.level)).collect();
    assert!(unlisted.is_empty(), "the lists of released levels are frozen; open a new level for {unlisted:#?}");
}

#[test]
fn a_field_counts_only_if_it_is_used() {
    for (method, args, minor) in [
        ("Health.ServiceNodes", json!({"PeerName": "", "Ingress": false, "MergeCentralConfig": null}), 7),
        ("Health.ServiceNodes", json!({"Ingress": true}), 8),
        ("Health.ServiceNodes", json!({"PeerName": "other"}), 13),
        ("Catalog.Register", json!({"Service": {"Ports": []}, "Checks": [{"Definition": {"SessionName": ""}}]}), 7),
        ("Catalog.Register", json!({"Checks": [{}, {"Definition": {"SessionName": "a"}}]}), 21),
        ("Catalog.Register", json!({"Service": {"Ports": [{"Port": 80}]}}), 22),
        ("Txn.Read", json!({"Ops": [{"KV": null}, {"KV": {"Verb": "get"}}]}), 7),
        ("Txn.Read", json!({"Ops": [{"KV": {"Verb": "get-or-empty"}}]}), 14),
        ("ACL.AuthMethodSet", json!({"AuthMethod": {"MaxTokenTTL": 0, "TokenLocality": "local"}}), 7),
        ("ACL.AuthMethodSet", json!({"AuthMethod": {"MaxTokenTTL": 60}}), 8),
        ("ConfigEntry.Get", json!({"Kind": "mesh"}), 10),
        ("Operator.Usage", json!({}), 15),
    ] {
        assert_eq!(needs(method, &args), minor, "{method} {args}");
    }
}

#[test]
fn config_entries_need_the_version_of_their_newest_field() {
    let request = |op, kind: &str, mut entry: Value| {
        (entry["Kind"], entry["Name"]) = (json!(kind), json!("global"));
        ConfigEntryRequest::new(op, Entry::from_tree(&entry).unwrap())
    };
    let header = json!({"HTTP": {"Header": [{"Name": "a", "Contains": "b"}]}});
    let unenforced = json!({"PassiveHealthCheck": {"EnforcingConsecutive5xx": 0}});
    for (kind, entry, minor) in [
        ("service-defaults", json!({"Protocol": "http"}), 7),
        ("service-defaults", json!({"UpstreamConfig": {"Defaults": {"PassiveHealthCheck": {"MaxFailures": 1}}}}), 10),
        ("service-defaults", json!({"UpstreamConfig": {"Overrides": [unenforced]}}), 14),
        ("proxy-defaults", json!({"Config": {"protocol": "http"}}), 7),
        ("proxy-defaults", json!({"Mode": "transparent"}), 10),
        ("service-resolver", json!({"Failover": {"*": {"Datacenters": ["dc2"]}}}), 7),
        ("service-resolver", json!({"Failover": {"v1": {"Targets": [{"Service": "b"}]}}}), 14),
        ("service-router", json!({"Routes": [{"Destination": {"Service": "b"}}]}), 7),
        ("service-intentions", json!({"Sources": [{"Name": "a", "Action": "deny"}]}), 9),
        ("service-intentions", json!({"Sources": [{"Name": "a", "Permissions": [header]}]}), 20),
    ] {
        assert_eq!(needs("ConfigEntry.Apply", &request(Op::UpsertCas, kind, entry.clone())), minor, "{kind} {entry}");
    }
    assert_eq!(needs("ConfigEntry.Delete", &request(Op::Delete, "service-defaults", json!({}))), 7);
    assert_eq!(needs("ConfigEntry.Delete", &request(Op::DeleteCas, "service-defaults", json!({}))), 11);
}

#[test]
fn the_oldest_live_server_counts_for_its_datacenter() {
    let address = |minor| SocketAddr::from(([127, 0, 0, 1], minor));
    let server = |datacenter: &str, minor: u16, is_alive| Advertised {
        name: format!("s{minor}"),
        datacenter: datacenter.into(),
        address: address(minor),
        version: Version::new(1, minor.into(), 0),
        level: None,
        is_alive,
        has_acls: false,
        offers_reuse: false,
    };
    let versions = ServerVersions::default();
    versions.follow(&[server("a", 16, true), server("a", 14, true), server("b", 15, true), server("b", 7, false)]);
    assert_eq!(versions.require_support(address(15), &OperatorUsage::SPEC, &[]), Ok(()));
    assert_eq!(
        versions.require_support(address(16), &OperatorUsage::SPEC, &[]).unwrap_err().to_string(),
        r#"Operator.Usage needs servers of Consul 1.15.0 or later, but server "s14" runs 1.14.0"#
    );
}

#[test]
fn an_older_curule_server_does_not_get_fields_that_it_would_drop() {
    let address = |level| SocketAddr::from(([127, 0, 0, 1], level));
    let server = |level: u16| Advertised {
        name: format!("s{level}"),
        datacenter: "dc1".into(),
        address: address(level),
        version: Version::new(2, 1, 0),
        level: Some(Level(level.into())),
        is_alive: true,
        has_acls: false,
        offers_reuse: false,
    };
    let versions = ServerVersions::default();
    let write = |headers_kb: Option<u32>| {
        let entry = json!({"Kind": "service-defaults", "Name": "web", "MaxRequestHeadersKB": headers_kb});
        let request = ConfigEntryRequest::new(Op::Upsert, Entry::from_tree(&entry).unwrap());
        let args = msgpack::to_vec(&request).unwrap();
        let spec = spec_of(&state::Command::ConfigEntry(request)).unwrap();
        versions.require_support(address(4), spec, &args).map_err(|error| error.to_string())
    };
    versions.follow(&[server(4), server(3)]);
    assert_eq!(write(None), Ok(()));
    assert_eq!(
        write(Some(96)).unwrap_err(),
        r#"this config entry needs feature level 4, but server "s3" supports only level 3"#
    );
    versions.follow(&[server(4)]);
    assert_eq!(write(Some(96)), Ok(()));
}
