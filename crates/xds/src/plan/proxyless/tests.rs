//! The tests with `grpcio` cover what a real client does with these plans.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};
use state::discovery_chain::Failover;

use super::routes::adapt;
use crate::input::{Content, Input, Reading, Readings};
use crate::plan::Plan;
use crate::proxyless::announcing;
use crate::{Kind, Resources, proto};

fn known(content: Content) -> Reading {
    Reading::Known(Arc::new(content))
}

fn rows(services: &[Value]) -> Content {
    let row = |service| json!({"Node": {"Node": "n", "Address": "10.0.0.9"}, "Service": service, "Checks": []});
    Content::Instances(serde_json::from_value(services.iter().map(row).collect()).unwrap())
}

fn instance(port: u16) -> Value {
    json!({"ID": format!("web{port}"), "Port": port, "Weights": {"Passing": 1, "Warning": 1}})
}

/// The chain of `web`, which fails over to dc2.
fn chain() -> Content {
    let Some(Content::Chain(mut chain)) = Content::default_chain("web", "dc1") else { panic!("no chain") };
    let mut far = chain.targets.values().next().unwrap().clone();
    (far.id, far.datacenter) = ("far".into(), "dc2".into());
    chain.targets.insert("far".into(), far);
    let resolver = chain.nodes.values_mut().next().unwrap().resolver.as_mut().unwrap();
    resolver.failover = Some(Failover { targets: vec!["far".into()], policy: None });
    Content::Chain(chain)
}

struct World {
    chain: Reading,
    near: Reading,
    far: Reading,
    sidecars: Reading,
}

fn world(near: &[Value], far: &[Value]) -> World {
    World { chain: known(chain()), near: known(rows(near)), far: known(rows(far)), sidecars: known(rows(&[])) }
}

impl World {
    fn read(&self, input: &Input) -> Reading {
        match input {
            Input::ProxylessChain { service } if service == "web" => self.chain.clone(),
            Input::ProxylessInstances { is_mesh: true, .. } => self.sidecars.clone(),
            Input::ProxylessInstances { datacenter, .. } if datacenter == "dc1" => self.near.clone(),
            Input::ProxylessInstances { .. } => self.far.clone(),
            Input::Defaults { .. } => known(Content::Defaults(Box::default())),
            other => panic!("{other:?}"),
        }
    }

    /// Priority, weight and ports of each locality. `None` if nothing is sent.
    fn offered(&self) -> Option<String> {
        let mut readings = Readings::new();
        for _ in 0..3 {
            let inputs = Plan::proxyless("dc1", "web:50051", &readings, &BTreeSet::new()).inputs;
            readings = inputs.into_iter().map(|input| (input.clone(), self.read(&input))).collect();
        }
        let resources = Plan::proxyless("dc1", "web:50051", &readings, &BTreeSet::new()).resources?;
        for kind in Kind::ALL {
            for resource in resources.of(kind).values() {
                proto::encode(kind.message(), &resource.json).unwrap();
            }
        }
        let assignment = &resources.of(Kind::Endpoints)["web.default.default.dc1"].json;
        let assignment: Value = serde_json::from_str(assignment).unwrap();
        let shown = assignment["endpoints"].as_array().unwrap().iter().map(|locality| {
            let members = locality["lb_endpoints"].as_array().unwrap().iter();
            let ports: Value =
                members.map(|own| own["endpoint"]["address"]["socket_address"]["port_value"].clone()).collect();
            format!("p{} w{} {ports}", locality["priority"], locality["load_balancing_weight"])
        });
        Some(shown.collect::<Vec<_>>().join(", "))
    }
}

#[test]
fn weights_become_localities_and_failover_targets_priorities() {
    let heavy = json!({"ID": "heavy", "Port": 3, "Weights": {"Passing": 500, "Warning": 1}});
    let offered = world(&[instance(1), instance(2), heavy], &[instance(4)]).offered();
    assert_eq!(offered.unwrap(), "p0 w2 [1,2], p0 w500 [3], p1 w1 [4]");
    assert_eq!(world(&[], &[instance(4)]).offered().unwrap(), "p0 w1 [4]", "priorities have no gaps");
    assert_eq!(world(&[], &[]).offered().unwrap(), "");
}

