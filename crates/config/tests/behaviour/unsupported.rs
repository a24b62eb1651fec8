//! Settings that are not implemented are reported as such, and cause no other errors.

use super::{accepted, load_file, refused};

#[test]
fn an_enrolled_agent_needs_no_certificate_file() {
    let tls = "tls { internal_rpc { ca_file = \"ca.pem\" verify_incoming = true verify_outgoing = true } }";
    accepted(&format!("{tls} auto_encrypt {{ tls = true }}"));
    refused("auto_config { enabled = true }", &["without configuring TLS"]);
    refused(tls, &["VerifyIncoming requires"]);
}

#[test]
fn only_enabled_features_cause_warnings() {
    for text in [
        "disable_update_check = true disable_remote_exec = true",
        "disable_update_check = false use_streaming_backend = true",
        "peering { enabled = false } connect { enabled = false } auto_encrypt { tls = false }",
        "ports { grpc = -1 } limits { rpc_rate = -1 request_limits { mode = \"disabled\" read_rate = 5 } }",
        "raft_logstore { backend = \"wal\" } auto_reload_config = false",
    ] {
        assert_eq!(accepted(text).warnings, Vec::<String>::new(), "{text}");
    }
    for (text, key) in [
        ("raft_logstore { verification { enabled = true } }", "raft_logstore.verification.enabled"),
        ("peering { test_allow_peer_registrations = true }", "peering.test_allow_peer_registrations"),
    ] {
        let warning = format!("config key {key:?} is not supported yet and has no effect");
        assert_eq!(accepted(text).warnings, [warning], "{text}");
    }
}

#[test]
fn json_in_an_hcl_file_may_be_as_careless_as_hcl() {
    let text = b"{\n \"log_level\": \"DEBUG\",\n \"ports\": {\"dns\": 8653,}\n \"datacenter\": \"east\",\n}\n}";
    let loaded = load_file("f.hcl", text).expect("it is accepted");
    assert_eq!((loaded.runtime.datacenter.as_str(), loaded.runtime.ports.dns), ("east", Some(8653)));
    assert_eq!(loaded.warnings, ["f.hcl:6:1: what stands after the JSON object is ignored"]);
}
