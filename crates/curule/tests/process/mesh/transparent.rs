//! Transparent mode with real firewall rules. Proxies and agents run as root; the application dials as another user.

use std::net::Ipv4Addr;
use std::process::Command;

use conformance::{Missing, skipped};
use nix::unistd::{Uid, geteuid, setfsuid};
use serde_json::json;

use super::app::{App, ask_with_tls, expect, wait_for};
use super::peering::{allow, cluster, export, gateway};
use super::{Envoy, Host, ROOT, with_envoy};
use crate::harness::wait_until;
use crate::netns::Net;

const OUTSIDE: Ipv4Addr = Ipv4Addr::new(10, 8, 0, 254);
/// No host has this address.
const NOWHERE: Ipv4Addr = Ipv4Addr::new(10, 7, 0, 99);

fn with_firewall(body: impl FnOnce(&Net)) {
    let trial = "--net iptables -t nat -A OUTPUT -p tcp -m owner --uid-owner 1 -j REDIRECT --to-port 1";
    if geteuid().is_root()
        && Command::new("unshare").args(trial.split(' ')).output().is_ok_and(|output| output.status.success())
    {
        with_envoy(body)
    } else {
        skipped(Missing::Other("no NAT; run `sudo apt-get install iptables`, and run the tests as root"))
    }
}

/// A host with one service, whose application has port 80. Only ports below 1024 are redirected.
struct Pod {
    host: Host,
    envoy: Envoy,
}

impl Pod {
    fn start(host: Host, name: &str, app: App) -> Pod {
        let envoy = host.service_of(app, name, json!({"Mode": "transparent"}));
        host.node.run("ip route add default dev lan");
        let flags = format!("-proxy-id={name}-sidecar-proxy -exclude-inbound-port=1024:65535");
        redirect(&host, &flags).expect("the rules are installed");
        Pod { host, envoy }
    }

    /// Runs a function as the application.
    fn as_application<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        self.host.node.inside(|| {
            // The firewall takes this as the owner of the thread's sockets.
            setfsuid(Uid::from_raw(1000));
            work()
        })
    }

    #[track_caller]
    fn reaches(&self, ip: Ipv4Addr, port: u16, request: &str, start: &str) {
        self.as_application(|| wait_for((ip, port).into(), request, start));
    }

    fn virtual_ip_of(&self, service: &str) -> Ipv4Addr {
        let chain = self.host.agent.get(format!("/v1/discovery-chain/{service}")).header("X-Consul-Token", ROOT);
        chain.json()["Chain"]["AutoVirtualIPs"][0].as_str().and_then(|ip| ip.parse().ok()).expect("it has one")
    }
}

/// Runs `connect redirect-traffic` for the host from outside, as a network plugin does.
fn redirect(host: &Host, flags: &str) -> Result<(), String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_curule"));
    command.args(["connect", "redirect-traffic", "-proxy-uid=0", "-token", ROOT, "-netns", &host.node.path()]);
    let output =
        command.arg(format!("-http-addr={}", host.agent.http)).args(flags.split(' ')).output().expect("it is built");
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

fn web_and_api(net: &Net) -> (Host, Pod, Pod) {
    let server = Host::server(net);
    server.intend("web", "*", "allow");
    let api = Pod::start(Host::client(net, 2), "api", App::on_port("api", 80));
    let web = Pod::start(Host::client(net, 3), "web", App::start("web"));
    wait_until("web knows api", || web.envoy.troubleshoot("upstreams").contains("api.default.dc1"));
    (server, web, api)
}

#[test]
fn services_are_reached_by_virtual_ip_directly_or_without_tls() {
    with_firewall(|net| {
        let (server, web, api) = web_and_api(net);
        let ip = web.virtual_ip_of("api");
        web.reaches(ip, 80, "GET /", "200 api");
        let report = web.envoy.troubleshoot(&format!("proxy -upstream-ip={ip}"));
        assert!(report.contains("✓ Upstream resources are valid") && !report.contains(" ! "), "{report}");

        web.reaches(api.host.node.address(), 80, "GET /", "closed");
        server.write(json!({"Kind": "service-defaults", "Name": "api", "TransparentProxy": {"DialedDirectly": true}}));
        web.reaches(api.host.node.address(), 80, "GET /", "200 api");
        assert!(web.envoy.stat("passthrough.*ssl.handshake") > 0);

        expect(api.host.at(80), "GET /", "closed");
        server.write(json!({"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": true}));
        for (mode, answer) in [("permissive", "200 api"), ("strict", "closed")] {
            server.write(json!({"Kind": "service-defaults", "Name": "api", "MutualTLSMode": mode}));
            wait_for(api.host.at(80), "GET /", answer);
            expect(api.host.at(21000), "GET /", "closed");
            web.reaches(ip, 80, "GET /", "200 api");
        }
    });
}