#[test]
fn an_instance_that_grpc_would_reject_is_left_out() {
    let near = [instance(1), instance(1), instance(0), json!({"Port": 2, "Address": "db.example.com"}), instance(70)];
    assert_eq!(world(&near, &[instance(70)]).offered().unwrap(), "p0 w2 [1,70]");
}

#[test]
fn an_instance_that_needs_mutual_tls_is_left_out() {
    let near = [
        instance(1),
        instance(2),
        json!({"Port": 3, "Connect": {"Native": true}}),
        json!({"Port": 4, "Kind": "mesh-gateway"}),
    ];
    let sidecar = json!({"Kind": "connect-proxy", "Proxy": {"DestinationServiceID": "WEB2"}});
    assert_eq!(World { sidecars: known(rows(&[sidecar])), ..world(&near, &[]) }.offered().unwrap(), "p0 w1 [1]");
}

#[test]
fn nothing_is_sent_while_it_could_be_wrong() {
    let both = || world(&[instance(1)], &[instance(4)]);
    for missing in [Reading::Pending, Reading::Failed] {
        assert_eq!(World { chain: missing.clone(), ..both() }.offered(), None);
        assert_eq!(World { near: missing.clone(), ..both() }.offered(), None);
        assert_eq!(World { sidecars: missing.clone(), ..both() }.offered(), None);
        assert_eq!(World { far: missing, ..both() }.offered().unwrap(), "p0 w1 [1]");
    }
    assert_eq!(World { far: Reading::Failed, ..world(&[], &[]) }.offered().unwrap(), "");
    assert_eq!(World { chain: Reading::Denied, ..both() }.offered().unwrap(), "");
}

#[test]
fn remembered_instances_are_enough_without_servers() {
    let near = Reading::Stale(Arc::new(rows(&[instance(1)])));
    let offline = World { chain: Reading::Failed, near, far: Reading::Failed, sidecars: Reading::Failed };
    assert_eq!(offline.offered().unwrap(), "p0 w1 [1]");
}

#[test]
fn a_new_cluster_is_announced_behind_the_old_routes() {
    let resources = |service: &str| {
        let mut readings = Readings::new();
        readings.insert(
            Input::ProxylessChain { service: "web".into() },
            known(Content::default_chain(service, "dc1").unwrap()),
        );
        readings.extend(super::inputs_of(service, "dc1").map(|input| (input, known(rows(&[])))));
        Plan::proxyless("dc1", "web", &readings, &BTreeSet::new()).resources.unwrap()
    };
    assert!(announcing(&resources("web"), &resources("web")).is_none());
    let both = announcing(&resources("web"), &resources("next")).unwrap();
    let listener = &both.of(Kind::Listener)["web"].json;
    assert!(listener.find("\"web.default").unwrap() < listener.find("\"next.default").unwrap(), "{listener}");
    assert_eq!([Kind::Cluster, Kind::Endpoints].map(|kind| both.of(kind).len()), [2, 2]);
}

/// The plan for a chain with a second cluster, for the service `other`. All inputs of `web` are known.
fn beside_other(datacenter: &str, is_overdue: bool, read: impl Fn(&Input) -> Reading) -> Option<Resources> {
    let Some(Content::Chain(mut chain)) = Content::default_chain("web", "dc1") else { panic!("no chain") };
    let Some(Content::Chain(other)) = Content::default_chain("other", datacenter) else { panic!("no chain") };
    chain.nodes.extend(other.nodes);
    chain.targets.extend(other.targets);

    let mut readings = Readings::from(super::inputs_of("web", "dc1").map(|input| (input, known(rows(&[])))));
    readings.insert(Input::ProxylessChain { service: "web".into() }, known(Content::Chain(chain)));
    for _ in 0..3 {
        for input in Plan::proxyless("dc1", "web", &readings, &BTreeSet::new()).inputs {
            readings.entry(input).or_insert_with_key(&read);
        }
    }

    let overdue = readings.keys().filter(|_| is_overdue).cloned().collect();
    Plan::proxyless("dc1", "web", &readings, &overdue).resources
}

