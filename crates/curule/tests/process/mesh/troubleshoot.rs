//! The `troubleshoot` commands.

use std::process::Command;

use serde_json::json;

use super::app::{App, wait_for};
use super::{Host, with_envoy};
use crate::harness::wait_until;
use crate::netns::{in_own_network, run};

#[test]
fn a_proxy_is_checked_up_to_its_endpoints() {
    with_envoy(|net| {
        let host = Host::server(net);
        host.use_http();
        host.intend("web", "api", "allow");
        host.write(json!({"Kind": "service-resolver", "Name": "api", "Failover": {"*": {"Service": "spare"}}}));
        let _api = host.service("api", json!({}));
        let web = host.service("web", json!({"Upstreams": [host.upstream("api", 9000)]}));
        wait_for(host.at(9000), "GET /", "200 api");
        let listed = web.troubleshoot("upstreams");
        assert!(listed.starts_with("==> Upstreams (explicit upstreams only) (1)\n\n  api\n"), "{listed}");
        let report = web.troubleshoot("proxy -upstream-envoy-id=api");
        for line in ["Certificates are valid", "Route for upstream \"api\" found", "Upstream resources are valid"] {
            assert!(report.contains(&format!(" ✓ {line}\n")) && !report.contains(" ! "), "{report}");
        }
        assert!(web.troubleshoot("proxy -upstream-envoy-id=db").contains(" ! No listener for upstream \"db\""));
        host.maintain("api", true);
        wait_until("the report names the cause", || {
            web.troubleshoot("proxy -upstream-envoy-id=api")
                .contains(" ! No healthy endpoints for cluster \"api.default.dc1.")
        });
    });
}

#[test]
fn ports_are_reported_and_errors_name_their_cause() {
    in_own_network(|_| {
        let (program, _app) = (env!("CARGO_BIN_EXE_curule"), App::on_port("other", 80));
        let expected = "TCP: Port 80 on 10.8.0.254 is open.\n\
                        TCP: Port 81 on 10.8.0.254 is closed, unreachable, or the connection timed out.\n";
        assert_eq!(run(&format!("{program} troubleshoot ports -host=http://10.8.0.254:8500 -ports=80,81")), expected);
        for (line, cause) in [
            ("ports -host=127.0.0.1 -ports=80,x", "\"x\" is not a port"),
            ("proxy", "-upstream-ip is required"),
            ("proxy -upstream-ip=api", "not an IP address"),
            ("upstreams -envoy-admin-endpoint=19000", "not host:port"),
            ("upstreams -envoy-admin-endpoint=127.0.0.1:1", "connection refused"),
            ("upstreams -envoy-admin-endpoint=10.8.0.254:80", "Cannot read Envoy's admin interface"),
        ] {
            let output = Command::new(program).arg("troubleshoot").args(line.split(' ')).output().unwrap();
            let error = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.code() == Some(1) && error.contains(cause), "{line}: {error}");
        }
    });
}
