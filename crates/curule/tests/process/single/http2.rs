//! HTTP/2 and key exchange groups on the HTTPS port, with `curl` as the client.

use std::net::SocketAddr;
use std::process::Command;

use crate::harness::Home;
use crate::single::https::home;

pub(crate) fn has_curl() -> bool {
    let version = Command::new("curl").arg("--version").output();
    let has_http2 = version.is_ok_and(|version| String::from_utf8_lossy(&version.stdout).contains("HTTP2"));
    if !has_http2 {
        conformance::skipped(conformance::Missing::Package("curl"));
    }
    has_http2
}

/// The body, the HTTP version and the status, with spaces between them.
fn curl(home: &Home, address: SocketAddr, path: &str, flags: &[&str]) -> String {
    let output = Command::new("curl")
        .current_dir(home.path())
        .args(["--silent", "--noproxy", "*", "--max-time", "30", "--cacert", "ca.pem"])
        .args(["--write-out", " %{http_version} %{response_code}"])
        .args(flags)
        .arg(format!("https://{address}{path}"))
        .output();
    String::from_utf8_lossy(&output.expect("curl runs").stdout).into_owned()
}

#[test]
fn the_api_is_served_over_http2() {
    if !has_curl() {
        return;
    }
    let (home, address) = home("");
    let home =
        home.config(r#"limits { kv_max_value_size = 3000000 } http_config { response_headers { Keep-Alive = "x" } }"#);
    let _agent = home.start();
    let curl = |path: &str, flags: &[&str]| curl(&home, address, path, flags);
    // Larger than the flow control window.
    let value = "0123456789".repeat(300_000);
    home.write("value", &value);
    assert_eq!(curl("/v1/kv/a", &["--upload-file", "value", "--header", "Expect: 100-continue"]), "true 2 200");
    assert!(curl("/v1/kv/a?raw", &[]) == format!("{value} 2 200"));
    assert!(curl("/v1/kv/a?raw", &["--http1.1"]) == format!("{value} 1.1 200"));
    assert_eq!(curl("/v1/kv/b?index=1000000&wait=10ms", &[]), " 2 404");
    assert!(curl("/v1/kv/a", &["--head"]).ends_with("\r\n\r\n 2 405"));
    home.write("value", &value.repeat(2));
    assert!(curl("/v1/agent/service/register", &["--upload-file", "value"]).ends_with(" 2 413"));
    // Raw quotes are accepted through HTTP/1.1.
    assert_eq!(curl("/v1/catalog/nodes?filter=Node==\"none\"", &[]), "[] 1.1 200");
}

#[test]
fn only_configured_curves_are_accepted() {
    if !has_curl() {
        return;
    }
    let (home, address) = home(r#"tls_ecdh_curves = "P-384,P-521""#);
    let _agent = home.start();
    for (curve, is_accepted) in [("P-384", true), ("P-521", true), ("X25519", false)] {
        let answer = curl(&home, address, "/v1/status/leader", &["--curves", curve]);
        assert_eq!(answer.ends_with(" 200"), is_accepted, "{curve}: {answer}");
    }
}
