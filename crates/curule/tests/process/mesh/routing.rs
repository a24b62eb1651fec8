//! Routers, splitters, resolvers and prepared queries choose the instance that gets a request.

use serde_json::{Value, json};

use super::app::{App, Client, Load, expect, listen, wait_for};
use super::{Host, ROOT, with_envoy};
use crate::harness::wait_until;

#[test]
fn a_discovery_chain_changes_under_load() {
    with_envoy(|net| {
        let host = Host::server(net);
        host.use_http();
        host.intend("web", "*", "allow");
        let _instances = ["api-1", "api-2", "spare"].map(|id| host.service(id, json!({})));
        let web = host.service("web", json!({"Upstreams": [host.upstream("api", 9000)]}));
        let load = Load::start(host.at(9000));
        let resolver = |failover: Value| {
            json!({"Kind": "service-resolver", "Name": "api", "DefaultSubset": "v1", "Failover": failover,
                "LoadBalancer": {"Policy": "ring_hash", "RingHashConfig": {"MinimumRingSize": 16},
                    "HashPolicies": [{"Field": "cookie", "FieldValue": "id", "CookieConfig": {"Session": true}}, {"SourceIP": true}]},
                "Subsets": {"v1": {"Filter": "\"api-1\" in Service.Tags"}, "v2": {"Filter": "\"api-2\" in Service.Tags"}}})
        };
        host.write(resolver(Value::Null));
        load.changes("200 api-2", "200 api-1");

        let split = |first: f32| {
            host.write(json!({"Kind": "service-splitter", "Name": "api",
                "Splits": [{"Weight": first, "ServiceSubset": "v1"}, {"Weight": 100.0 - first, "ServiceSubset": "v2"}]}));
        };
        split(50.0);
        wait_for(host.at(9000), "GET /", "200 api-2");
        wait_for(host.at(9000), "GET /", "200 api-1");
        split(0.0);
        load.changes("200 api-1", "200 api-2");

        host.write(json!({"Kind": "service-router", "Name": "api", "Routes": [{
            "Match": {"HTTP": {"PathPrefix": "/old/", "CaseInsensitive": true, "Methods": ["GET"],
                "Header": [{"Name": "x-new", "Present": true, "Invert": true}], "QueryParam": [{"Name": "v", "Regex": "[01]"}]}},
            "Destination": {"ServiceSubset": "v1", "PrefixRewrite": "/", "RequestTimeout": "20s", "NumRetries": 2,
                "RetryOnStatusCodes": [503], "RequestHeaders": {"Set": {"x-routed": "yes"}, "Remove": ["x-secret"]}},
        }]}));
        wait_for(host.at(9000), "GET /OLD/a?v=1", "200 api-1 GET /a?v=1");
        let seen = expect(host.at(9000), "GET /old/a?v=1\nx-secret: 1", "200 api-1");
        assert!(seen.contains("x-routed: yes") && !seen.contains("x-secret"), "{seen}");
        for other in ["GET /old/a?v=2", "DELETE /old/a?v=1", "GET /old/a?v=1\nx-new: 1"] {
            expect(host.at(9000), other, "200 api-2");
        }

        // The first target is in a datacenter that does not exist.
        host.write(resolver(json!({"v2": {"Targets": [{"Datacenter": "dc9"}, {"Service": "spare"}]}})));
        wait_until("failover is set up", || web.stat("failover-target~0~.*upstream_cx_total") > 0);
        host.maintain("api-2", true);
        load.changes("200 api-2", "200 spare");
        host.maintain("api-2", false);
        load.changes("200 spare", "200 api-2");
    });
}

