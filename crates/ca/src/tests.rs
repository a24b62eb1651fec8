//! Certificates, requests, IDs and settings. The process tests verify whole chains with an independent verifier.

use std::time::Duration;

use acl::Secret;
use serde_json::{Value, json};

use crate::settings::{Provider, Settings, Written};
use crate::{Certificate, Csr, Issuer, Names, PrivateKey, SpiffeId, Subject, Terms};

const NOW: i64 = 1_800_000_000;

fn key_for(algorithm: &'static rcgen::SignatureAlgorithm) -> PrivateKey {
    PrivateKey::from_pem(&Secret::new(rcgen::KeyPair::generate_for(algorithm).unwrap().serialize_pem())).unwrap()
}

fn key() -> PrivateKey {
    key_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn terms(seconds: u64) -> Terms {
    Terms { serial: 0x80_01, now: NOW, ttl: Duration::from_secs(seconds) }
}

fn root(key: PrivateKey, seconds: u64) -> Issuer {
    Issuer::new_root(key, &SpiffeId::new("a.consul", Subject::Authority), "root", terms(seconds)).unwrap()
}

fn request() -> Csr {
    Csr::from_pem(&Csr::for_leaf(&key(), &Names::of(&SpiffeId::service("a.consul", "dc1", "web"))).unwrap()).unwrap()
}

#[test]
fn every_kind_of_key_signs_and_is_cross_signed() {
    let old = root(key(), 1 << 31);
    for algorithm in [&rcgen::PKCS_ECDSA_P384_SHA384, &rcgen::PKCS_ECDSA_P521_SHA512, &rcgen::PKCS_RSA_SHA256] {
        let new = root(key_for(algorithm), 10_000);
        let leaf = new.sign_leaf(&request(), terms(3600)).unwrap();
        assert_eq!((leaf.not_before, leaf.not_after, leaf.serial_number()), (NOW - 60, NOW + 3540, "80:01".into()));
        assert!(leaf.is_issued_by(new.certificate()) && !leaf.is_issued_by(old.certificate()));
        let bridge = old.cross_sign(new.certificate(), terms(3600)).unwrap();
        assert!(leaf.is_issued_by(&bridge) && bridge.is_issued_by(old.certificate()));
    }
}

#[test]
fn no_certificate_outlives_its_issuer() {
    let issuer = root(key(), 1000);
    assert_eq!(issuer.sign_leaf(&request(), terms(5000)).unwrap().not_after, issuer.certificate().not_after);
    let late = issuer.sign_leaf(&request(), Terms { now: NOW + 1000, ..terms(5000) });
    assert!(late.unwrap_err().to_string().starts_with("certificate expired"));
}

#[test]
fn a_request_cannot_make_a_leaf_an_authority() {
    let pem = Csr::for_intermediate(&key(), &SpiffeId::service("a.consul", "dc1", "web"), "x").unwrap();
    let leaf = root(key(), 1000).sign_leaf(&Csr::from_pem(&pem).unwrap(), terms(100)).unwrap();
    assert_eq!(leaf.check_authority(NOW).unwrap_err().to_string(), "not a CA certificate");
}

#[test]
fn a_damaged_request_never_yields_other_names_or_another_key() {
    let good = request();
    let der = pem::parse(good.pem()).unwrap().into_contents();
    for at in 0..der.len() {
        let mut damaged = der.clone();
        damaged[at] ^= 1;
        if let Ok(read) = Csr::from_pem(&crate::to_pem("CERTIFICATE REQUEST", &damaged)) {
            assert_eq!((&read.names, &read.key), (&good.names, &good.key), "byte {at}");
        }
        assert!(Csr::from_pem(&crate::to_pem("CERTIFICATE REQUEST", &der[..at])).is_err());
    }
}

#[test]
fn a_chain_with_a_private_key_is_refused() {
    let pem = root(key(), 1000).certificate().pem() + key().pem().expose();
    assert!(Certificate::chain_from_pem(&pem).is_err());
}

#[test]
fn names_cannot_change_the_structure_of_an_id() {
    for name in ["web", "a/svc/b", "a b?c#d", "100%", "ünï"] {
        let id = SpiffeId::service("a.consul", "dc1", name);
        assert_eq!(SpiffeId::parse(&id.to_string()), Ok(id));
    }
    for path in ["/", "/ns/default/dc/dc1/svc/", "/ns/default/dc/dc1/svc/a/b", "/ns/default/dc/dc1/svc/a?b"] {
        assert!(SpiffeId::parse(&format!("spiffe://a.consul{path}")).is_err(), "{path}");
    }
}

fn parse(provider: &str, written: Value) -> Result<Settings, String> {
    let written: Written = serde_json::from_value(written).unwrap();
    Settings::parse(provider, &written, true).map_err(|error| error.to_string())
}

#[test]
fn settings_are_weakly_typed() {
    let written =
        json!({"LeafCertTTL": 7.2e12, "csrmaxpersecond": "2.5", "PrivateKeyBits": "384", "RootCertTTL": null});
    let common = parse("consul", written).unwrap().common;
    assert_eq!((common.leaf_ttl.to_string(), common.csr_max_per_second), ("2h0m0s".to_owned(), 2.5));
    assert_eq!(common.key_kind(), Ok(crate::KeyKind::Ec(384)));
    // Blocks of HCL arrive as lists of one.
    let method = json!([{"type": "approle", "mount_path": "m", "params": [{"role_id": "r"}]}]);
    let settings = parse("vault", json!({"RootPKIPath": "a", "IntermediatePKIPath": "b", "auth_method": method}));
    let Provider::Vault(vault) = settings.unwrap().provider else { panic!("another provider") };
    assert_eq!(vault.auth_method.unwrap().params.0["role_id"], "r");
}

#[test]
fn invalid_settings_are_named() {
    for (provider, written, cause) in [
        ("consul", json!({"LeafCertTTL": "1m"}), "greater or equal than 1h0m0s"),
        ("consul", json!({"LeafCertTTL": "soon"}), "error decoding config"),
        ("consul", json!({"IntermediateCertTTL": "100h"}), "3 * LeafCertTTL (>=216h0m0s)"),
        ("consul", json!({"PrivateKeyType": "rsa"}), "RSA key length"),
        ("consul", json!({"RootCert": "x"}), "must provide a private key"),
        ("vault", json!({}), "must provide a Vault token"),
        ("aws-pca", json!({}), "not supported yet"),
    ] {
        let error = parse(provider, written).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}
