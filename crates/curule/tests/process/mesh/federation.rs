//! WAN federation through mesh gateways.

use serde_json::json;

use super::app::wait_for;
use super::{Envoy, Host, ROOT, put, with_envoy};
use crate::clusters::tls::{Authority, STRICT};
use crate::harness::{Home, wait_until};

const ENABLED: &str =
    r#"primary_datacenter = "dc1" connect { enabled = true enable_mesh_gateway_wan_federation = true }"#;

fn gateway(host: &Host) -> Envoy {
    host.envoy(&["-gateway=mesh", "-register", "-expose-servers", "-token", ROOT])
}

fn reaches(host: &Host, datacenter: &str) -> bool {
    host.agent.put(format!("/v1/kv/a?dc={datacenter}"), "b").header("X-Consul-Token", ROOT).send().code == 200
}

#[test]
fn servers_and_services_use_only_the_gateways() {
    with_envoy(|net| {
        let authority = Authority::new();
        let home =
            |certificate: &str| Home::durable().config(ENABLED).config(&authority.config_with(certificate, STRICT));
        let near = Host::start(net.node(1), home("dc1-server").flag("-node=n1"));
        let near_gateway = gateway(&near);
        near.intend("web", "api", "allow");
        near.write(json!({"Kind": "proxy-defaults", "Name": "global", "MeshGateway": {"Mode": "local"}}));
        // The advertised address leads nowhere.
        let secondary = format!(
            r#"datacenter = "dc2" primary_gateways = ["10.7.0.1"] advertise_addr_wan = "10.7.0.99"
            acl {{ enable_token_replication = true tokens {{ replication = "{ROOT}" }} }}"#
        );
        let far = Host::start(net.node(2), home("dc2-server").flag("-node=n2").config(&secondary));
        let flags = [
            "-gateway=mesh",
            "-register",
            "-expose-servers",
            "-wan-address=10.7.0.2:8443",
            "-address=10.7.0.2:8443",
            "-token",
            ROOT,
        ];
        let far_gateway = far.envoy(&flags);
        wait_until("requests pass in both directions", || reaches(&near, "dc2") && reaches(&far, "dc1"));
        assert!(far_gateway.stat("n2.server.dc2.consul.upstream_cx_total") > 0);
        assert!(near_gateway.stat("cluster.server.dc2.consul.upstream_cx_total") > 0);
        wait_until("the secondary has copied both states", || {
            let states = far.agent.get("/v1/internal/federation-states").header("X-Consul-Token", ROOT).json();
            [0, 1].iter().all(|at| states[at]["MeshGateways"][0]["Service"]["Port"] == 8443)
        });
        far.agent.put("/v1/agent/join/10.7.0.1?wan=1", "").header("X-Consul-Token", ROOT).status(400);

        let _api = far.service("api", json!({}));
        let mut upstream = near.upstream("api", 9000);
        upstream["Datacenter"] = json!("dc2");
        let _web = near.service("web", json!({"Upstreams": [upstream]}));
        wait_for(near.at(9000), "GET /", "200 api");

        far_gateway.quit();
        wait_until("there is no other way", || !reaches(&near, "dc2"));
        put(&far.agent, "/v1/kv/local", &json!("works"));
        let _far_gateway = far.envoy(&flags);
        wait_until("requests pass again", || reaches(&near, "dc2"));
    });
}
