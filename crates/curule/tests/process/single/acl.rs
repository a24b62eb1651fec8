//! Black-box ACL tests: calls every route with tokens that lack permission.
//!
//! Invariants: the test iterates over the route table, so every new route needs a sample request here. All test data
//! contains a marker that must not appear in an unauthorized response, and a denied request must not append to the raft
//! log.

use std::collections::BTreeSet;
use std::time::Duration;

use api::http::{Guard, Route};
use conformance::{Answer, Value, json};

use crate::harness::{Home, Process, wait_until};

/// A marker that appears in all protected data.
const MARK: &str = "zqx";
/// The management token.
const ROOT: &str = "11111111-2222-3333-4444-555555555555";
/// After this long without a write, no writes are pending.
const QUIET_PERIOD: Duration = Duration::from_millis(700);
const INTENTION: &str = r#"{"SourceName": "*", "DestinationName": "*", "Action": "deny"}"#;
const CONFIG: &str = r#"
    acl { enabled = true default_policy = "deny" tokens { initial_management = "11111111-2222-3333-4444-555555555555" } }
"#;

/// The expected response for a token that may read everything and write nothing.
#[derive(Clone, Copy, PartialEq)]
enum Reader {
    /// The protected data.
    ProtectedData,
    /// Other data: information about the agent, or "not found".
    OtherData,
    Refused,
    /// An endless stream, which is not requested.
    Endless,
}
use Reader::{Endless, OtherData, ProtectedData, Refused};

/// A valid request for a route.
struct SampleRequest {
    path: String,
    body: String,
    reader: Reader,
    /// Whether to also send it with the management token. Not for requests that stop the agent or never finish.
    by_root: bool,
}

fn ask(path: &str, body: &str, reader: Reader) -> SampleRequest {
    SampleRequest { path: path.replace('*', MARK), body: body.replace('*', MARK), reader, by_root: true }
}

fn refused_only(path: &str, body: &str) -> SampleRequest {
    SampleRequest { by_root: false, ..ask(path, body, Refused) }
}

