//! After any order of changes, a running Envoy has the same configuration as one that has just started.
//!
//! Envoy waits for endpoints and routes without a timeout here, so an answer that never comes fails the test.
//! `PROCESS_SEED` selects another sequence.

use std::collections::{BTreeMap, BTreeSet};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::app::wait_for;
use super::{Envoy, Host, ROOT, put, with_envoy};
use crate::harness::{SeededRng, wait_until};

const ROUNDS: usize = 2;
const CHANGES_PER_ROUND: usize = 60;
/// `v1.api` has the server name of a subset of `api`.
const SERVICES: [&str; 4] = ["api", "db", "spare", "v1.api"];
const PROXIES: [&[&str]; 4] = [
    &["-sidecar-for=web"],
    &["-gateway=ingress", "-proxy-id=in"],
    &["-gateway=terminating", "-proxy-id=out"],
    &["-gateway=mesh", "-proxy-id=across"],
];

fn defaults(protocol: &str) -> Value {
    json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": protocol, "xds_fetch_timeout_ms": 0}})
}

struct Changes<'h> {
    host: &'h Host,
    dice: SeededRng,
    accepted: usize,
}

impl Changes<'_> {
    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.dice.below(choices.len() as u64) as usize].clone()
    }

    /// Entries that contradict each other, or that Envoy would reject, are refused and do not count.
    fn step(&mut self) {
        let agent = &self.host.agent;
        let call = match self.dice.below(10) {
            0 => agent.put_json("/v1/agent/service/register", &self.sidecar()),
            1 | 2 => agent.put_json("/v1/catalog/register", &self.instance()),
            3 => agent.put_json("/v1/catalog/deregister", &json!({"Node": self.instance()["Node"]})),
            _ => {
                let entry = self.entry();
                let [kind, name] = ["Kind", "Name"].map(|key| entry[key].as_str().unwrap_or("mesh").to_owned());
                if kind != "proxy-defaults" && self.dice.below(4) == 0 {
                    agent.delete(format!("/v1/config/{kind}/{name}"))
                } else {
                    agent.put_json("/v1/config", &entry)
                }
            }
        };
        self.accepted += usize::from(call.header("X-Consul-Token", ROOT).send().code == 200);
    }

    fn sidecar(&mut self) -> Value {
        let names = self.pick(&[&["api", "db"][..], &["db", "api"], &["spare", "api", "db"], &["db"]]);
        let upstreams: Vec<Value> =
            names.iter().zip(9000..).map(|(name, port)| self.host.upstream(name, port)).collect();
        let proxy = json!({"Upstreams": upstreams, "Mode": self.pick(&["direct", "transparent"])});
        json!({"Name": "web", "Port": 80, "Connect": {"SidecarService": {"Port": 21000, "Proxy": proxy}}})
    }

    /// A proxy, or an instance outside the mesh. Nothing listens at its address.
    fn instance(&mut self) -> Value {
        let (name, node) = (self.pick(&SERVICES), self.dice.below(6));
        let mut service = json!({"Service": name, "Port": 8000, "Tags": [self.pick(&["v1", "v2"])]});
        if self.dice.below(3) > 0 {
            service["Service"] = format!("{name}-proxy").into();
            service["Kind"] = "connect-proxy".into();
            service["Proxy"] = json!({"DestinationServiceName": name});
        }
        json!({"Node": format!("fake{node}"), "Address": format!("127.0.1.{node}"), "Service": service,
            "Check": {"Name": "alive", "Status": self.pick(&["passing", "passing", "warning", "critical"])}})
    }

    fn entry(&mut self) -> Value {
        let (name, other) = (self.pick(&SERVICES[..3]), self.pick(&SERVICES));
        let protocol = self.pick(&["http", "http", "http", "tcp", "grpc"]);
        let headers =
            json!({"Set": {self.pick(&["x-a", "x-b", "x-c", "host"]): self.pick(&["a", "%PROTOCOL%", "5%%", "5%"])}});
        let check = json!({"Consecutive5xx": self.dice.below(3), "EnforcingConsecutiveGatewayFailure": self.pick(&[0, 100, 101])});
        let (kind, name, mut entry) = match self.dice.below(12) {
            0 => return defaults(protocol),
            1 => {
                let upstreams =
                    json!({"Defaults": {"PassiveHealthCheck": check, "ConnectTimeoutMs": self.pick(&[0, 900])}});
                let own = json!({"Protocol": protocol, "UpstreamConfig": upstreams, "MaxRequestHeadersKB": self.pick(&[0, 96])});
                ("service-defaults", self.pick(&[name, "web"]), own)
            }
            2..=4 => ("service-resolver", name, self.resolver(other)),
            5 => {
                let first = self.pick(&[0, 30, 100]);
                let splits =
                    json!([{"Weight": first, "RequestHeaders": headers}, {"Weight": 100 - first, "Service": other}]);
                ("service-splitter", name, json!({"Splits": splits}))
            }
            6 => {
                let matcher = json!({"HTTP": {"PathRegex": self.pick(&["/a.*", r"/\pL+\C", "/b", "/(?!a)"])}});
                let route = json!({"Match": matcher, "Destination": {"Service": other, "ResponseHeaders": headers}});
                ("service-router", name, json!({"Routes": [route]}))
            }
            7 => {
                let sources =
                    json!([{"Name": self.pick(&["web", "in", "*"]), "Action": self.pick(&["allow", "deny"])}]);
                ("service-intentions", self.pick(&[name, "web", "*"]), json!({"Sources": sources}))
            }
            8 | 9 => {
                let first = json!({"Name": name, "Hosts": ["a.test", "A.test"], "PassiveHealthCheck": check});
                let second = json!({"Name": other, "Hosts": [self.pick(&["a.test:8080", "b.test", "A.TEST"])]});
                let services = self.pick(&[json!([{"Name": name}]), json!([{"Name": "*"}]), json!([first, second])]);
                let listener = json!({"Port": self.pick(&[8080, 8081]), "Protocol": protocol, "Services": services});
                (
                    "ingress-gateway",
                    "in",
                    json!({"Listeners": [listener], "TLS": {"Enabled": self.pick(&[true, false])}}),
                )
            }
            10 => ("terminating-gateway", "out", json!({"Services": [{"Name": self.pick(&[other, "*"])}]})),
            _ => {
                let curves = self.pick(&[&[][..], &["P-384", "P-384"]]);
                let tls = json!({"Incoming": {"TLSMinVersion": self.pick(&["", "TLSv1_3"]), "ECDHCurves": curves}});
                return json!({"Kind": "mesh", "TLS": tls, "ValidateClusters": self.pick(&[true, false])});
            }
        };
        (entry["Kind"], entry["Name"]) = (kind.into(), name.into());
        entry
    }

    fn resolver(&mut self, other: &str) -> Value {
        let subsets = json!({"v1": {"Filter": "v1 in Service.Tags"}, "v2": {"Filter": "v2 in Service.Tags"}});
        let balancer = json!({"Policy": "least_request", "LeastRequestConfig": {"ChoiceCount": self.dice.below(4)}});
        let mut resolver = self.pick(&[
            json!({"Redirect": {"Service": other}}),
            json!({"Failover": {"*": {"Service": other}}}),
            json!({"Failover": {"*": {"Targets": [{"Datacenter": "dc9"}, {"Service": other}]}}}),
            json!({"Subsets": subsets, "DefaultSubset": "v1"}),
            json!({"LoadBalancer": balancer}),
        ]);
        resolver["RequestTimeout"] = self.pick(&["0s", "2s", "2562047h47m16.8s"]).into();
        resolver
    }
}

