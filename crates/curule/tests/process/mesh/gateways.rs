//! Traffic into the mesh, out of it, and between datacenters.

use serde_json::json;

use super::app::{App, ask_with_tls, expect, listen, wait_for};
use super::grpc::{self, field};
use super::{Host, ROOT, put, with_envoy};
use crate::harness::{Home, wait_until};
use crate::netns::{Net, run};

#[test]
fn from_an_ingress_gateway_to_a_terminating_gateway() {
    with_envoy(|net| {
        let host = Host::server(net);
        // Both run before they have services.
        let _ingress =
            host.envoy(&["-gateway=ingress", "-register", "-service=in", "-address=10.8.0.1:8888", "-token", ROOT]);
        conformance::Agent::at(host.at(8888), None).get("/ready").expect(200, "LIVE\n");
        let address = r#"-address={{ GetInterfaceIP "lan" }}:8443"#;
        let _terminating = host.envoy(&["-gateway=terminating", "-register", "-service=out", address, "-token", ROOT]);
        for name in ["api", "db"] {
            let app = App::start(name).address;
            let service = json!({"Service": name, "Port": app.port()});
            put(
                &host.agent,
                "/v1/catalog/register",
                &json!({"Node": "outside", "Address": app.ip(), "Service": service}),
            );
        }
        host.write(json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
        host.write(
            json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "api"}, {"Name": "db"}]}),
        );
        host.write(json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [
            {"Port": 9000, "Protocol": "http", "Services": [{"Name": "api", "RequestHeaders": {"Add": {"x-via": "in"}}}]},
            {"Port": 9001, "Protocol": "tcp", "Services": [{"Name": "db"}]},
            {"Port": 9002, "Protocol": "http", "TLS": {"Enabled": true}, "Services": [{"Name": "api", "Hosts": ["api.example"]}]},
        ]}));
        wait_for(host.at(9000), "GET /", "403");
        expect(host.at(9001), "GET /", "closed");
        host.intend("in", "*", "allow");
        wait_for(host.at(9001), "GET /", "200 db");
        wait_for(host.at(9000), "GET /", "200 api");
        assert!(expect(host.at(9000), "GET /", "200").contains("x-via: in"));
        let check = json!({"Name": "tls", "HTTP": format!("https://{}/", host.at(9002)), "TLSSkipVerify": true,
            "Header": {"Host": ["api.example:9002"]}, "Interval": "1s", "Status": "warning"});
        put(&host.agent, "/v1/agent/check/register", &check);
        wait_until("a client gets through with TLS", || {
            host.agent.get("/v1/agent/checks").header("X-Consul-Token", ROOT).json()["tls"]["Status"] == "passing"
        });
    });
}

/// Serves a certificate for each host, under the host's name. Returns Envoy's cluster for this server.
pub(super) fn secret_server<const N: usize>(hosts: [&str; N]) -> (String, [rcgen::Certificate; N]) {
    const TYPE: &str = "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret";
    let issued = hosts.map(|host| rcgen::generate_simple_self_signed([host.to_owned()]).expect("the name is valid"));
    let responses = hosts.iter().zip(&issued).map(|(host, own)| {
        let pair = [field(1, field(3, own.cert.pem())), field(2, field(3, own.signing_key.serialize_pem()))].concat();
        let secret = [field(1, TYPE), field(2, [field(1, host), field(2, pair)].concat())].concat();
        ((*host).to_owned(), [field(1, "1"), field(2, secret), field(4, TYPE)].concat())
    });
    let responses: Vec<_> = responses.collect();
    grpc::serve(listen(9443), move |request| {
        responses.iter().filter(|(host, _)| request.contains(host)).flat_map(|(_, response)| response.clone()).collect()
    });
    let endpoint = json!({"endpoint": {"address": {"socket_address": {"address": "10.8.0.254", "port_value": 9443}}}});
    let cluster = json!({"name": "sds", "connect_timeout": "5s", "http2_protocol_options": {},
        "load_assignment": {"cluster_name": "sds", "endpoints": [{"lb_endpoints": [endpoint]}]}});
    (cluster.to_string(), issued.map(|own| own.cert))
}

