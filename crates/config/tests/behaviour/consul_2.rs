//! Keys that Consul added between 1.22 and 2.1.

use crate::{accepted, refused};

#[test]
fn http_timeouts_have_defaults_and_minimums() {
    let timeouts = |text: &str| {
        let http = accepted(&format!("http_config {{ {text} }}")).runtime.http;
        let all = [http.read_timeout, Some(http.read_header_timeout), http.write_timeout, Some(http.idle_timeout)];
        all.map(|timeout| timeout.map(|timeout| timeout.to_std().as_secs()))
    };
    assert_eq!(timeouts(""), [Some(900), Some(10), Some(900), Some(120)]);
    assert_eq!(
        timeouts(r#"read_timeout = "0s" write_timeout = "-1s" idle_timeout = "1m""#),
        [None, Some(10), None, Some(60)]
    );
    for (key, min) in [("read", "1s"), ("read_header", "1s"), ("write", "1s"), ("idle", "10s")] {
        let error = format!("http_config.{key}_timeout: duration '500ms' cannot be less than: {min}");
        refused(&format!(r#"http_config {{ {key}_timeout = "500ms" }}"#), &[&error]);
        refused(&format!(r#"http_config {{ {key}_timeout = "soon" }}"#), &["invalid duration"]);
    }
}

#[test]
fn curves_are_inherited_or_follow_the_minimum_version() {
    let tls13 = r#"tls_min_version = "TLSv1_3""#;
    for (defaults, https, expected) in [
        ("", "", ""),
        (r#"tls_ecdh_curves = " P-384 , X25519""#, tls13, "P-384,X25519"),
        (r#"tls_ecdh_curves = "P-384""#, r#"tls_ecdh_curves = "P-521""#, "P-521"),
        (r#"tls_ecdh_curves = "P-384""#, r#"tls_min_version = "TLSv1_0""#, ""),
        (r#"tls_ecdh_curves = """#, tls13, "X25519MLKEM768,X25519"),
        (tls13, r#"tls_ecdh_curves = """#, ""),
    ] {
        let text = format!("tls {{ defaults {{ {defaults} }} https {{ {https} }} }}");
        assert_eq!(accepted(&text).runtime.tls.https.ecdh_curves.join(","), expected, "{text}");
    }
    refused(r#"tls { grpc { tls_ecdh_curves = "x25519" } }"#, &["tls.grpc.tls_ecdh_curves", "x25519"]);
    refused(r#"tls { defaults { tls_ecdh_curves = "X25519" tls_min_version = "TLSv1_1" } }"#, &["TLSv1_2"]);
}

#[test]
fn keys_without_effect_are_accepted_with_a_warning() {
    for (text, key) in [
        (r#"global_registry { enabled = true token = "t" }"#, "global_registry"),
        ("limits { http_max_request_body_size = 1 }", "http_max_request_body_size"),
        (r#"reporting { snapshot_retention_time = "1h" }"#, "snapshot_retention_time"),
        (r#"federation_state_anti_entropy_sync_interval = "5s""#, "federation_state"),
        (r#"service { name = "a" ai { role = "mcp-server" } }"#, "service.ai"),
        (r#"services { name = "a" proxy { upstreams { destination_port = "admin" } } }"#, "destination_port"),
    ] {
        let warnings = accepted(text).warnings;
        assert!(warnings.iter().any(|warning| warning.contains(key) && warning.contains("no effect")), "{warnings:?}");
    }
}