/// What Envoy uses or waits for, by section and name, without times and versions.
fn configuration(envoy: &Envoy) -> BTreeMap<String, Value> {
    let (dump, mut all) = (envoy.admin.get("/config_dump").json(), BTreeMap::new());
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let configs = list(&dump["configs"]);
    let sections = configs.iter().filter_map(Value::as_object).flatten();
    for (section, items) in sections.filter(|(section, _)| section.starts_with("dynamic_")) {
        for item in list(items) {
            let places = ["/cluster", "/route_config", "/secret", "/active_state/listener", "/warming_state/listener"];
            for (place, resource) in places.into_iter().filter_map(|place| Some((place, item.pointer(place)?))) {
                all.insert(format!("{section}{place} {}", resource["name"]), resource.clone());
            }
        }
    }
    let clusters = list(&envoy.admin.get("/clusters?format=json").json()["cluster_statuses"]);
    for cluster in clusters.iter().filter(|cluster| cluster["added_via_api"] == true) {
        let shown = |host: &Value| json!([host["address"], host["weight"], host["health_status"]["eds_health_status"]]);
        let hosts: BTreeSet<_> = list(&cluster["host_statuses"]).iter().map(|host| shown(host).to_string()).collect();
        all.insert(format!("endpoints {}", cluster["name"]), json!(hosts));
    }
    all
}

