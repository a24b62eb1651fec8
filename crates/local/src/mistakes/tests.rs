//! Each mistake is found, in an agent's records and in the catalog.

use std::sync::Arc;

use acl::AllowAll;
use serde_json::{Value, json};
use state::catalog::{CheckServiceNode, Node};
use state::health::HealthCheck;

use super::{Instance, MistakeKind, find};
use crate::change::Change;
use crate::{Local, Now, Settings};

fn registered(mut body: Value) -> Local {
    body["ID"] = "id".into();
    if body["Name"].is_null() {
        body["Name"] = "web".into();
    }

    let node = Node { node: "n1".into(), address: "10.0.0.1".into(), ..Node::default() };
    let local = Local::new(Settings { node, ..Settings::default() });
    let definition = serde_json::from_value(body).unwrap();
    let change = Change::RegisterService { definition, token: String::new(), replace_checks: false };
    change.draft(&local, &AllowAll, Now::default()).unwrap().local
}

fn kinds(instance: &Instance<'_>) -> Vec<MistakeKind> {
    find(instance).into_iter().map(|mistake| mistake.kind).collect()
}

/// The agent and the catalog must agree. `output` is that of the service's checks.
#[track_caller]
fn check(body: Value, output: &str, expected: &[MistakeKind]) {
    let local = registered(body);
    assert_eq!(kinds(&Instance::registered(&local, "id", local.checks())), expected, "at the agent");

    let with_output = |check: &HealthCheck| Arc::new(HealthCheck { output: output.into(), ..check.clone() });
    let row = CheckServiceNode {
        node: Arc::new(local.settings.node.clone()),
        service: Arc::clone(&local.service("id").unwrap().service),
        checks: local.checks().map(|own| with_output(&own.check)).collect(),
    };
    assert_eq!(kinds(&Instance::listed(&row)), expected, "in the catalog");
}

fn probing(address: &str, kind: &str, target: &str) -> Value {
    json!({"Address": address, "Check": {kind: target, "Interval": "5s"}})
}

#[test]
fn a_loopback_check_is_a_mistake_only_for_an_instance_elsewhere() {
    let found = &[MistakeKind::LoopbackCheck];
    let refused = "dial tcp 127.0.0.1:80: connect: connection refused";
    let url = "http://localhost:80/a?b=c";

    check(probing("10.0.0.2", "HTTP", url), &format!("Get \"{url}\": {refused}"), found);
    check(probing("db.example", "HTTP", "https://[::1]/"), "HTTP GET https://[::1]/: 200 OK Output: ", found);
    check(probing("10.0.0.2", "TCP", ":80"), refused, found);
    check(probing("10.0.0.2", "TCP", "[::1]:80"), "TCP connect [::1]:80: Success", found);
    check(probing("10.0.0.2", "GRPC", "localhost:80/app"), "gRPC check localhost:80/app: success", found);

    for address in ["", "10.0.0.1", "N1.example"] {
        check(probing(address, "TCP", "localhost:80"), refused, &[]);
    }
    check(probing("10.0.0.2", "TCP", "10.0.0.2:80"), "dial tcp 10.0.0.2:80: i/o timeout", &[]);
}

#[test]
fn a_client_on_another_host_must_give_its_address() {
    let local = registered(probing("", "TCP", "localhost:80"));
    let from = |ip: &str| {
        let mut instance = Instance::registered(&local, "id", local.checks());
        instance.registered_from = ip.parse().ok();
        kinds(&instance)
    };

    assert_eq!(from("10.0.0.2"), [MistakeKind::RemoteRegistration]);
    assert_eq!([from("::ffff:10.0.0.1"), from("127.0.0.1")], [[], []]);
}

#[test]
fn a_duration_without_its_unit_is_named() {
    let found = &[MistakeKind::Duration];

    check(json!({"Check": {"TTL": "30ns"}}), "TTL expired", found);
    check(json!({"Check": {"TTL": "30s", "DeregisterCriticalServiceAfter": "90ns"}}), "", found);
    check(json!({"Check": {"TCP": "h:1", "Interval": "5ns"}}), "", found);
    check(json!({"Check": {"TCP": "h:1", "Interval": "500ms"}}), "", found);
    check(json!({"Check": {"TCP": "h:1", "Interval": "5s", "Timeout": "2ns"}}), "", found);
    check(json!({"Check": {"TCP": "h:1", "Interval": "1s", "Timeout": "1ms"}}), "", &[]);

    let local = registered(json!({"Check": {"TTL": "30ns", "DeregisterCriticalServiceAfter": "10s"}}));
    let texts: Vec<_> =
        find(&Instance::registered(&local, "id", local.checks())).into_iter().map(|it| it.text).collect();
    assert_eq!(
        texts,
        [
            r#"The ttl of the check "service:id" is 30ns. A number counts nanoseconds; for seconds, write "30s"."#,
            r#"The deregister_critical_service_after of the check "service:id" is 10s. That is below the minimum, so 60 s apply."#,
        ]
    );
}

#[test]
fn impossible_addresses_ports_and_targets_are_named() {
    for address in ["10.0.0.2:80", "http://web", "[::2]", "10.0.0.256", "a b", "localhost"] {
        check(json!({"Address": address}), "", &[MistakeKind::Address]);
    }
    for address in ["10.0.0.2", "fe80::1%eth0", "db_1.example.", "bücher.example"] {
        check(json!({"Address": address, "Port": 65535}), "", &[]);
    }
    check(json!({"Port": 70000}), "", &[MistakeKind::Port]);
    check(json!({"Port": -1}), "", &[MistakeKind::Port]);

    let found = &[MistakeKind::Target];
    check(probing("", "HTTP", "web:80/up"), r#"Get "web:80/up": unsupported protocol scheme "web""#, found);
    check(
        probing("", "HTTP", "http://web:70000/"),
        r#"Get "http://web:70000/": dial tcp: address 70000: invalid port"#,
        found,
    );
    check(probing("", "TCP", "web"), "dial tcp: address web: missing port in address", found);
    check(probing("", "TCP", "tcp://web:80"), "dial tcp: address tcp://web:80: too many colons in address", found);

    check(probing("", "HTTP", "HTTP://me:secret@web"), "HTTP GET HTTP://me:secret@web: 200 OK Output: ", &[]);
    check(probing("", "TCP", "web:http"), "dial tcp: lookup web: no such host", &[]);
    check(probing("", "GRPC", "unix:/run/web.sock"), "gRPC check unix:/run/web.sock: success", &[]);
}

#[test]
fn a_name_that_dns_cannot_serve_is_named() {
    for name in ["go.micro.auth", "订单", "user_service", &"a".repeat(64)] {
        check(json!({"Name": name}), "", &[MistakeKind::Name]);
    }
    check(json!({"Name": format!("Web-{}", "1".repeat(59))}), "", &[]);
}

#[test]
fn one_registration_has_few_and_short_warnings() {
    let checks: Vec<_> =
        (0..100).map(|at| json!({"CheckID": format!("{at}\n{}", "x".repeat(5000)), "TTL": "1ns"})).collect();
    let local = registered(json!({"Checks": checks}));

    let found = find(&Instance::registered(&local, "id", local.checks()));
    assert_eq!(found.len(), 20);
    assert!(found.iter().all(|mistake| mistake.text.len() < 300 && !mistake.text.contains('\n')));
}