fn placeholders(resources: &Resources) -> Vec<bool> {
    resources.of(Kind::Endpoints).values().map(|resource| resource.is_placeholder).collect()
}

#[test]
fn a_target_that_fails_or_is_overdue_holds_back_no_other() {
    for (datacenter, lacks_only_defaults) in [("dc2", false), ("dc1", false), ("dc1", true)] {
        let plan = |reading: Reading, is_overdue| {
            let read = |input: &Input| match input {
                Input::ProxylessInstances { .. } if lacks_only_defaults => {
                    known(rows(&[json!({"Kind": "connect-proxy"})]))
                }
                _ => reading.clone(),
            };
            beside_other(datacenter, is_overdue, read).as_ref().map(placeholders)
        };

        assert_eq!(plan(Reading::Pending, false), None);
        assert_eq!(plan(Reading::Pending, true), Some(vec![true, false]));
        assert_eq!(plan(Reading::Failed, false), Some(vec![true, false]));
    }
}

#[test]
fn a_service_that_is_only_in_a_lost_datacenter_has_its_listener() {
    let mut readings = Readings::from(super::inputs_of("web", "dc2").map(|input| (input, Reading::Failed)));
    let chain = Content::default_chain("web", "dc2").unwrap();
    readings.insert(Input::ProxylessChain { service: "web".into() }, known(chain));

    let resources = Plan::proxyless("dc1", "web", &readings, &BTreeSet::new()).resources.unwrap();
    assert_eq!(placeholders(&resources), [true]);
}

#[test]
fn an_announcement_keeps_its_placeholders() {
    let [old, new] = ["dc2", "dc3"].map(|datacenter| beside_other(datacenter, false, |_| Reading::Failed).unwrap());
    assert_eq!(placeholders(&announcing(&old, &new).unwrap()), [true, true, false]);
}

#[test]
fn a_header_that_clients_may_not_see_causes_a_warning() {
    for (name, prefix, expected) in [(":authority", "/", 1), (":path", "/a", 1), (":path", "/", 0), (":method", "/", 0)]
    {
        let mut warnings = BTreeSet::new();
        adapt(vec![json!({"match": {"prefix": prefix, "headers": [{"name": name}]}})], &mut warnings);
        assert_eq!(warnings.len(), expected, "{name} {prefix}");
    }
}

fn adapted(routes: &Value) -> Value {
    adapt(routes.as_array().unwrap().clone(), &mut BTreeSet::new()).into()
}

#[test]
fn fractions_keep_their_shares() {
    let route =
        |sum: Option<u32>| json!({"match": {"runtime_fraction": {"default_value": {"numerator": sum}}}, "route": {}});
    let routes = adapted(&[Some(5000), Some(7500), None, Some(1000), None].map(route).to_vec().into());
    let numerators: Value =
        (0..5).map(|at| routes[at]["match"]["runtime_fraction"]["default_value"]["numerator"].clone()).collect();
    assert_eq!(numerators, json!([500_000, 500_000, null, 100_000, null]));
}

#[test]
fn a_call_is_a_post_without_parameters() {
    let methods =
        |list: &str| json!({"headers": [{"name": ":method", "string_match": {"safe_regex": {"regex": list}}}]});
    let matchers = [
        methods("GET|PUT"),
        methods("GET|POST"),
        json!({"query_parameters": [{}]}),
        json!({"headers": [{"name": "X-A"}]}),
    ];
    let routes = adapted(&matchers.map(|matcher| json!({"match": matcher, "direct_response": {}})).to_vec().into());
    let failing = |headers| json!({"match": {"headers": headers}, "non_forwarding_action": {}});
    assert_eq!(routes, json!([failing(json!([])), failing(json!([{"name": "x-a"}]))]));
}

#[test]
fn a_failed_connection_does_not_allow_retries_of_calls_that_arrived() {
    for (conditions, expected) in [
        ("connect-failure,refused-stream", Value::Null),
        ("5xx,cancelled,reset,retriable-4xx", json!("cancelled,unavailable")),
    ] {
        let routes = adapted(&json!([{"match": {}, "route": {"retry_policy": {"retry_on": conditions}}}]));
        assert_eq!(routes[0]["route"]["retry_policy"]["retry_on"], expected);
    }
}