#[test]
fn an_ingress_gateway_gets_certificates_from_an_sds_server() {
    with_envoy(|net| {
        let (host, (cluster, [for_api, for_all])) = (Host::server(net), secret_server(["api.example", "www.example"]));
        host.use_http();
        host.intend("in", "*", "allow");
        let _proxies = ["api", "www"].map(|name| host.service(name, json!({})));
        let proxy = json!({"Config": {"envoy_extra_static_clusters_json": cluster}});
        put(
            &host.agent,
            "/v1/agent/service/register",
            &json!({"Kind": "ingress-gateway", "Name": "in", "Port": 8888, "Proxy": proxy}),
        );
        let _ingress = host.envoy(&["-gateway=ingress", "-proxy-id=in", "-token", ROOT]);
        let services = json!([
            {"Name": "api", "Hosts": ["api.example"], "TLS": {"SDS": {"CertResource": "api.example"}}},
            {"Name": "www", "Hosts": ["www.example"]},
        ]);
        host.write(json!({"Kind": "ingress-gateway", "Name": "in", "TLS": {"SDS": {"ClusterName": "sds", "CertResource": "www.example"}},
            "Listeners": [{"Port": 9000, "Protocol": "http", "Services": services}]}));
        for (name, certificate) in [("api", &for_api), ("www", &for_all)] {
            wait_until(&format!("{name} answers with its certificate"), || {
                let response = ask_with_tls(host.at(9000), &format!("{name}.example"), certificate);
                response.is_some_and(|response| response.contains(&format!("\r\n{name} GET")))
            });
        }
        expect(host.at(9000), "GET /\nhost: www.example", "closed");
    });
}

fn second_datacenter(net: &Net) -> Host {
    let config = format!(
        r#"datacenter = "dc2" primary_datacenter = "dc1" retry_join_wan = ["10.7.0.1"]
        acl {{ enable_token_replication = true tokens {{ replication = "{ROOT}" }} }}"#
    );
    let host = Host::start(net.node(2), Home::durable().config(&config));
    // Until then the primary resolves tokens. A new one would work, and then be unknown until it has been copied.
    wait_until("the first tokens have been copied", || {
        host.agent.get("/v1/acl/replication").header("X-Consul-Token", ROOT).json()["InSync"] == true
    });
    host
}

#[test]
fn an_upstream_leaves_a_lost_datacenter_when_its_instances_are_gone_too() {
    with_envoy(|net| {
        let near = Host::server(net);
        near.intend("web", "api", "allow");
        near.write(json!({"Kind": "service-resolver", "Name": "api", "Failover": {"*": {"Datacenters": ["dc1"]}}}));
        let far = second_datacenter(net);
        let (_near_api, far_api) = (near.service("api-near", json!({})), far.service("api-far", json!({})));
        let mut upstream = near.upstream("api", 9000);
        upstream["Datacenter"] = json!("dc2");
        let web = near.service("web", json!({"Upstreams": [upstream]}));
        wait_for(near.at(9000), "GET /", "200 api-far");
        far.agent.crash();
        wait_until("Envoy checks the instance itself", || web.stat("health_check.success") > 0);
        wait_for(near.at(9000), "GET /", "200 api-far");
        far_api.quit();
        wait_for(near.at(9000), "GET /", "200 api-near");
    });
}

#[test]
fn between_datacenters() {
    with_envoy(|net| {
        let near = Host::server(net);
        near.intend("web", "api", "allow");
        let far = second_datacenter(net);
        let gateways = [&near, &far].map(|host| host.envoy(&["-gateway=mesh", "-register", "-token", ROOT]));
        let _api = far.service("api", json!({}));
        let mut upstream = near.upstream("api", 9000);
        upstream["Datacenter"] = json!("dc2");
        let _web = near.service("web", json!({"Upstreams": [upstream]}));
        wait_for(near.at(9000), "GET /", "200 api");
        let forwarded = || gateways.each_ref().map(|gateway| gateway.stat("consul.upstream_cx_total") > 0);
        assert_eq!(forwarded(), [false, false]);
        for (mode, expected) in [("remote", [false, true]), ("local", [true, true])] {
            near.write(json!({"Kind": "proxy-defaults", "Name": "global", "MeshGateway": {"Mode": mode}}));
            wait_until("traffic passes the gateways", || {
                wait_for(near.at(9000), "GET /", "200 api");
                forwarded() == expected
            });
        }
    });
}

#[test]
fn the_gateway_of_another_datacenter_may_have_a_host_name() {
    with_envoy(|net| {
        let near = Host::server(net);
        near.intend("web", "api", "allow");
        near.write(json!({"Kind": "proxy-defaults", "Name": "global", "MeshGateway": {"Mode": "remote"}}));
        let far = second_datacenter(net);
        // The test has its own mounts.
        let hosts = near.home.path().join("hosts");
        std::fs::write(&hosts, format!("127.0.0.1 localhost\n{} gateway.test\n", far.node.address())).unwrap();
        run(&format!("mount --bind {} /etc/hosts", hosts.display()));
        let _gateway = far.envoy(&[
            "-gateway=mesh",
            "-register",
            "-wan-address=gateway.test:8443",
            &format!("-address={}:8443", far.node.address()),
            "-token",
            ROOT,
        ]);
        let _api = far.service("api", json!({}));
        let mut upstream = near.upstream("api", 9000);
        upstream["Datacenter"] = json!("dc2");
        let _web = near.service("web", json!({"Upstreams": [upstream]}));
        wait_for(near.at(9000), "GET /", "200 api");
    });
}