/// The sample request for a route; `*` is [`MARK`].
fn sample_request(method: &str, pattern: &str, known: &CreatedIds) -> SampleRequest {
    let id = "/v1/acl/token/99999999-0000-0000-0000-000000000000";
    let read_only = if method == "GET" { ProtectedData } else { Refused };
    match (method, pattern) {
        ("GET", "/v1/acl/auth-method/") => ask("/v1/acl/auth-method/*", "", OtherData),
        ("GET", "/v1/acl/auth-methods" | "/v1/acl/binding-rules" | "/v1/acl/replication") => {
            ask(pattern, "", OtherData)
        }
        ("GET", "/v1/acl/binding-rule/") => {
            ask("/v1/acl/binding-rule/99999999-0000-0000-0000-000000000000", "", OtherData)
        }
        ("GET", "/v1/acl/explain") => ask("/v1/acl/explain?resource=key&segment=a&access=read", "", OtherData),
        ("PUT", "/v1/acl/explain") => {
            ask("/v1/acl/explain?resource=key&segment=a&access=read", r#"key "a" { policy = "read" }"#, OtherData)
        }
        ("GET", "/v1/acl/info/") => ask("/v1/acl/info/99999999-0000-0000-0000-000000000000", "", OtherData),
        // The legacy API uses secrets as ids.
        ("GET", "/v1/acl/list") => ask(pattern, "", Refused),
        ("GET", "/v1/acl/policies" | "/v1/acl/roles" | "/v1/acl/tokens") => ask(pattern, "", ProtectedData),
        ("GET", "/v1/acl/policy/") => ask(&format!("/v1/acl/policy/{}", known.policy), "", ProtectedData),
        ("GET", "/v1/acl/policy/name/") => ask("/v1/acl/policy/name/*", "", ProtectedData),
        ("GET", "/v1/acl/role/") => ask("/v1/acl/role/99999999-0000-0000-0000-000000000000", "", OtherData),
        ("GET", "/v1/acl/role/name/") => ask("/v1/acl/role/name/*", "", ProtectedData),
        ("GET", "/v1/acl/rules/translate/") => {
            ask(&format!("/v1/acl/rules/translate/{}", known.accessor), "", OtherData)
        }
        ("GET", "/v1/acl/templated-policies") => ask(pattern, "", OtherData),
        ("GET", "/v1/acl/templated-policy/name/") => ask("/v1/acl/templated-policy/name/builtin/dns", "", OtherData),
        ("GET", "/v1/acl/token/") => ask(&format!("/v1/acl/token/{}", known.accessor), "", ProtectedData),
        ("GET", "/v1/acl/token/self") => ask(pattern, "", OtherData),
        ("PUT", "/v1/acl/auth-method" | "/v1/acl/auth-method/") => ask("/v1/acl/auth-method", "{}", Refused),
        ("PUT", "/v1/acl/binding-rule" | "/v1/acl/binding-rule/") => ask("/v1/acl/binding-rule", "{}", Refused),
        // Fails for every token, since ACLs are already bootstrapped.
        ("PUT", "/v1/acl/bootstrap") => refused_only(pattern, ""),
        ("PUT", "/v1/acl/clone/") => ask("/v1/acl/clone/anonymous", "", Refused),
        ("PUT", "/v1/acl/create") => ask(pattern, "{}", Refused),
        ("PUT", "/v1/acl/update") => ask(pattern, r#"{"ID": "*"}"#, Refused),
        ("PUT", "/v1/acl/destroy/") => ask("/v1/acl/destroy/*", "", Refused),
        ("PUT", "/v1/acl/policy") => ask(pattern, r#"{"Name": "*-new"}"#, Refused),
        ("PUT", "/v1/acl/policy/") => ask(&format!("/v1/acl/policy/{}", known.policy), r#"{"Name": "*"}"#, Refused),
        ("PUT", "/v1/acl/role" | "/v1/acl/role/") => ask("/v1/acl/role", r#"{"Name": "*-new"}"#, Refused),
        ("PUT", "/v1/acl/token" | "/v1/acl/token/") => ask("/v1/acl/token", "{}", Refused),
        ("DELETE", "/v1/acl/auth-method/") => ask("/v1/acl/auth-method/*", "", Refused),
        ("DELETE", "/v1/acl/binding-rule/") => {
            ask("/v1/acl/binding-rule/99999999-0000-0000-0000-000000000000", "", Refused)
        }
        ("DELETE", "/v1/acl/policy/") => ask("/v1/acl/policy/99999999-0000-0000-0000-000000000000", "", Refused),
        ("DELETE", "/v1/acl/role/") => ask("/v1/acl/role/99999999-0000-0000-0000-000000000000", "", Refused),
        ("DELETE", "/v1/acl/token/") => ask(id, "", Refused),
        ("POST", "/v1/acl/login") => refused_only(pattern, r#"{"AuthMethod": "*", "BearerToken": "x"}"#),
        ("POST", "/v1/acl/oidc/auth-url" | "/v1/acl/oidc/callback") => refused_only(pattern, r#"{"AuthMethod": "*"}"#),
        ("GET", "/v1/internal/ui/oidc-auth-methods") => ask(pattern, "", OtherData),
        ("POST", "/v1/acl/logout") => refused_only(pattern, ""),
        ("POST", "/v1/acl/rules/translate") => ask(pattern, r#"key "a" { policy = "read" }"#, OtherData),
        ("POST", "/v1/acl/templated-policy/preview/") => {
            ask("/v1/acl/templated-policy/preview/builtin/service", r#"{"name": "web"}"#, OtherData)
        }
        ("POST", "/v1/internal/acl/authorize") => ask(pattern, "[]", OtherData),

        ("GET", "/v1/agent/checks" | "/v1/agent/services") => ask(pattern, "", ProtectedData),
        ("GET", "/v1/agent/health/service/id/") => ask("/v1/agent/health/service/id/*", "", ProtectedData),
        ("GET", "/v1/agent/health/service/name/") => ask("/v1/agent/health/service/name/*", "", ProtectedData),
        ("GET", "/v1/agent/service/") => ask("/v1/agent/service/*", "", ProtectedData),
        ("GET", "/v1/agent/members" | "/v1/agent/self") => ask(pattern, "", ProtectedData),
        ("GET", "/v1/agent/audit" | "/v1/agent/host" | "/v1/agent/metrics" | "/v1/agent/version") => {
            ask(pattern, "", OtherData)
        }
        ("GET", "/v1/agent/metrics/stream" | "/v1/agent/monitor") => {
            SampleRequest { reader: Endless, ..refused_only(pattern, "") }
        }
        ("PUT", "/v1/agent/check/register") => ask(pattern, r#"{"Name": "*-new", "TTL": "1h"}"#, Refused),
        (
            "PUT",
            "/v1/agent/check/deregister/"
            | "/v1/agent/check/fail/"
            | "/v1/agent/check/pass/"
            | "/v1/agent/check/update/"
            | "/v1/agent/check/warn/",
        ) => ask(&format!("{pattern}service:*"), r#"{"Status": "passing"}"#, Refused),
        ("PUT", "/v1/agent/service/register") => ask(pattern, r#"{"Name": "*-new"}"#, Refused),
        ("PUT", "/v1/agent/service/deregister/") => ask("/v1/agent/service/deregister/*", "", Refused),
        ("PUT", "/v1/agent/service/maintenance/") => ask("/v1/agent/service/maintenance/*?enable=true", "", Refused),
        ("PUT", "/v1/agent/maintenance") => ask("/v1/agent/maintenance?enable=false", "", Refused),
        ("PUT", "/v1/agent/force-leave/") => ask("/v1/agent/force-leave/nobody", "", Refused),
        ("PUT", "/v1/agent/join/") => refused_only("/v1/agent/join/127.0.0.1:1", ""),
        ("PUT", "/v1/agent/leave" | "/v1/agent/reload") => refused_only(pattern, ""),
        ("PUT", "/v1/agent/token/") => ask("/v1/agent/token/replication", r#"{"Token": "x"}"#, Refused),

        ("GET", "/v1/catalog/connect/" | "/v1/catalog/gateway-services/") => ask(&format!("{pattern}*"), "", OtherData),
        ("GET", "/v1/catalog/datacenters") => ask(pattern, "", OtherData),
        ("GET", "/v1/catalog/node/" | "/v1/catalog/node-services/" | "/v1/catalog/service/") => {
            ask(&format!("{pattern}*"), "", ProtectedData)
        }
        ("GET", "/v1/catalog/nodes" | "/v1/catalog/services") => ask(pattern, "", ProtectedData),
        ("PUT", "/v1/catalog/register") => ask(pattern, r#"{"Node": "*-new", "Address": "1.2.3.4"}"#, Refused),
        ("PUT", "/v1/catalog/deregister") => ask(pattern, r#"{"Node": "*-new"}"#, Refused),
        ("PUT", "/v1/catalog/heartbeat/") => ask("/v1/catalog/heartbeat/*?node=*", "", Refused),
        ("GET", "/v1/config/") => ask("/v1/config/service-defaults", "", ProtectedData),
        ("PUT", "/v1/config") => ask(pattern, r#"{"Kind": "service-defaults", "Name": "*-new"}"#, Refused),
        ("POST", "/v1/config-parse") => ask(pattern, r#"Kind = "mesh""#, OtherData),
        ("DELETE", "/v1/config/") => ask("/v1/config/service-defaults/*-new", "", Refused),
        ("GET", "/v1/connect/ca/roots" | "/v1/agent/connect/ca/roots") => ask(pattern, "", OtherData),
        ("GET" | "PUT", "/v1/connect/ca/configuration") => ask(pattern, r#"{"Provider": "consul"}"#, Refused),
        ("GET", "/v1/agent/connect/ca/leaf/") => ask("/v1/agent/connect/ca/leaf/*", "", Refused),
        ("POST", "/v1/agent/connect/authorize") => {
            ask(pattern, r#"{"Target": "*", "ClientCertURI": "spiffe://a.consul/ns/default/dc/dc1/svc/a"}"#, Refused)
        }
        ("GET", "/v1/connect/intentions") => ask(pattern, "", ProtectedData),
        ("POST", "/v1/connect/intentions") => ask(pattern, INTENTION, Refused),
        (_, "/v1/connect/intentions/") => ask(&format!("{pattern}{}", known.intention), INTENTION, read_only),
        (_, "/v1/connect/intentions/exact") => {
            ask(&format!("{pattern}?source=*&destination=*"), r#"{"Action": "deny"}"#, read_only)
        }
        ("GET", "/v1/connect/intentions/match") => ask(&format!("{pattern}?by=destination&name=*"), "", ProtectedData),
        ("GET", "/v1/connect/intentions/check") => ask(&format!("{pattern}?source=*&destination=*"), "", OtherData),
        ("GET" | "POST", "/v1/discovery-chain/") => ask("/v1/discovery-chain/*", "{}", ProtectedData),
        ("PUT", "/v1/internal/service-virtual-ip") => {
            ask(pattern, r#"{"ServiceName": "*", "ManualVIPs": ["192.0.2.1"]}"#, Refused)
        }
        ("GET", "/v1/coordinate/datacenters" | "/v1/coordinate/nodes") => ask(pattern, "", OtherData),
        ("GET", "/v1/coordinate/node/") => ask("/v1/coordinate/node/*", "", OtherData),
        ("PUT", "/v1/coordinate/update") => {
            let body = r#"{"Node": "*", "Coord": {"Vec": [0,0,0,0,0,0,0,0], "Error": 1.5, "Height": 0.00001}}"#;
            ask(pattern, body, Refused)
        }
        ("GET", "/debug/pprof/") => ask("/debug/pprof/heap", "", OtherData),
        ("GET", "/v1/event/list") => ask(pattern, "", ProtectedData),
        ("PUT", "/v1/event/fire/") => ask("/v1/event/fire/*", "x", Refused),
        ("POST", "/v1/peering/token") => refused_only(pattern, r#"{"PeerName": "a"}"#),
        ("POST", "/v1/peering/establish") => refused_only(pattern, r#"{"PeerName": "a", "PeeringToken": "b"}"#),
        ("GET", "/v1/peering/" | "/v1/internal/federation-state/") => ask(&format!("{pattern}a"), "", OtherData),
        ("DELETE", "/v1/peering/") => ask("/v1/peering/a", "", Refused),
        ("GET", "/v1/peerings" | "/v1/internal/federation-states" | "/v1/internal/federation-states/mesh-gateways") => {
            ask(pattern, "", OtherData)
        }
        ("GET", "/v1/exported-services") => ask(pattern, "", OtherData),
        ("GET", "/v1/health/connect/" | "/v1/health/ingress/") => ask(&format!("{pattern}*"), "", OtherData),
        ("GET", "/v1/health/checks/" | "/v1/health/explain/" | "/v1/health/node/" | "/v1/health/service/") => {
            ask(&format!("{pattern}*"), "", ProtectedData)
        }
        ("GET", "/v1/health/summary/nodes" | "/v1/health/summary/services") => ask(pattern, "", ProtectedData),
        ("GET", "/v1/health/state/") => ask("/v1/health/state/any", "", ProtectedData),
        ("GET", "/v1/kv/") => ask("/v1/kv/?recurse", "", ProtectedData),
        ("PUT" | "DELETE", "/v1/kv/") => ask("/v1/kv/*/new", "x", Refused),
        // Old values need write permission.
        ("GET" | "DELETE", "/v1/kv-history/") => ask("/v1/kv-history/*", "", Refused),
        ("PUT", "/v1/kv-rollback/") => ask("/v1/kv-rollback/*?to=1", "", Refused),
        ("GET", "/v1/kv-retention/") => ask(pattern, "", ProtectedData),
        ("PUT" | "DELETE", "/v1/kv-retention/") => ask("/v1/kv-retention/*", "{}", Refused),
        ("GET", "/v1/internal/ui/services" | "/v1/internal/ui/nodes" | "/v1/internal/ui/catalog-overview") => {
            ask(pattern, "", ProtectedData)
        }
        ("GET", "/v1/internal/ui/node/") => ask("/v1/internal/ui/node/*", "", ProtectedData),
        ("GET", _) if pattern.starts_with("/v1/internal/ui/") => {
            ask(&format!("{pattern}{}?kind=&peer=a", if pattern.ends_with('/') { "*" } else { "" }), "", OtherData)
        }
        ("GET", "/v1/internal/rpc/methods") => ask("/v1/internal/rpc/methods?dc=other", "", OtherData),
        ("GET", "/v1/operator/cluster") => ask(pattern, "", OtherData),
        ("POST", "/v1/operator/cluster/invite" | "/v1/operator/cluster/rotate") => ask(pattern, "{}", Refused),
        ("POST", "/v1/operator/cluster/expel") => ask(pattern, r#"{"Node": "unknown"}"#, Refused),
        ("POST", "/v1/operator/cluster/retire" | "/v1/operator/cluster/permissions") => {
            ask(pattern, r#"{"Node": "unknown"}"#, Refused)
        }
        ("GET", "/v1/operator/cluster/https") => ask(pattern, "", OtherData),
        ("DELETE", "/v1/operator/cluster/invitation/") => ask("/v1/operator/cluster/invitation/00", "", Refused),
        ("GET", "/v1/operator/feature/") => ask("/v1/operator/feature/consul-ai", "", OtherData),
        ("PUT", "/v1/operator/feature/") => ask("/v1/operator/feature/consul-ai", r#"{"Enabled": true}"#, Refused),
        _ if pattern.starts_with("/v1/operator/migration") => ask(pattern, "", Refused),
        ("GET", "/v1/operator/keyring") => ask(pattern, "", OtherData),
        ("POST" | "PUT" | "DELETE", "/v1/operator/keyring") => {
            refused_only(pattern, r#"{"Key": "MTIzNDU2Nzg5MDEyMzQ1Ng=="}"#)
        }
        ("GET", _) if pattern.starts_with("/v1/operator/") => ask(pattern, "", OtherData),
        ("PUT", "/v1/operator/autopilot/configuration") => ask(pattern, r#"{"CleanupDeadServers": true}"#, Refused),
        ("DELETE", "/v1/operator/raft/peer") => refused_only("/v1/operator/raft/peer?id=x", ""),
        ("POST", "/v1/operator/raft/transfer-leader") | ("PUT", "/v1/operator/raft/discard-history") => {
            refused_only(pattern, "")
        }
        ("GET", "/v1/query") => ask(pattern, "", ProtectedData),
        ("GET", "/v1/query/") => ask(&format!("/v1/query/{}", known.query), "", ProtectedData),
        ("POST", "/v1/query") => ask(pattern, r#"{"Name": "*-new", "Service": {"Service": "*"}}"#, Refused),
        ("PUT" | "DELETE", "/v1/query/") => {
            ask(&format!("/v1/query/{}", known.query), r#"{"Name": "*", "Service": {"Service": "*"}}"#, Refused)
        }
        ("GET", "/v1/service-history/") => ask("/v1/service-history/*", "", ProtectedData),
        ("GET", "/v1/session/info/") => ask(&format!("/v1/session/info/{}", known.session), "", ProtectedData),
        ("GET", "/v1/session/node/") => ask("/v1/session/node/*-agent", "", ProtectedData),
        ("GET", "/v1/session/list") => ask(pattern, "", ProtectedData),
        ("PUT", "/v1/session/create") => ask(pattern, r#"{"Checks": []}"#, Refused),
        ("PUT", "/v1/session/destroy/" | "/v1/session/renew/") => {
            ask(&format!("{pattern}{}", known.session), "", Refused)
        }
        ("GET" | "PUT", "/v1/snapshot") => refused_only(pattern, "x"),
        ("GET", "/v1/status/changes") => ask("/v1/status/changes?of=1", "", OtherData),
        ("GET", "/v1/status/leader" | "/v1/status/peers" | "/v1/status/ready") => ask(pattern, "", OtherData),
        ("PUT", "/v1/txn") => ask(pattern, r#"[{"KV": {"Verb": "set", "Key": "*/txn", "Value": "eA=="}}]"#, Refused),
        ("GET", "/v1/watch") => SampleRequest { reader: Endless, ..refused_only("/v1/watch?key=*", "") },
        ("POST", "/v1/watch") => SampleRequest { reader: Endless, ..refused_only(pattern, r#"{"Keys": ["*"]}"#) },
        _ => panic!("a new route: say how {method} {pattern} is asked, and what a reader gets"),
    }
}

/// The ids of the created objects.
struct CreatedIds {
    accessor: String,
    intention: String,
    policy: String,
    query: String,
    session: String,
}

fn made(agent: &Process, method: &str, path: &str, body: &Value) -> Value {
    let answer = agent.call(method, path).header("X-Consul-Token", ROOT).body(body.to_string()).send();
    assert_eq!(answer.code, 200, "{method} {path}: {}", answer.text());
    if answer.body.is_empty() { Value::Null } else { answer.json() }
}

fn text(made: &Value, field: &str) -> String {
    made[field].as_str().expect("it has an id").to_owned()
}

/// Creates one object of every kind, each containing the marker.
fn fill(agent: &Process) -> CreatedIds {
    let put = |path: &str, body: Value| made(agent, "PUT", path, &body);
    put(
        "/v1/catalog/register",
        json!({"Node": MARK, "Address": "1.2.3.4", "Service": {"Service": MARK},
        "Check": {"Name": MARK, "Status": "passing", "ServiceID": MARK}}),
    );
    put("/v1/agent/service/register", json!({"Name": MARK, "Check": {"TTL": "1h", "Status": "passing"}}));
    put(&format!("/v1/kv-retention/{MARK}"), json!({}));
    put(&format!("/v1/kv/{MARK}"), json!(MARK));
    put("/v1/config", json!({"Kind": "service-defaults", "Name": MARK}));
    put(&format!("/v1/event/fire/{MARK}"), json!(MARK));
    let policy = put("/v1/acl/policy", json!({"Name": MARK}));
    put("/v1/acl/role", json!({"Name": MARK, "Policies": [{"Name": MARK}]}));
    let intention = json!({"SourceName": MARK, "DestinationName": MARK, "Action": "allow"});
    CreatedIds {
        intention: text(&made(agent, "POST", "/v1/connect/intentions", &intention), "ID"),
        accessor: text(&put("/v1/acl/token", json!({"Description": MARK})), "AccessorID"),
        policy: text(&policy, "ID"),
        query: text(&made(agent, "POST", "/v1/query", &json!({"Name": MARK, "Service": {"Service": MARK}})), "ID"),
        session: text(&put("/v1/session/create", json!({"Name": MARK, "Checks": []})), "ID"),
    }
}

fn call(agent: &Process, method: &str, ask: &SampleRequest, token: Option<&str>) -> Answer {
    let call = agent.call(method, &ask.path).body(&ask.body);
    token
        .map_or_else(|| agent.call(method, &ask.path).body(&ask.body), |token| call.header("X-Consul-Token", token))
        .send()
}

/// The length of the raft log.
fn written(agent: &Process) -> String {
    let this = agent.get("/v1/agent/self").header("X-Consul-Token", ROOT).json();
    text(&this["Stats"]["raft"], "last_log_index")
}

fn methods(route: &Route) -> Vec<&'static str> {
    match (route.pattern, route.methods) {
        ("/v1/query/", _) => vec!["GET", "PUT", "DELETE"],
        (pattern, []) => panic!("{pattern} has methods of its own: name them here"),
        (_, methods) => methods.to_vec(),
    }
}

#[test]
fn every_route_enforces_acls() {
    let agent = Home::dev().config(CONFIG).flag(format!("-node={MARK}-agent")).start_alone();
    let known = fill(&agent);
    let reader = made(&agent, "PUT", "/v1/acl/token", &json!({"Policies": [{"Name": "builtin/global-read-only"}]}));
    let reader = text(&reader, "SecretID");
    // Wait until the event has arrived and the registrations are in the catalog.
    let ready = |path: &str| agent.get(path).header("X-Consul-Token", ROOT).send().text().contains(MARK);
    wait_until("everything is there", || ready("/v1/event/list") && ready(&format!("/v1/health/node/{MARK}-agent")));

    // The agent's own writes come in bursts.
    wait_until("the log rests", || {
        let before = written(&agent);
        std::thread::sleep(QUIET_PERIOD);
        written(&agent) == before
    });

    let (mut before, mut seen) = (written(&agent), BTreeSet::new());
    let mut asked: Vec<(&str, Guard, SampleRequest)> = Vec::new();
    for route in api::routes() {
        for method in methods(&route) {
            asked.push((method, route.guard, sample_request(method, route.pattern, &known)));
        }
    }
    for (method, guard, ask) in &asked {
        let what = format!("{method} {}", ask.path);
        let is_open = matches!(guard, Guard::Open(_) | Guard::Bearer(_));
        for token in [None, Some("99999999-8888-7777-6666-555555555555")] {
            let answer = call(&agent, method, ask, token);
            // An error may echo the request.
            let is_refused = (400..=499).contains(&answer.code);
            let is_everybodys = matches!(guard, Guard::Open(_));
            assert!(
                is_refused || is_everybodys || !answer.text().contains(MARK),
                "{what} tells {token:?}: {}",
                answer.text()
            );
            assert!(
                is_refused || is_open || (token.is_none() && *method == "GET") || ask.reader == OtherData,
                "{what}"
            );
            if token.is_some() && !is_open {
                assert_eq!(answer.code, 403, "{what} accepts an unknown token: {}", answer.text());
            }
        }
        if ask.reader == Endless {
            continue;
        }
        let answer = call(&agent, method, ask, Some(&reader));
        match ask.reader {
            ProtectedData => assert!(answer.text().contains(MARK), "{what}: {} {}", answer.code, answer.text()),
            OtherData => assert!(answer.code != 403 && answer.code != 401, "{what}: {}", answer.text()),
            Refused | Endless => {
                assert!((400..=499).contains(&answer.code), "{what}: {} {}", answer.code, answer.text());
            }
        }
        assert!(!answer.text().contains(ROOT), "{what} shows a secret to a read-only token");
        // Retry, since the agent may have written something itself. A request that writes does so every time.
        let mut tries = 0..5;
        while written(&agent) != before {
            assert!(tries.next().is_some(), "{what} wrote without permission");
            before = written(&agent);
            call(&agent, method, ask, Some(&reader));
            call(&agent, method, ask, None);
        }
        seen.insert((ask.reader == ProtectedData, *method));
    }
    assert!(seen.contains(&(true, "GET")));

    for (method, _, ask) in asked.iter().filter(|(_, _, ask)| ask.by_root) {
        let answer = call(&agent, method, ask, Some(ROOT));
        assert!(![401, 403].contains(&answer.code), "{method} {}: {}", ask.path, answer.text());
    }
    assert_ne!(written(&agent), before, "with permission these requests do write");
}

#[test]
fn a_parked_query_ends_when_its_token_does() {
    let agent = Home::dev().config(CONFIG).start_alone();
    let policy = json!({"Name": "p", "Rules": "key_prefix \"\" { policy = \"read\" }"});
    made(&agent, "PUT", "/v1/acl/policy", &policy);
    let token = made(&agent, "PUT", "/v1/acl/token", &json!({"Policies": [{"Name": "p"}]}));
    made(&agent, "PUT", "/v1/kv/a", &json!(1));
    let secret = text(&token, "SecretID");
    let index = agent.get("/v1/kv/a").header("X-Consul-Token", &secret).send().index();
    let parked = std::thread::scope(|scope| {
        let waiting = scope
            .spawn(|| agent.get(format!("/v1/kv/a?index={index}&wait=60s")).header("X-Consul-Token", &secret).send());
        wait_until("it waits", || {
            let metrics = agent.get("/v1/agent/self").header("X-Consul-Token", ROOT).json();
            metrics["Config"].is_object() && !waiting.is_finished()
        });
        made(&agent, "DELETE", &format!("/v1/acl/token/{}", text(&token, "AccessorID")), &Value::Null);
        waiting.join().expect("it was answered")
    });
    assert_eq!((parked.code, parked.text().as_str()), (403, "ACL not found"));
}

#[test]
fn cached_responses_require_equal_permissions() {
    let agent = Home::dev().config(CONFIG).start_alone();
    made(&agent, "PUT", "/v1/kv/a", &json!(MARK));
    let token = |name: &str, level: &str| {
        let rules = format!("key \"a\" {{ policy = \"{level}\" }}");
        made(&agent, "PUT", "/v1/acl/policy", &json!({"Name": name, "Rules": rules}));
        text(&made(&agent, "PUT", "/v1/acl/token", &json!({"Policies": [{"Name": name}]})), "SecretID")
    };
    let (reader, stranger) = (token("reader", "read"), token("stranger", "deny"));
    // A response is cached when the request is repeated.
    for _ in 0..4 {
        for (secret, code) in [(ROOT, 200), (reader.as_str(), 200), (stranger.as_str(), 403)] {
            agent.get("/v1/kv/a").header("X-Consul-Token", secret).status(code);
        }
    }
    made(&agent, "PUT", "/v1/acl/policy", &json!({"Name": "none"}));
    let policies = made(&agent, "GET", "/v1/acl/policies", &Value::Null);
    let policies = policies.as_array().expect("they are listed");
    let id = policies.iter().find(|policy| policy["Name"] == "reader").map(|policy| text(policy, "ID"));
    made(&agent, "DELETE", &format!("/v1/acl/policy/{}", id.expect("it is there")), &Value::Null);
    agent.get("/v1/kv/a").header("X-Consul-Token", &reader).status(403);
}

#[test]
fn services_come_to_the_catalog_with_their_own_tokens() {
    let db = r#"service { name = "db" token = "nobody's" }"#;
    let agent = Home::dev().config(CONFIG).config(db).start_alone();
    let rules = "service \"web\" { policy = \"write\" } node_prefix \"\" { policy = \"read\" }";
    made(&agent, "PUT", "/v1/acl/policy", &json!({"Name": "web", "Rules": rules}));
    let token = made(&agent, "PUT", "/v1/acl/token", &json!({"Policies": [{"Name": "web"}]}));
    // One denied service does not block the other.
    // Compat: a token in the body is ignored.
    let web = agent.put("/v1/agent/service/register", r#"{"Name": "web", "Token": "nobody's"}"#);
    web.header("X-Consul-Token", &text(&token, "SecretID")).status(200);
    let services = || agent.get("/v1/catalog/services").header("X-Consul-Token", ROOT).json();
    wait_until("the service is there", || services()["web"].is_array());
    assert!(services()["db"].is_null(), "its token is worth nothing");
}

#[test]
fn dns_answers_what_its_token_may_see() {
    let agent = Home::dev().config(CONFIG).start_alone();
    let web = json!({"Node": "n", "Address": "1.2.3.4", "Service": {"Service": "web"}});
    made(&agent, "PUT", "/v1/catalog/register", &web);
    let answers = || agent.dig("web.service.consul", "A").ask().answer.len();
    assert_eq!(answers(), 0);
    made(&agent, "PUT", "/v1/agent/token/dns", &json!({"Token": ROOT}));
    assert_eq!(answers(), 1);
}