/// The resources that differ, or that are not ready.
fn differences(running: &Envoy, fresh: &Envoy) -> Vec<String> {
    let (running, fresh) = (configuration(running), configuration(fresh));
    let names: BTreeSet<&String> = running.keys().chain(fresh.keys()).collect();
    let wrong = names.into_iter().filter(|name| running.get(*name) != fresh.get(*name) || name.contains("warming"));
    wrong.cloned().collect()
}

#[test]
fn a_running_proxy_ends_up_like_a_fresh_one() {
    with_envoy(|net| {
        let (host, seed) = (Host::server(net), std::env::var("PROCESS_SEED").map_or(1, |seed| seed.parse().unwrap()));
        let mut changes = Changes { host: &host, dice: SeededRng::new(seed), accepted: 0 };
        host.write(defaults("http"));
        put(&host.agent, "/v1/agent/service/register", &changes.sidecar());
        for (kind, name, port) in [("ingress", "in", 8888), ("terminating", "out", 8443), ("mesh", "across", 8444)] {
            let gateway = json!({"Kind": format!("{kind}-gateway"), "Name": name, "Port": port});
            put(&host.agent, "/v1/agent/service/register", &gateway);
        }
        // Two proxies can share their ports.
        let start = |flags: &[&str]| host.envoy(&[flags, &["-token", ROOT]].concat());
        let running = PROXIES.map(start);
        for round in 0..ROUNDS {
            for _ in 0..CHANGES_PER_ROUND {
                // A paused proxy stands for a busy one, whose requests arrive after further changes.
                let (proxy, signal) = (changes.dice.below(4), changes.pick(&[Signal::SIGSTOP, Signal::SIGCONT]));
                running[proxy as usize].signal(signal);
                changes.step();
            }
            running.iter().for_each(|proxy| proxy.signal(Signal::SIGCONT));
            for (flags, running) in PROXIES.into_iter().zip(&running) {
                let (fresh, mut reported) = (start(flags), Vec::new());
                wait_until(&format!("{flags:?} catches up in round {round} of seed {seed}"), || {
                    let left = differences(running, &fresh);
                    if left != reported {
                        eprintln!("{flags:?} differs in {left:?}");
                    }
                    reported = left;
                    reported.is_empty()
                });
                fresh.quit();
            }
        }
        assert!(changes.accepted > ROUNDS * CHANGES_PER_ROUND / 2, "only {} changes were accepted", changes.accepted);
    });
}

#[test]
fn a_change_that_is_undone_does_not_hold_back_an_intention() {
    with_envoy(|net| {
        let host = Host::server(net);
        host.write(defaults("http"));
        host.intend("api", "api", "allow");
        let busy = host.service("api", json!({"Upstreams": [host.upstream("api", 9000)]}));
        let observer = host.service("web", json!({"Upstreams": [host.upstream("api", 9001)]}));
        wait_for(host.at(9000), "GET /", "200");
        busy.signal(Signal::SIGSTOP);
        for failover in [json!({"*": {"Service": "spare"}}), Value::Null] {
            host.write(json!({"Kind": "service-resolver", "Name": "api", "Failover": failover}));
            wait_until("the agent has sent the change", || {
                observer.admin.get("/clusters").send().text().contains("failover-target") == failover.is_object()
            });
        }
        busy.signal(Signal::SIGCONT);
        host.intend("api", "api", "deny");
        wait_for(host.at(9000), "GET /", "403");
        assert_eq!(busy.stat("control_plane.connected_state"), 1);
        assert!(!host.home.log().contains("closing xDS stream"));
    });
}
