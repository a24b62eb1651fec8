//! Changes of the configuration, restarts and archives.

use conformance::{Value, json};
use rcgen::{BasicConstraints, CertificateParams, IsCa, SanType};

use super::{CONFIGURATION, ROOTS, WEB, active_root, configure, get, key, next_leaf, rotate, text, trusts};
use crate::harness::Home;
use crate::single::commands::run;

/// Settings with a root of the operator's own.
fn own_root(adjust: impl FnOnce(&mut CertificateParams)) -> Value {
    let (key, mut params) = (key(), CertificateParams::default());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    adjust(&mut params);
    json!({"PrivateKey": key.serialize_pem(), "RootCert": params.self_signed(&key).expect("it can be signed").pem()})
}

#[test]
fn peers_with_only_the_old_root_accept_new_leaves() {
    let home = Home::dev();
    let agent = home.start();
    for config in
        [json!({"PrivateKeyType": "rsa", "PrivateKeyBits": 2048}), own_root(|_| ()), json!({"PrivateKeyBits": 521})]
    {
        let (old_root, old_leaf) = (active_root(&agent), get(&agent, WEB));
        configure(&agent, "consul", config).status(200);
        let (root, leaf) = (active_root(&agent), next_leaf(&agent, &old_leaf).json());
        assert!(trusts(&old_root, &leaf) && trusts(&root, &leaf) && !trusts(&root, &old_leaf));
    }
    assert_eq!(get(&agent, ROOTS)["Roots"].as_array().map(Vec::len), Some(4));
}

#[test]
fn a_refused_configuration_changes_nothing_and_shows_no_key() {
    let home = Home::dev();
    let agent = home.start();
    let before = (get(&agent, ROOTS), get(&agent, CONFIGURATION));
    let (good, foreign) = (own_root(|_| ()), SanType::URI("spiffe://other.consul".try_into().unwrap()));
    let with_key = [text(&good["RootCert"]), text(&good["PrivateKey"])].concat();
    for (config, cause) in [
        (own_root(|root| root.not_after = rcgen::date_time_ymd(2001, 1, 1)), "certificate expired"),
        (own_root(|root| root.not_before = rcgen::date_time_ymd(3000, 1, 1)), "not valid before"),
        (own_root(|root| root.is_ca = IsCa::NoCa), "not a CA certificate"),
        (own_root(|root| root.subject_alt_names.push(foreign)), "different trust domain"),
        (json!({"RootCert": good["RootCert"], "PrivateKey": key().serialize_pem()}), "does not match"),
        (json!({"RootCert": with_key, "PrivateKey": good["PrivateKey"]}), "should be CERTIFICATE"),
        (json!({"PrivateKey": "BEGIN secret"}), "error parsing private key"),
        (json!({"Padding": "x".repeat(200_000)}), "larger than"),
    ] {
        assert!(!configure(&agent, "consul", config).status(500).contains(cause).text().contains("BEGIN"));
    }
    agent.put(CONFIGURATION, r#"{"Provider": "consul", "State": {"a": "b"}}"#).status(400).contains("read-only");
    agent.put(CONFIGURATION, r#"{"Provider": "consul", "ModifyIndex": 1}"#).status(500).contains("ModifyIndex");
    assert_eq!((get(&agent, ROOTS), get(&agent, CONFIGURATION)), before);
    assert!(!home.log().contains("BEGIN"));
}

#[test]
fn the_command_forces_a_rotation_only_with_its_flag() {
    let home = Home::dev();
    let agent = home.start();
    let old = active_root(&agent);
    configure(&agent, "consul", json!({"DisableCrossSigning": true})).status(200);
    assert_eq!(active_root(&agent), old);
    let file = home.write("ca.json", r#"{"Provider": "consul", "Config": {"PrivateKeyBits": 384}}"#);
    let set = ["connect", "ca", "set-config", "-config-file", file.to_str().unwrap(), "-force-without-cross-signing"];
    let (code, said) = run(&agent, "", &set[..5]);
    assert!(code == 1 && said.contains("does not support cross-signing"), "{said}");
    assert_eq!(run(&agent, "", &set), (0, "Configuration updated!\n".to_owned()));
    assert!(run(&agent, "", &["connect", "ca", "get-config"]).1.contains("\t\t\"PrivateKeyBits\": 384\n"));
    assert!(!trusts(&old, &get(&agent, WEB)));
}

#[test]
fn the_key_survives_a_crash_and_an_archive() {
    let (home, other_home) = (Home::durable(), Home::dev());
    let agent = home.start();
    let root = rotate(&agent);
    agent.crash();
    let (agent, other) = (home.start(), other_home.start());
    assert!(trusts(&root, &get(&agent, WEB)));
    let leaf = get(&other, WEB);
    other.put("/v1/snapshot", agent.get("/v1/snapshot").status(200).body).status(200);
    assert!(trusts(&root, &next_leaf(&other, &leaf).json()));
    assert_eq!(get(&other, ROOTS), get(&agent, ROOTS));
}

#[test]
fn an_archive_without_an_authority_gets_a_new_one() {
    let (home, plain_home) = (Home::dev(), Home::dev().config("connect { enabled = false }"));
    let (agent, plain) = (home.start(), plain_home.start());
    let old = active_root(&agent);
    agent.put("/v1/snapshot", plain.get("/v1/snapshot").status(200).body).status(200);
    assert_ne!(active_root(&agent)["ID"], old["ID"]);
}