#[test]
fn each_split_has_the_timeout_of_its_resolver() {
    with_envoy(|net| {
        let host = Host::server(net);
        host.use_http();
        host.intend("web", "*", "allow");
        let _instances = ["api", "spare", "third"].map(|id| host.service(id, json!({})));
        for (name, timeout) in [("api", "100s"), ("spare", "200s")] {
            host.write(json!({"Kind": "service-resolver", "Name": name, "RequestTimeout": timeout}));
        }
        let splits = json!([{"Weight": 30}, {"Weight": 30, "Service": "spare"}, {"Weight": 40, "Service": "third"}]);
        host.write(json!({"Kind": "service-splitter", "Name": "api", "Splits": splits}));
        let web = host.service("web", json!({"Upstreams": [host.upstream("api", 9000)]}));
        for answer in ["200 api", "200 spare", "200 third"] {
            wait_for(host.at(9000), "GET /", answer);
        }
        let dump = web.admin.get("/config_dump?resource=dynamic_route_configs&name_regex=api").json();
        let routes = dump["configs"][0]["route_config"]["virtual_hosts"][0]["routes"].as_array().unwrap().iter();
        let shown = routes.map(|route| {
            let cluster = route["route"]["weighted_clusters"]["clusters"][0]["name"].as_str().unwrap();
            json!([
                cluster.split('.').next(),
                route["route"]["timeout"],
                route["match"]["runtime_fraction"]["default_value"]["numerator"]
            ])
        });
        assert_eq!(
            shown.collect::<Value>(),
            json!([["api", "100s", 3000], ["spare", "200s", 6000], ["third", null, null]])
        );
    });
}

#[test]
fn a_prepared_query_is_an_upstream() {
    with_envoy(|net| {
        let host = Host::server(net);
        host.intend("web", "api", "allow");
        let _instances = ["api-1", "api-2"].map(|id| host.service(id, json!({})));
        let query = json!({"Name": "second", "Service": {"Service": "api", "Tags": ["api-2"]}});
        host.agent.post("/v1/query", query.to_string()).header("X-Consul-Token", ROOT).status(200);
        let mut upstream = host.upstream("second", 9000);
        upstream["DestinationType"] = json!("prepared_query");
        let _web = host.service("web", json!({"Upstreams": [upstream]}));
        Load::start(host.at(9000)).changes("200 api-2", "200 api-2");
        host.maintain("api-2", true);
        wait_for(host.at(9000), "GET /", "closed");
    });
}

#[test]
fn an_endpoint_with_the_wrong_identity_gets_no_traffic() {
    with_envoy(|net| {
        let host = Host::server(net);
        host.intend("*", "*", "allow");
        let _other = host.service("other", json!({}));
        // An outdated registration: the port now belongs to the sidecar of another service.
        let service =
            json!({"Kind": "connect-proxy", "Service": "p", "Port": 21000, "Proxy": {"DestinationServiceName": "api"}});
        super::put(
            &host.agent,
            "/v1/catalog/register",
            &json!({"Node": "old", "Address": host.node.address(), "Service": service}),
        );
        let web = host.service("web", json!({"Upstreams": [host.upstream("api", 9000)]}));
        expect(host.at(9000), "GET /", "closed");
        assert_eq!(web.stat("fail_verify_san"), 1);
    });
}

#[test]
fn one_of_two_instances_is_ejected() {
    with_envoy(|net| {
        let host = Host::server(net);
        host.use_http();
        host.intend("web", "api", "allow");
        let check = json!({"MaxFailures": 2, "BaseEjectionTime": "1h"});
        host.write(json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http", "UpstreamConfig": {"Defaults": {"PassiveHealthCheck": check}}}));
        let failing = App::answering(listen(0), |_| (503, b"failing".to_vec()));
        let _instances = [host.service("api-1", json!({})), host.service_of(failing, "api-2", json!({}))];
        let _web = host.service("web", json!({"Upstreams": [host.upstream("api", 9000)]}));
        wait_for(host.at(9000), "GET /", "503 failing");
        wait_until("twenty requests in a row succeed", || {
            (0..20).all(|_| Client::connect(host.at(9000)).ask("GET /").starts_with("200"))
        });
    });
}