#[test]
fn destinations_are_reached_through_a_terminating_gateway() {
    with_firewall(|net| {
        let (server, web, _api) = web_and_api(net);
        let gateway = server.envoy(&[
            "-gateway=terminating",
            "-register",
            "-service=out",
            "-address=10.7.0.1:8443",
            "-token",
            ROOT,
        ]);
        let _apps = [App::on_port("site", 81), App::on_port("db", 82), App::on_port("other", 83)];
        server.write(json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "*"}]}));
        for (name, protocol, address, port) in
            [("site", "http", "10.8.0.254", 81), ("db", "tcp", "10.8.0.254", 82), ("tls", "tcp", "localhost", 81)]
        {
            let destination = json!({"Addresses": [address], "Port": port});
            server.write(
                json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol, "Destination": destination}),
            );
        }
        let to_site = "GET /\nhost: 10.8.0.254:81";
        let passed = |name: &str| gateway.stat(&format!("cluster.destination.*.{name}.default.*upstream_cx_total")) > 0;
        let any = rcgen::generate_simple_self_signed([]).unwrap().cert;
        web.reaches(NOWHERE, 81, to_site, "200 site");
        // Other traffic to the same port goes where it went before.
        web.reaches(web.virtual_ip_of("api"), 81, "GET /", "200 api");
        web.reaches(OUTSIDE, 81, "GET /\nhost: unknown", "200 site");
        // Another name does not lead past the gateway.
        let denied = json!([{"Action": "deny", "HTTP": {"PathPrefix": "/admin"}}, {"Action": "allow", "HTTP": {"PathPrefix": "/"}}]);
        server.write(
            json!({"Kind": "service-intentions", "Name": "site", "Sources": [{"Name": "web", "Permissions": denied}]}),
        );
        web.reaches(OUTSIDE, 81, "GET /admin\nhost: unknown", "403");
        wait_until("TLS is routed by its server name", || {
            web.as_application(|| ask_with_tls((NOWHERE, 81).into(), "localhost", &any));
            passed("tls")
        });

        server.write(json!({"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": true}}));
        web.reaches(OUTSIDE, 83, "GET /", "closed");
        web.reaches(NOWHERE, 81, "GET /\nhost: unknown", "404");
        web.reaches(OUTSIDE, 82, "GET /", "200 db");
        server.intend("web", "db", "deny");
        web.reaches(OUTSIDE, 82, "GET /", "closed");
        assert!(passed("db"));
    });
}

#[test]
fn a_failed_redirection_changes_no_rule() {
    with_firewall(|net| {
        let host = Host::server(net);
        let rules = || host.node.run("iptables -t nat -S");
        let empty = rules();
        for (flags, cause) in [
            ("-proxy-inbound-port=20000 -consul-dns-port=8600 -exclude-inbound-port=70000", "70000"),
            ("-proxy-inbound-port=70000", "between 1 and 65535"),
            ("-proxy-inbound-port=20000 -consul-dns-ip=name", "not an IPv4 address"),
            ("-proxy-id=missing", "unknown service ID"),
            ("-proxy-id=a -proxy-inbound-port=1", "cannot be provided together"),
            ("-exclude-uid=1", "either -proxy-id or -proxy-inbound-port"),
        ] {
            let error = redirect(&host, flags).unwrap_err();
            assert!(error.contains(cause), "{flags}: {error}");
            assert_eq!(rules(), empty, "{flags}");
        }
        let path = json!({"Path": "/metrics", "LocalPathPort": 1, "ListenerPort": 9100});
        let config = json!({"bind_port": 20001, "envoy_prometheus_bind_addr": "0.0.0.0:9102"});
        host.register(
            "web",
            json!({"Config": config, "Expose": {"Paths": [path]}, "TransparentProxy": {"OutboundListenerPort": 15002}}),
        );
        let flags = "-proxy-id=web-sidecar-proxy -consul-dns-port=8600 -exclude-inbound-port=10000:65535 -exclude-outbound-cidr=10.9.0.0/16";
        redirect(&host, flags).unwrap();
        let installed = rules();
        for part in [
            "--to-ports 20001",
            "--to-ports 15002",
            "9100 -j RETURN",
            "9102 -j RETURN",
            "127.0.0.1:8600",
            "10.9.0.0/16",
        ] {
            assert!(installed.contains(part), "{part}: {installed}");
        }
        assert!(redirect(&host, "-proxy-inbound-port=1").unwrap_err().contains("exists"));
        assert_eq!(rules(), installed);
    });
}

#[test]
fn a_peers_service_has_a_virtual_ip() {
    with_firewall(|net| {
        let (near, far) = (cluster(net, 1), cluster(net, 2));
        crate::faults::peering::connect((&near.agent, "near"), (&far.agent, "far"));
        let _far = [gateway(&far), far.service("api", json!({}))];
        export(&far, &["api"]);
        allow(&far, "web", "api");
        let web = Pod::start(near, "web", App::start("web"));
        let mut ip = None;
        wait_until("the service is imported", || {
            let rows = web.host.agent.get("/v1/health/connect/api?peer=far").header("X-Consul-Token", ROOT).json();
            ip = rows[0]["Service"]["TaggedAddresses"]["consul-virtual"]["Address"]
                .as_str()
                .and_then(|ip| ip.parse().ok());
            ip.is_some()
        });
        web.reaches(ip.expect("it was found"), 80, "GET /", "200 api");
    });
}
