//! A typo in a setting that protects the cluster prevents startup. It never means "off".

use super::{accepted, refused};

#[test]
fn nothing_but_allow_allows() {
    for value in ["Deny", "denied", "deny ", "", "ALLOW", "Allow", "true"] {
        for enabled in ["", "enabled = true "] {
            let text = format!("acl {{ {enabled}default_policy = {value:?} }}");
            refused(&text, &["Unsupported default ACL policy", "acl.default_policy", &format!("{value:?}")]);
        }
        refused(&format!("acl_default_policy = {value:?}"), &["acl.default_policy"]);
    }
    for value in ["allow", "deny"] {
        let text = format!("acl {{ default_policy = {value:?} }}");
        assert_eq!(accepted(&text).runtime.acl.default_policy, value);
    }
}

#[test]
fn other_policies_require_exact_values() {
    refused("acl { down_policy = \"extend_cache\" }", &["acl.down_policy", "\"extend_cache\"", "async-cache"]);
    refused("acl { down_policy = \"\" }", &["acl.down_policy"]);
    refused("default_intention_policy = \"Deny\"", &["default_intention_policy", "\"Deny\""]);
    for value in ["allow", "deny", "extend-cache", "async-cache"] {
        accepted(&format!("acl {{ down_policy = {value:?} }}"));
    }
}

#[test]
fn cipher_suites_are_known_by_name() {
    for section in ["defaults", "https", "internal_rpc"] {
        let with = |suites: &str| format!("tls {{ {section} {{ tls_cipher_suites = {suites:?} }} }}");
        let key = format!("tls.{section}.tls_cipher_suites");
        refused(&with("ECDHE-RSA-AES256-GCM-SHA384"), &[&key, "ECDHE-RSA-AES256-GCM-SHA384"]);
        refused(&with("TLS_RSA_WITH_AES_128_CBC_SHA"), &[&key, "TLS_RSA_WITH_AES_128_CBC_SHA"]);
        // Otherwise, TLS 1.2 would be off without a message.
        refused(&with("TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA"), &[&key, "CBC suites are not supported"]);
        let mixed = "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA, TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
        let loaded = accepted(&with(mixed));
        assert!(loaded.warnings.iter().any(|warning| warning.contains(&key)), "{:?}", loaded.warnings);
        let one = accepted(&with("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"));
        assert_eq!(one.warnings, Vec::<String>::new());
    }
    let newest = "tls { https { tls_min_version = \"TLSv1_3\" tls_cipher_suites = \"x\" } }";
    refused(newest, &["tls.https.tls_cipher_suites", "TLS 1.3 cipher suites are not configurable"]);
}

#[test]
fn an_incomplete_key_pair_is_reported() {
    let loaded = accepted("tls { defaults { cert_file = \"/c.pem\" } }");
    assert_eq!(loaded.warnings, ["tls.defaults.cert_file is set without key_file: no certificate is used"]);
}

#[test]
fn the_gossip_key_length_is_validated() {
    let said = refused("encrypt = \"c2VjcmV0c2VjcmV0\"", &["encrypt has invalid key", "16, 24 or 32 bytes"]);
    assert!(!said.contains("c2VjcmV0"), "{said}");
    // A key that was pasted with a trailing newline.
    for end in ["\\n", "\\r\\n"] {
        let loaded = accepted(&format!("encrypt = \"AAAAAAAAAAAAAAAAAAAAAA=={end}\""));
        assert_eq!(loaded.runtime.encrypt.key.expose(), "AAAAAAAAAAAAAAAAAAAAAA==");
    }
}

#[test]
fn cidrs_are_validated() {
    refused("serf_lan_allowed_cidrs = [\"10.0.0\"]", &["serf_lan_allowed_cidrs", "10.0.0"]);
    refused("http_config { allow_write_http_from = [\"10.0.0.0/99\"] }", &["allow_write_http_from", "10.0.0.0/99"]);
}
